"""SQLite databases in quoit, with the interface of the module sqlite3. This needs `pip install "apsw>=3.55"`.

con = quoit.sql.connect("redis://host1,host2,host3", "shop")
with con:
    con.execute("insert into orders(who, total) values (?, ?)", ("Ada", 30))
    con.redis.lpush("{shop}mails", "Ada")    # The row and its task commit together.
"""

from quoit.client.sql.dbapi import *  # noqa: F403
