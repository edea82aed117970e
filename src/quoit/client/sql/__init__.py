"""SQLite databases in a store. SQLite runs here, in the client, and the store keeps its pages.

dbapi.py       what `quoit.sql` offers; it needs the package apsw
connection.py  connections and cursors, shaped like those of sqlite3
values.py      converts parameters, rows and errors as sqlite3 does
text.py        the little that the driver has to understand of SQL
session.py     runs statements, and begins and ends their transactions
counters.py    keeps `last_insert_rowid()` and `changes()` right when a statement runs again
tasks.py       Redis commands that commit together with a transaction
file.py        what SQLite sees as its file
shared.py      lets the threads of a process take turns, and share commits
cache.py       the pages that a process knows, and snapshots of them
remote.py      the commands that the store gets
transfer.py    uploads and downloads whole databases
patience.py    waits until a new cluster takes SQL commands
sqlalchemy.py  the dialect for SQLAlchemy
django/        the backend for Django
"""
