"""Shards that split and merge."""
