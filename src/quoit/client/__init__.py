"""The client side of quoit: redis-py's clients, with connections that reach any kind of store.

place.py             parses the addresses of stores
pool.py              connection pools, which frameworks can also use directly
quick.py             a pool that is faster for stores in memory, and survives forks and exceptions
single.py            clients with a single connection, which may be closed while their commands run
careful.py           sends commands again after a broken connection, so that each write takes effect once
careful_async.py     the same for asyncio
rule.py              what both remember of their commands, and what they decide by that
kinds.py             what each command changes: the data, its connection, or nothing
retries.py           decides when a command is sent again, and when the program gets an error
interrupts.py        finds exceptions of the program's signal handlers in errors of redis-py
numbers.py           numbers the commands, so that nodes recognize them
selection.py         follows a SELECT in a pipeline, so that a write is repeated in the same database
packing.py           packs commands, even while signals arrive
duplex.py            reads replies while a long pipeline is being sent
caching.py           adapts redis-py's client-side cache; news.py reads which of its keys have changed
versions.py          adds what older releases of redis-py lack
nodes.py             connections to a cluster
first_address.py     returns to the first address after a failure, if reads may return old data
frozen.py            moves asyncio subscribers away from a frozen node
max_age.py           lets reads return old data, but none that are older than what the client has seen
store.py             a store in the memory of this process; memory.py and memory_async.py connect to it
signals.py           lets the program's signal handlers wait while such a store works
directory.py         connections to a directory; the first one starts its server
directory_server.py  that server; __main__.py is its entry point
once.py              lets the writes of a task take effect once; changes.py commits in the same way
once_reads.py        follows the task's connection and its watches
once_guards.py       refuses what would separate the task's writes from its key
plain_cache.py       keeps the reads of tasks and consumers out of redis-py's cache
sql/                 SQLite databases in a store
testing.py           the pytest plugin
simulated.py         a simulated cluster for tests; simulated_lines.py connects to it
breaking.py          checks the nodes and partitions that tests name
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quoit.client.errors import OutcomeUnknown
    from quoit.client.pool import AsyncPool, Pool

__all__ = ["AsyncPool", "OutcomeUnknown", "Pool"]


def __getattr__(name: str) -> Any:
    # redis-py is slow to import, and neither a directory's server nor pytest at its start needs it.
    if name in __all__:
        from quoit.client import errors, pool

        return getattr(errors if name == "OutcomeUnknown" else pool, name)
    raise AttributeError(f"module 'quoit.client' has no attribute {name!r}")
