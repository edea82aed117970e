"""Fills a new data directory and dies: `python write_directory.py DIRECTORY raft`. record.py runs this file
with the code of a released commit, so it uses only what every release has.

The node has three shards. A part of the data is in its engine, and the rest only in its log. When it dies,
one transaction over all shards is decided, but only its home has written the changes. Another one is only
prepared.
"""

import os
import sys
import threading
import time
from pathlib import Path
from typing import Any

import quoit
from quoit.client import directory_server
from quoit.node.config import NodeConfig, PeerAddress
from quoit.node.links import Links
from quoit.node.services.coordinator import Coordinator
from quoit.node.services.participant import End
from quoit.runtime.directory import connected_socket
from quoit.runtime.options import NodeOptions
from quoit.storage.log import Log

FAR_MS = 4_000_000_000_000
"""In the year 2096."""
LIBRARY = (
    "#!lua name=shapes\nredis.register_function('area', function(_, a) return a[1] * a[2] end)"
)
EVERYWHERE = [f"k{number}" for number in range(12)]
"""These keys are in all shards."""

_open_log = Log.open


def _small_log(disk: Any, _: int = 0, *more: Any) -> Any:
    """Open a log with small segments, so that there are several, and the directory is small."""
    return _open_log(disk, 1 << 17, *more)


def _options(directory: Path) -> NodeOptions:
    config = NodeConfig(
        node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),), shards=3, consensus=sys.argv[2],
        flush_log_bytes=60_000, log_tail_entries=10, log_tail_bytes=1000,
    )  # fmt: skip
    return NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0)


def fill(db: Any, name: str) -> None:
    """Write keys of every type, small ones and such that need several records."""
    ask = db.execute_command
    ask("SET", f"{name}:text", "caf\u00e9")
    ask("SET", f"{name}:number", 41)
    ask("INCR", f"{name}:number")
    ask("SET", f"{name}:binary", bytes(range(256)))
    ask("SET", f"{name}:long", "0123456789" * 2000)
    ask("SETBIT", f"{name}:bits", 1000, 1)
    ask("PFADD", f"{name}:visitors", *range(100))
    ask(
        "GEOADD", f"{name}:places", 13.361389, 38.115556, "Palermo", 15.087269, 37.502669, "Catania"
    )
    ask("SET", f"{name}:expires", "late", "PXAT", FAR_MS)
    ask("SET", f"{name}:expired", "soon", "PX", 1)
    for size in (3, 1500):
        numbers = range(size)
        ask("HSET", f"{name}:hash{size}", *(one for n in numbers for one in (f"field{n}", n)))
        ask("RPUSH", f"{name}:list{size}", *numbers)
        ask("SADD", f"{name}:set{size}", *(f"member{n}" for n in numbers))
        ask("ZADD", f"{name}:sorted{size}", *(one for n in numbers for one in (n / 4, f"m{n}")))
        for n in range(1, size // 5 + 5):
            ask("XADD", f"{name}:stream{size}", f"{n}-1", "n", n)
        ask("XDEL", f"{name}:stream{size}", "2-1")
        ask("XGROUP", "CREATE", f"{name}:stream{size}", "group", 0)
        ask(
            "XREADGROUP",
            "GROUP",
            "group",
            "ann",
            "COUNT",
            2,
            "STREAMS",
            f"{name}:stream{size}",
            ">",
        )
        ask("XACK", f"{name}:stream{size}", "group", "1-1")
        ask("HPEXPIREAT", f"{name}:hash{size}", FAR_MS, "FIELDS", 1, "field1")
        ask("LPOP", f"{name}:list{size}")
        ask("ZREM", f"{name}:sorted{size}", "m1")
    ask("PEXPIREAT", f"{name}:set3", FAR_MS + 1)
    ask("SET", f"{name}:deleted", "x")
    ask("DEL", f"{name}:deleted")


def wait_for_server(directory: Path) -> None:
    """An early client would start a second server, which could take the directory after this one's death."""
    while True:
        try:
            return connected_socket(directory).close()
        except OSError:
            time.sleep(0.01)


def write(directory: Path) -> None:
    """Be the client. The process ends in `die_with_transactions`."""
    try:
        wait_for_server(directory)
        url = f"file:{directory}"
        db: Any = quoit.connect(url)
        db.execute_command("FUNCTION", "LOAD", LIBRARY)
        fill(db, "old")
        fill(quoit.connect(url, db=5), "other")
        while not list(directory.glob("data/*.sst")):
            db.set("flushed", "not yet")
        fill(db, "new")
        db.set("flushed", "yes")
        db.mset(dict.fromkeys(EVERYWHERE, "before"))
        die_with_transactions()
        db.mset(dict.fromkeys(EVERYWHERE, "decided"))
        db.mset({f"{key}:undecided": "never" for key in EVERYWHERE})
    finally:
        os._exit(1)


def die_with_transactions() -> None:
    """Tell nobody that a transaction is decided, and die when one more is prepared in the first shard."""
    send, voted = Links.send, Coordinator._voted

    def send_less(self: Any, peer: int, service: int, message: Any, **options: Any) -> Any:
        return None if isinstance(message, End) else send(self, peer, service, message, **options)

    def vote_or_die(self: Any, message: Any, running: Any) -> None:
        if any(b"undecided" in key for part in running.parts.values() for _, key in part.keys):
            os._exit(0)
        voted(self, message, running)

    Links.send = send_less  # type: ignore[method-assign]
    Coordinator._voted = vote_or_die  # type: ignore[method-assign]


if __name__ == "__main__":
    place = Path(sys.argv[1])
    Log.open = _small_log  # type: ignore[method-assign, assignment]
    directory_server._options = _options
    threading.Thread(target=write, args=[place], daemon=True).start()
    sys.exit(directory_server.main(place, 60))
