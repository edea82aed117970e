"""Nodes and replicas that come, go and catch up."""
