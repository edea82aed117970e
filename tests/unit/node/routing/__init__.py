"""How commands reach their leaders, and keep their order."""
