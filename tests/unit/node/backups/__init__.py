"""The change feed, the history of the log, and backups."""
