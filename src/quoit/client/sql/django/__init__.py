"""The database backend for Django. NAME is an address of `quoit.connect`, a slash, and the database's name.

    DATABASES = {"default": {"ENGINE": "quoit.client.sql.django", "NAME": "redis://host1,host2,host3/shop"}}

base.py      the connection; Django looks for this file
creation.py  databases for tests
address.py   takes NAME apart
"""
