"""Commands on large collections in several shards."""
