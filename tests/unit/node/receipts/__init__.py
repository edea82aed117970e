"""Writes that are sent again, and take effect once."""
