"""Channels, keyspace notifications and the caches of clients."""
