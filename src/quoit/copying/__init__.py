"""Copies keys between Redis and quoit, or between two stores of quoit, while they are in use.

Values are read and written with ordinary commands, so no server's file format matters. A source that is in
use only has to say which keys have changed, and they are copied again.

store.py          one side of a copy: its address, its abilities, and its connections
value.py          what a key holds, and when two values count as the same
reading.py        reads values, each as of one moment
writing.py        writes values, each at one moment
guarding.py       leaves keys alone that a client writes just before the copy does
times.py          notices shards whose time is ahead of their node's clock
ledger.py         the state file, which says which keys of the target are ours
copier.py         brings keys and libraries of the target up to date, or compares them
changes.py        the interface of a source of changed keys, and the thread that collects them
replication.py    changed keys from the replication stream of Redis
notifications.py  changed keys from keyspace notifications
move.py           the order of the work: check, copy, follow, compare
errors.py         what can go wrong
"""
