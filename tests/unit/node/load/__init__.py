"""The limits of time and memory that keep one client from hurting others."""
