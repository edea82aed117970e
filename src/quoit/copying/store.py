"""One side of a copy: its address, its abilities, and its connections.

Replies are those of RESP2, without redis-py's conversions. Messages name a store by `Store.name`, which has
no password.
"""

import contextlib
import math
import os
import re
import socket
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import msgspec
import redis
from redis import exceptions

from quoit.base import limits
from quoit.base.words import url_host
from quoit.client import place as places
from quoit.client.nodes import Hosts
from quoit.client.pool import Pool
from quoit.copying.errors import Denied, Refused, TooLarge, Unreachable, Unsuitable

__all__ = ["Command", "Store", "facts"]

Command = Sequence[bytes | str | int]

_ANSWER_S = 60.0
_USUAL_PORTS = (6379, places.PORT)
_CONNECT_S = 5.0
_QUOIT_DATABASES = 16
_REDIS_BULK_BYTES = 512 * 1024 * 1024
_PASSING = (exceptions.ClusterDownError, exceptions.TryAgainError)
_PASSING_WORDS = ("BUSY ", "UNKNOWN ", "MASTERDOWN ", "CLUSTERDOWN ")
_TOO_LARGE = "too large to be forwarded"
"""For a transaction, this comes as UNKNOWN even if it only reads (node/forwarding.py)."""
_FATAL = (exceptions.NoPermissionError, exceptions.ReadOnlyError, exceptions.OutOfMemoryError)


def facts(reply: list[Any]) -> dict[bytes, Any]:
    """A reply in which names and values alternate, as a dictionary."""
    return dict(zip(reply[::2], reply[1::2], strict=True))


class Store:
    """A Redis server or a store of quoit. Raises Unsuitable if `url` is not the address of one.

    name              the address without its password and options
    role              "source" or "target"
    directory         the path of a `file:` store, or ""
    db                the database that the address names, if any

    `greet` finds out the rest:

    is_quoit          False for Redis and its relatives
    identity          equal for one process, and for a Redis and its replicas
    is_replica        whether it was a replica of another Redis when it had that identity
    run_id            changes when a Redis restarts, which may cost it its data. For quoit, the numbers of
                      its data directories, with commas between them; empty for an older release
    has_expire_times  whether it has PEXPIRETIME, which came with Redis 7
    has_field_expiry  whether fields of hashes can expire
    bulk_bytes_max    the longest argument that it accepts
    ahead_ms          how far its clock is ahead of ours
    """

    def __init__(
        self, url: str, role: str, *, password: str = "", ca: str = "", ca_data: str = ""
    ) -> None:
        try:
            place = places.parse(url)
            # An unescaped / ? or # in a password would turn a part of it into the host.
            is_valid = place.kind == places.DIRECTORY or (
                place.kind == places.NODES and not re.match("[^/]*//[^/?#]*[/?#].*@", url)
            )
        except ValueError:
            is_valid = False
        if not is_valid:
            # The parser's message can quote the address with its password.
            raise Unsuitable(
                f"the {role} is not the address of a store; write file:DIRECTORY or "
                "redis://[USER:PASSWORD@]HOST:PORT, with %2F for a / in the password"
            )
        has_path = place.kind == places.NODES and re.match("[^/]*//[^/?#]*/+[^/?#]", url)
        if has_path and "db" not in place.options:
            # redis-py ignores such a path, so --delete and --replace would apply to all databases.
            raise Unsuitable(
                f"the database in the {role}'s address is not a number; nothing was copied. Write it as "
                "in redis://HOST:PORT/2, or leave it out to copy all databases"
            )
        self._url, self.role = url, role
        self._options: dict[str, Any] = {"protocol": 2, "socket_timeout": _ANSWER_S}
        if password and place.kind == places.NODES:
            self._options["password"] = password
        if ca and place.tls:
            self._options["ssl_ca_certs"] = ca
        if ca_data and place.tls:
            self._options["ssl_ca_data"] = ca_data
        self._password: str = place.options.get("password") or password
        self._clients: dict[int, redis.Redis] = {}
        self._hosts: Hosts | None = None
        self.db: int | None = place.options.get("db")
        self.directory = os.path.realpath(place.name) if place.kind == places.DIRECTORY else ""
        hosts = ",".join(f"{url_host(host)}:{port}" for host, port in place.hosts)
        scheme = "rediss" if place.tls else "redis"
        self.name = f"file:{self.directory}" if self.directory else f"{scheme}://{hosts}"
        self.is_quoit = self.is_replica = self.has_expire_times = self.has_field_expiry = False
        self.identity = self.run_id = ""
        self.bulk_bytes_max = _REDIS_BULK_BYTES
        self.ahead_ms = 0

    def find_port(self) -> bool:
        """If the address is one host without a port, add Redis' or quoit's, whichever answers, and return
        True. Raises Unreachable if neither does, and Unsuitable if both do."""
        bare = re.match(r"rediss?://([^/?#]*@)?(\[[^]/?#]*\]|[^/?#:,@]+)(?=[/?#]|$)", self._url)
        if not bare:
            return False
        ((host, _),) = places.parse(self._url).hosts
        name = self.name.rpartition(":")[0]
        ports = [port for port in _USUAL_PORTS if _is_listening(host, port)]
        if not ports:
            raise Unreachable(f"{name} does not answer at {' or '.join(map(str, _USUAL_PORTS))}")
        if len(ports) > 1:
            raise Unsuitable(
                f"{name} answers at both {ports[0]} and {ports[1]}; add the port of the {self.role}"
            )
        self._url = f"{bare[0]}:{ports[0]}{self._url[bare.end() :]}"
        self.name = f"{name}:{ports[0]}"
        return True

    def connect(self) -> None:
        """Send a first command. Raises Unsuitable for a wrong option, which redis-py notices only now."""
        try:
            self.info("server")
        except (AttributeError, TypeError, ValueError):
            # What looks like an option may be a part of a password.
            raise Unsuitable(
                f"the {self.role}'s address cannot be used; nothing was copied. Check its options: "
                "those for TLS need rediss://"
            ) from None

    def greet(self) -> None:
        """Connect, and find out what the store is and what it can do."""
        info = self.info()
        if info.get("cluster_enabled") == "1":
            raise Unsuitable(
                f"{self.name} is in cluster mode and has only some of the keys; for quoit, name the "
                "ordinary port. Redis Cluster is not supported"
            )
        if self.db and not self.has_database(self.db):
            raise Unsuitable(
                f"{self.name} has no database {self.db}; nothing was copied. Correct the number in the "
                f"{self.role}'s address"
            )
        self.is_quoit = info.get("server_name") == "quoit"
        self._identify(info)
        self.run_id = _run_id(info)
        absent = b"quoit:copy:absent"
        expiry, fields, bulk = self.ask(
            self.db or 0,
            [
                ("PEXPIRETIME", absent),
                ("HPEXPIRETIME", absent, "FIELDS", 1, "field"),
                ("CONFIG", "GET", "proto-max-bulk-len"),
            ],
        )
        # A user who may not read this key gets another error from a command that exists.
        self.has_expire_times = "unknown command" not in str(expiry)
        self.has_field_expiry = "unknown command" not in str(fields)
        if isinstance(bulk, list) and bulk:
            self.bulk_bytes_max = int(bulk[1])
        elif self.is_quoit:
            self.bulk_bytes_max = limits.BULK_BYTES_DEFAULT
        before = time.time()
        seconds, micros = self.call(0, "TIME")
        theirs = int(seconds) + int(micros) / 1e6
        # A slow reply must not look like a wrong clock.
        self.ahead_ms = int(1000 * (theirs - min(max(theirs, before), time.time())))

    def _identify(self, info: dict[str, str]) -> None:
        self.identity = info.get("master_replid") or info.get("run_id") or self.name
        self.is_replica = info.get("role") == "slave"

    def may_have_lost_data(self) -> bool:
        """Whether this is a Redis that has restarted since `greet`, or was replaced by another one, or whose
        master has. Also true if another store has taken the place of quoit's: a node that has lost its
        directory creates an empty one, and so does the next command for a `file:` store."""
        if self.is_quoit:
            run_id = _run_id(self.info("server"))
            if run_id and not _continues(run_id, self.run_id):
                return True
            self.run_id = run_id or self.run_id  # Nodes come and go.
            return False
        info = self.info("server") | self.info("replication")
        if info.get("run_id", "") != self.run_id or _has_left(info, self.identity, self.is_replica):
            return True
        self._identify(info)  # Redis remembers only one earlier identity.
        return False

    def continues(self, run_id: str) -> bool:
        """Whether the store surely has the data that it had with this `run_id`. True if that is empty."""
        return _continues(self.run_id, run_id)

    def has_left(self, identity: str, was_replica: bool) -> bool:
        """Whether this is or was a replica, and its data do not continue those it had with this identity.
        After a failover that loses nothing, Redis keeps the old identity as its second one. A master also
        gets a new identity with its first replica, which means nothing."""
        return not self.is_quoit and _has_left(self.info("replication"), identity, was_replica)

    def how_lost(self) -> str:
        """What has happened if `may_have_lost_data`, in words that follow the store's name."""
        return "is another store now" if self.is_quoit else "or its master has restarted"

    def has_lost_keys(self) -> bool:
        """Whether damage has cost the node of quoit that answers some keys (runtime/lost.py). False if it
        runs an older release, or if the user may not ask."""
        return self.is_quoit and self.ask(0, [("HISTORY", "LOST")]) == [1]

    def is_cut_off(self) -> bool:
        """Whether this is a replica of Redis that does not get its master's writes."""
        return not self.is_quoit and self.info("replication").get("master_link_status") == "down"

    def has_evicted(self) -> bool:
        """Whether this is a Redis that has dropped keys to make room for others."""
        return not self.is_quoit and self.info("stats").get("evicted_keys", "0") != "0"

    def has_database(self, db: int) -> bool:
        """Whether a client can select the database with this number."""
        try:
            self.ask(db, [("PING",)])
        except Refused:
            return False
        return True

    def now_ms(self) -> int:
        """The time by the store's clock."""
        return int(time.time() * 1000) + self.ahead_ms

    def info(self, *sections: str) -> dict[str, str]:
        """The facts of INFO."""
        return _info_facts(self.call(0, "INFO", *sections))

    def sizes(self) -> dict[int, int]:
        """The number of keys of each database that has any. Raises Unreachable while Redis loads them."""
        if self.is_quoit:
            return {db: size for db in range(_QUOIT_DATABASES) if (size := self.call(db, "DBSIZE"))}
        # Redis 6 shows only one section at a time. In one pipeline, both describe the same state.
        state, keyspace = self.run(0, [("INFO", "persistence"), ("INFO", "keyspace")])
        if isinstance(keyspace, Exception):
            raise Refused(self.says(keyspace))
        if isinstance(state, bytes) and _info_facts(state).get("loading") == "1":
            raise Unreachable(self.says("it is loading its data"))
        return {
            int(name[2:]): int(text.partition(",")[0].removeprefix("keys="))
            for name, text in _info_facts(keyspace).items()
            if re.fullmatch(r"db\d+", name)
        }

    def call(self, db: int, *words: bytes | str | int) -> Any:
        """The reply to one command. Raises Refused or Denied if it is an error."""
        (reply,) = self.run(db, [words])
        if isinstance(reply, Exception):
            raise Refused(self.says(reply))
        return reply

    def run(self, db: int, commands: Sequence[Command]) -> list[Any]:
        """Like `ask`, but raises for errors that every further key would meet, such as a lack of memory."""
        return self._unless_fatal(self.ask(db, commands))

    def read(
        self, db: int, reads: Mapping[bytes, Sequence[Command]], room_bytes: float = math.inf
    ) -> dict[bytes, Any]:
        """For each key, a list of the replies to its reads as of one moment, or an error or None. Only about
        `room_bytes` are kept: what does not fit is dropped as soon as it has arrived. Raises like `run`."""
        blocks = [[("MULTI",), *commands, ("EXEC",)] for commands in reads.values()]
        replies = self._ask_within(db, blocks, {"EXEC"}, room_bytes)
        if not any(isinstance(one, exceptions.OutOfMemoryError) for one in chain(*replies)):
            self._unless_fatal(list(chain(*replies)))
            return {key: block[-1] for key, block in zip(reads, replies, strict=True)}
        # A Redis 7.0 that is full queues not even reads, but it runs an empty transaction.
        blocks = [[("WATCH", key), *reads[key], ("MULTI",), ("EXEC",)] for key in reads]
        names = {commands[0][0] for commands in reads.values()}
        replies = self._ask_within(db, blocks, names, room_bytes)
        self._unless_fatal(list(chain(*replies)))
        return {
            key: block[1:-2] if block[-1] == [] and block[1] is not None else None
            for key, block in zip(reads, replies, strict=True)
        }

    def _ask_within(
        self, db: int, blocks: Sequence[Sequence[Command]], names: Iterable[Any], room_bytes: float
    ) -> list[list[Any]]:
        """Like `ask`, for each block. Replies to the named commands become None if they lack room."""

        def keep(reply: Any, **_: Any) -> Any:
            nonlocal room_bytes
            size = len(msgspec.msgpack.encode(reply, enc_hook=str))
            if size > room_bytes:
                return None
            room_bytes -= size
            return reply

        try:
            with self._translated(), self._client(db).pipeline(transaction=False) as pipeline:
                if room_bytes < math.inf:
                    pipeline.response_callbacks = dict.fromkeys(names, keep)  # type: ignore[assignment]
                replies = iter(self._send(pipeline, list(chain(*blocks))))
        except redis.WatchError as error:
            raise Unreachable(self.says(error)) from None  # The connection has broken.
        return [[next(replies) for _ in block] for block in blocks]

    def _unless_fatal(self, replies: list[Any]) -> list[Any]:
        for reply in replies:
            if isinstance(reply, _FATAL):
                is_denied = isinstance(reply, exceptions.NoPermissionError)
                raise (Denied if is_denied else Refused)(self.says(reply))
        return replies

    def ask(self, db: int, commands: Sequence[Command]) -> list[Any]:
        """The replies to a pipeline, with errors as values. Raises Unreachable if a retry may help."""
        with self._translated(), self._client(db).pipeline(transaction=False) as pipeline:
            return self._send(pipeline, commands)

    def _send(self, pipeline: Any, commands: Sequence[Command]) -> list[Any]:
        for command in commands:
            pipeline.pipeline_execute_command(*command)
        replies: list[Any] = pipeline.execute(raise_on_error=False)
        for reply in replies:
            if isinstance(reply, Exception) and _is_passing(reply):
                raise Unreachable(self.says(reply))
        return replies

    @contextlib.contextmanager
    def watching(self, db: int, key: bytes) -> Iterator[Any]:
        """A redis-py pipeline that watches `key`. Its `execute` raises WatchError if the key has changed."""
        with self._translated(), self._client(db).pipeline() as pipeline:
            pipeline.watch(key)  # type: ignore[no-untyped-call]
            yield pipeline

    @contextlib.contextmanager
    def guarding(
        self, db: int, keys: list[bytes]
    ) -> Iterator[Callable[[Sequence[Command]], list[Any]]]:
        """Watch the keys, if the user may. Yields a function like `run` for one transaction, whose EXEC
        answers None if a key has changed."""
        try:
            with self._translated(), self._client(db).pipeline(transaction=False) as pipeline:
                with contextlib.suppress(exceptions.NoPermissionError):
                    pipeline.watch(*keys)  # type: ignore[no-untyped-call]
                yield lambda commands: self._unless_fatal(self._send(pipeline, commands))
        except redis.WatchError as error:
            raise Unreachable(self.says(error)) from None  # The connection has broken.

    @contextlib.contextmanager
    def line(self) -> Iterator[socket.socket]:
        """A socket that has logged in. Unlike redis-py's connections, it never connects again by itself,
        which would hide that messages were lost."""
        pool = self._pool(0)
        connection: Any = pool.connection_class(**pool.connection_kwargs)
        try:
            with self._translated():
                connection.connect()
                yield connection._sock
        finally:
            connection.disconnect()

    def says(self, error: object) -> str:
        """An error of this store as a message, without the password, which a server may quote."""
        text = str(error)
        return f"{self.name}: {text.replace(self._password, '***') if self._password else text}"

    def close(self) -> None:
        for client in self._clients.values():
            client.connection_pool.disconnect()

    def _pool(self, db: int) -> Pool:
        pool = Pool.from_url(self._url, **self._options)
        # The address would otherwise have the last word.
        pool.connection_kwargs.update(db=db, protocol=2, decode_responses=False)
        # A key's notification can arrive before an old read sees the key.
        pool.connection_kwargs.pop("max_age", None)
        # With one list of nodes for all databases, a dead node is waited for and reported only once.
        if "hosts" in pool.connection_kwargs:
            self._hosts = self._hosts or pool.connection_kwargs["hosts"]
            pool.connection_kwargs["hosts"] = self._hosts
        return pool

    def _client(self, db: int) -> redis.Redis:
        if db not in self._clients:
            client = redis.Redis(connection_pool=self._pool(db))
            client.response_callbacks.clear()
            self._clients[db] = client
        return self._clients[db]

    @contextlib.contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        except redis.WatchError:
            raise
        except (redis.AuthenticationError, exceptions.NoPermissionError) as error:
            raise Denied(self.says(error)) from None
        except (redis.RedisError, OSError) as error:
            if _TOO_LARGE in str(error):
                advice = "name the node that leads its shard as the only host"
                raise TooLarge(self.says(f"it is {_TOO_LARGE}; {advice}")) from None
            is_final = isinstance(error, redis.ResponseError) and not _is_passing(error)
            raise (Refused if is_final else Unreachable)(self.says(error)) from None


def _info_facts(reply: bytes) -> dict[str, str]:
    lines = reply.decode(errors="replace").splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def _run_id(info: dict[str, str]) -> str:
    return info.get("quoit_directories" if info.get("server_name") == "quoit" else "run_id", "")


def _continues(run_id: str, earlier: str) -> bool:
    # One directory in common is enough, because nodes refuse a peer that has lost its own.
    return not earlier or not set(earlier.split(",")).isdisjoint(run_id.split(","))


def _has_left(info: dict[str, str], identity: str, was_replica: bool) -> bool:
    known = [info[name] for name in ("master_replid", "master_replid2") if name in info]
    # Only a promotion gives a master a second identity.
    was_promoted = info.get("second_repl_offset", "-1") != "-1"
    has_followed = was_replica or was_promoted or info.get("role") == "slave"
    return has_followed and bool(known) and identity not in known


def _is_listening(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), _CONNECT_S).close()
    except OSError:
        return False
    return True


def _is_passing(error: Exception) -> bool:
    return isinstance(error, _PASSING) or str(error).startswith(_PASSING_WORDS)
