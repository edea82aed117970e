"""Backups of a running store, and restores to any moment between them (shard/history_clock.py).

place.py     where backups are kept: objects that never change
bucket.py    a place in an object store
sealing.py   encrypts an object
archive.py   which objects a place has, and what is in them
source.py    reads a store with the command HISTORY
coverage.py  finds the moments at which the data of all slots are known
create.py    makes a backup
prune.py     removes old backups
verify.py    reads all objects, and finds the moments that damage has taken
restore.py   builds a data directory as of a moment
survivors.py finds the newest data that the remaining nodes of a cluster have
rescue.py    builds a data directory from those
new_store.py creates the store for a restore or a rescue
errors.py    what can go wrong
"""
