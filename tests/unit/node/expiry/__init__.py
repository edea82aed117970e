"""Expiry, and the clocks of nodes and shards."""
