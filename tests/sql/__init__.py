"""Tests of the driver for SQL."""
