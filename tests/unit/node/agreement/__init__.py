"""Leaders, batches, leases and reads."""
