"""Placement: which nodes hold which shards.

ring.py orders the nodes for each shard by consistent hashing, shares.py computes how much each node should
hold, and assign.py combines both. full.py corrects that for full disks. shard_map.py is the result, and
plan.py lists the steps from one map to another.
"""
