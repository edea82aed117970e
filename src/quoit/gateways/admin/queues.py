"""The route that counts the jobs of Celery, RQ and arq, from the keys that these libraries write.

The commands run as the request's user (data_client.py), so a figure from a forbidden key is null. All work is
bounded; if a bound was reached, `complete` is false and the figures may be too small. Nothing is unpickled,
which would run whatever the writer of a value likes: a few facts are found by their bytes instead.
"""

import re
import time
from collections import Counter
from datetime import UTC, datetime
from typing import Any

import msgspec
from aiohttp import web

from quoit.gateways.admin.data import key_id, shown
from quoit.gateways.admin.data_client import DATA_ERRORS, Command, DataClient, DataClients
from quoit.gateways.admin.routes import Route

__all__ = ["queue_routes"]

_KEYS_MAX = 20_000
_SCAN_KEYS, _FAR_SCAN_KEYS = 100, 1000
"""The steps are small because SCAN reads whole strings, and the node does nothing else during a step. They
grow only if the search is too slow although the strings are small, so the leaders must be far or busy."""
_TRIAL_KEYS, _TRIAL_S = 500, 0.05
"""A search that takes longer for its first keys would hardly cover all keys in time."""
_SMALL_BYTES = 4096
"""The largest mean size of small strings."""
_SCAN_S, _SURVEY_S = 3.0, 7.0
"""When the scan ends, and when all reading does. The leaders may be far away, and the console waits 10 s."""
_QUEUES_MAX = 100
"""For each library."""
_JOBS_MAX = 500
"""How many results, running jobs and workers are looked at for each library."""
_BATCH = 50
_END_BYTES = 2048
"""How much is read of a result, at its beginning or end."""
_MESSAGE_BYTES_MAX = 64 * 1024
_READ_BYTES_MAX = 16 * 1024 * 1024

_BINDING, _CELERY_RESULT = b"_kombu.binding.", b"celery-task-meta-"
_SEPARATOR = b"\x06\x16"
_PRIORITIES = range(1, 10)
"""Celery's `priority_steps` can give each a list of its own. Priority 0 uses the queue's name."""
_CELERY_STATUS = re.compile(rb'\{"status": ?"|\x80.{0,20}status\x94\x8c|.{1,3}\xa6status', re.S)
"""How a result begins in JSON, pickle and msgpack."""
_CELERY_FAILED = re.compile(rb'(?:%b)(?:FAILURE"|[\x07\xa7]FAILURE)' % _CELERY_STATUS.pattern, re.S)
_CELERY_QUEUE = re.compile(
    rb'"queue": ?("(?:[^"\\]|\\.)*")|(?:\x8c\x05queue\x94\x8c|\xa5queue\xd9)(.)|\xa5queue([\xa0-\xbf])',
    re.S,
)
"""The queue's name in JSON, or the byte with its length. For short names, msgpack adds 0xA0 to that."""
_ARQ_RUNNING, _ARQ_RESULT, _ARQ_HEALTH = b"arq:in-progress:", b"arq:result:", b":health-check"
_ARQ_JOB = b"arq:job:"
_FRAME = rb"(?:\x95.{8})?"
"""After about 64 KiB, pickle begins a new frame between any two values."""
_ARQ_OUTCOME = re.compile(
    rb"\x8c\x02et\x94%b(?:\x8a\x06.{6}|K\x00)%b(?:\x8c\x01s\x94|h.|j.{4})%b(?:\x88|(?P<failed>\x89))"
    % (_FRAME, _FRAME, _FRAME),
    re.S,
)
"""The time "et" and the key "s" with True or False, in a pickle of protocol 4 or 5. If the job's data have
the same string, a key is only a reference to that (`h` or `j`)."""
_ARQ_QUEUE = re.compile(
    rb"\x8a\x06.{6}%b(?:\x8c\x01q\x94|h.|j.{4})%b(?:\x8c(.))?" % (_FRAME, _FRAME), re.S
)
"""The last time in a result, the key "q", and the byte with the length of the queue's name."""


class Queue(msgspec.Struct):
    """A queue. What its library does not keep, or the user may not read, is null.

    system     celery, rq or arq.
    running    For Celery, the jobs that workers have fetched and not acknowledged. These include the jobs
               that wait there. Those that really run count only with `task_acks_late`.
    scheduled  Jobs that wait for a time.
    failed     For Celery and arq, the failures among the results that are still kept. Celery notes their
               queue only with `result_extended`; the others count for the queue `celery`, or the only one.
    workers    Only RQ lists the workers of a queue. A killed one counts until its key expires. It can count
               longer if the user may not read that key, or if its queue has more workers than 500 divided
               by the number of queues.
    oldest_s   How long the next job has waited.
    id         The id for `/v1/keys/{id}` of the queue's key, or for Celery of its first list with jobs. Null
               if the queue is empty, because its key does not exist then.
    """

    system: str
    name: str
    key: str
    waiting: int | None = None
    running: int | None = None
    scheduled: int | None = None
    failed: int | None = None
    workers: int | None = None
    oldest_s: float | None = None
    id: str | None = None


class Queues(msgspec.Struct):
    """The queues of a database.

    complete  False if not all keys, queues or jobs could be looked at. Figures may be too small then.
    """

    queues: list[Queue]
    complete: bool


class _Headers(msgspec.Struct):
    eta: str | None = None


class _Message(msgspec.Struct):
    headers: _Headers


def queue_routes(clients: DataClients) -> list[Route]:
    """The route `/v1/queues`."""
    return [
        Route("GET", "/v1/queues", clients.handler(queues),
              "What waits, runs and has failed in Celery, RQ and arq", {"db": "the database; 0 by default"},
              answer=Queues, errors=DATA_ERRORS),
    ]  # fmt: skip


async def queues(request: web.Request, client: DataClient) -> Queues:
    survey = _Survey(client)
    await survey.scan()
    found = [*await survey.celery(), *await survey.rq(), *await survey.arq()]
    return Queues(found, survey.complete and not client.may_miss_keys)


class _Survey:
    """One look at a database.

    _keys  the keys that a bounded scan has found. The libraries' usual keys are read even if it missed them
    """

    def __init__(self, client: DataClient) -> None:
        self.complete = True
        self._client = client
        self._keys: set[bytes] = set()
        self._now_s = time.time()
        self._began_s = time.monotonic()

    def _is_within(self, size: int, seconds: float) -> bool:
        """Whether the survey has read fewer bytes and taken less time than this."""
        return self._client.received < size and time.monotonic() - self._began_s < seconds

    async def scan(self) -> None:
        cursor, count = b"0", _SCAN_KEYS
        left = _KEYS_MAX if self._client.may("SCAN", 0) else 0
        while left > 0 and self._is_within(_READ_BYTES_MAX // 4, _SCAN_S):
            cursor, page = await self._client.run("SCAN", cursor, "COUNT", min(count, left))
            self._keys.update(page)
            if cursor == b"0":
                return
            left -= count
            is_slow = (
                left == _KEYS_MAX - _TRIAL_KEYS and time.monotonic() - self._began_s > _TRIAL_S
            )
            if is_slow and await self._are_small(page):
                count = _FAR_SCAN_KEYS
        self.complete = False

    async def _are_small(self, keys: list[bytes]) -> bool:
        """Whether these keys are known to be cheap for SCAN, which does not read large collections."""
        if not all(self._client.may("STRLEN", key) for key in keys):
            return False
        sizes: list[int | None] = await self._client.each([("STRLEN", key) for key in keys])
        return sum(filter(None, sizes)) < _SMALL_BYTES * len(keys)

    def _first(self, found: list[bytes], most: int) -> list[bytes]:
        self.complete &= len(found) <= most
        return found[:most]

    def _after(self, prefix: bytes, most: int) -> list[bytes]:
        """The rest of the keys that begin like this."""
        found = sorted(key[len(prefix) :] for key in self._keys if key.startswith(prefix))
        return self._first(found, most)

    async def _each(self, commands: list[Command]) -> list[Any]:
        """Like `DataClient.each`, in batches, and with None for all commands after a limit."""
        found: list[Any] = []
        while len(found) < len(commands) and self._is_within(_READ_BYTES_MAX, _SURVEY_S):
            found += await self._client.each(commands[len(found) : len(found) + _BATCH])
        self.complete &= len(found) == len(commands)
        return found + [None] * (len(commands) - len(found))

    async def _members(self, key: bytes, *, of_hash: bool = False) -> list[bytes]:
        """The first members of a set, or fields of a hash."""
        command: Command = ("SSCAN", key, 0, "COUNT", _QUEUES_MAX)
        if of_hash:
            command = ("HSCAN", key, 0, "COUNT", _JOBS_MAX, "NOVALUES")
        (reply,) = await self._each([command])
        cursor, members = reply or (b"0", [])
        self.complete &= cursor == b"0"
        return list(members)

    async def _ends(self, keys: list[bytes], *, first: bool) -> list[bytes]:
        """The first or last bytes of these strings."""
        part = (0, _END_BYTES - 1) if first else (-_END_BYTES, -1)
        found = await self._each([("GETRANGE", key, *part) for key in keys])
        self.complete &= None not in found
        return [one or b"" for one in found]

    # Celery

    async def celery(self) -> list[Queue]:
        routes: dict[tuple[bytes, bytes], bytes] = {}
        by_key: dict[bytes, bytes] = {}
        separators: dict[bytes, set[bytes]] = {}
        for exchange in sorted({b"celery", *self._after(_BINDING, _QUEUES_MAX)}):
            if exchange.endswith(b".pidbox") or exchange == b"celeryev":
                continue  # These carry the workers' commands and events.
            for binding in await self._members(_BINDING + exchange):
                if (parts := _split_binding(binding)) is None:
                    self.complete = False
                    continue
                routing_key, separator, name = parts
                separators.setdefault(name, set()).add(separator)
                # A fetched message does not say from which of several such queues it has come.
                is_shared = routes.get((exchange, routing_key), name) != name
                routes[exchange, routing_key] = b"" if is_shared else name
                routes[b"", name] = name
                by_key[routing_key] = name if by_key.get(routing_key, name) == name else b""
        found = {}
        for name in self._first(sorted(separators), _QUEUES_MAX):
            lists = [b"%b%b%d" % (name, sep, n) for sep in separators[name] for n in _PRIORITIES]
            lengths = await self._each([("LLEN", key) for key in (name, *lists)])
            waiting = None if lengths[0] is None else sum(filter(None, lengths))
            self.complete &= waiting is None or all(self._client.may("LLEN", key) for key in lists)
            found[name] = Queue("celery", shown(name), shown(name), waiting)
            if waiting != 0:
                filled = (key for key, n in zip((name, *lists), lengths, strict=True) if n)
                found[name].id = key_id(next(filled, name))
        if found:
            await self._celery_fetched(found, routes)
            await self._celery_failed(found, by_key)
        return list(found.values())

    async def _celery_fetched(
        self, found: dict[bytes, Queue], routes: dict[tuple[bytes, bytes], bytes]
    ) -> None:
        """The hash `unacked` has the messages that workers have fetched and not acknowledged. They do that
        just before a job runs, or with `task_acks_late` after it."""
        if not self._client.may("HSCAN", "unacked", 0):
            return
        tags = self._first(await self._members(b"unacked", of_hash=True), _JOBS_MAX)
        sizes = await self._each([("HSTRLEN", "unacked", tag) for tag in tags])
        small = [
            t for t, size in zip(tags, sizes, strict=True) if 0 < (size or 0) <= _MESSAGE_BYTES_MAX
        ]
        self.complete &= len(small) + sizes.count(0) == len(tags)
        counts: Counter[tuple[bytes | None, bool]] = Counter()
        for raw in filter(None, await self._each([("HGET", "unacked", tag) for tag in small])):
            try:
                message, exchange, key = msgspec.json.decode(raw, type=tuple[_Message, str, str])
            except (msgspec.MsgspecError, ValueError, RecursionError):
                continue
            is_later = (_time_s(message.headers.eta or "") or 0) > self._now_s
            counts[routes.get((exchange.encode(), key.encode())), is_later] += 1
        self.complete &= all(name in found for name, _ in counts)
        for name, queue in found.items():
            queue.running, queue.scheduled = counts[name, False], counts[name, True]

    async def _celery_failed(self, found: dict[bytes, Queue], by_key: dict[bytes, bytes]) -> None:
        """What a result calls its queue is the routing key. `by_key` has the queue of each routing key,
        or an empty name if several queues share it."""
        keys = [_CELERY_RESULT + rest for rest in self._after(_CELERY_RESULT, _JOBS_MAX)]
        if not keys:
            return  # The results may be kept elsewhere, or not at all.
        heads = await self._ends(keys, first=True)
        is_known = [bool(_CELERY_STATUS.match(head)) for head in heads if head]
        self.complete &= all(is_known)
        if not any(is_known):
            return
        failed = [key for key, head in zip(keys, heads, strict=True) if _CELERY_FAILED.match(head)]
        usual = next(iter(found)) if len(found) == 1 else b"celery"
        named = map(_celery_queue_of, await self._ends(failed, first=False))
        counts = Counter(
            (key if key in found else by_key.get(key)) if key else usual for key in named
        )
        self.complete &= counts.keys() <= found.keys()
        for name, queue in found.items():
            queue.failed = counts[name]

    # RQ

    async def rq(self) -> list[Queue]:
        keys = [one for one in await self._members(b"rq:queues") if one.startswith(b"rq:queue:")]
        found = []
        for key in self._first(sorted(keys), _QUEUES_MAX):
            name = key.removeprefix(b"rq:queue:")
            registries = (b"rq:wip:", b"rq:scheduled:", b"rq:failed:")
            *counts, job, expired = await self._each(
                [
                    ("LLEN", key), *(("ZCARD", prefix + name) for prefix in registries),
                    ("SCARD", b"rq:workers:" + name), ("LINDEX", key, 0),
                    ("ZCOUNT", b"rq:failed:" + name, 0, int(self._now_s)),
                ]
            )  # fmt: skip
            queue = Queue("rq", shown(name), shown(key), *counts)
            if queue.waiting != 0:
                queue.id = key_id(key)
            if queue.failed and expired:  # They stay listed until RQ cleans up.
                queue.failed = max(0, queue.failed - expired)
            if queue.workers:
                gone = await self._rq_workers_gone(name, max(1, _JOBS_MAX // len(keys)))
                queue.workers = max(0, queue.workers - gone)
            if job:
                (since,) = await self._each([("HGET", b"rq:job:" + job[:1024], "enqueued_at")])
                queue.oldest_s = self._age_s(_time_s(shown(since or b"")))
            found.append(queue)
        return found

    async def _rq_workers_gone(self, name: bytes, most: int) -> int:
        """How many of the queue's first workers have expired. They stay listed until RQ cleans up."""
        (reply,) = await self._each([("SSCAN", b"rq:workers:" + name, 0, "COUNT", most)])
        workers = reply[1][:most] if reply else []
        return (await self._each([("EXISTS", key) for key in workers])).count(0)

    def _age_s(self, since_s: float | None) -> float | None:
        return None if since_s is None else max(0.0, round(self._now_s - since_s, 3))

    # arq

    async def arq(self) -> list[Queue]:
        """A queue is a sorted set of jobs by the time when they are due. A job stays in it while it runs."""
        results = [_ARQ_RESULT + rest for rest in self._after(_ARQ_RESULT, _JOBS_MAX)]
        heads, tails = await self._ends(results, first=True), await self._ends(results, first=False)
        named = [_arq_queue_of(tail) for tail in tails]
        outcomes = [
            _ARQ_OUTCOME.search(head) or _ARQ_OUTCOME.search(tail)
            for head, tail in zip(heads, tails, strict=True)
        ]
        failed = Counter(
            name for name, one in zip(named, outcomes, strict=True) if one and one["failed"]
        )
        self.complete &= None not in named and None not in outcomes
        checks = self._first(sorted(k for k in self._keys if k.endswith(_ARQ_HEALTH)), _QUEUES_MAX)
        known = set(filter(None, named)) | {
            key.removesuffix(_ARQ_HEALTH)
            for key, text in zip(checks, await self._ends(checks, first=True), strict=True)
            if b" j_ongoing=" in text
        }
        likely = {b"arq:queue" + rest for rest in (b"", *self._after(b"arq:queue", _QUEUES_MAX))}
        running = self._after(_ARQ_RUNNING, _JOBS_MAX)
        # SCAN hides the keys of others, so finding none does not prove that there are none.
        sees_running = bool(running) or self._client.may("EXISTS", _ARQ_RUNNING)
        sees_results = any(heads) or self._client.may("GETRANGE", _ARQ_RESULT, 0, 0)
        found = []
        for name in self._first(sorted(known | likely), _QUEUES_MAX):
            queue, running = await self._arq_queue(name, running)
            if name in known or queue.waiting or queue.running or queue.scheduled:
                queue.running = queue.running if sees_running else None
                queue.failed = failed[name] if sees_results else None
                found.append(queue)
        if self.complete and await self._arq_may_have_other_queues(found):
            self.complete = False
        return found

    async def _arq_may_have_other_queues(self, found: list[Queue]) -> bool:
        """Whether there seem to be more jobs than these queues have. A job does not name its queue."""
        counted = sum(n or 0 for one in found for n in (one.waiting, one.running, one.scheduled))
        jobs = sorted(key for key in self._keys if key.startswith(_ARQ_JOB))
        if counted < len(jobs) <= _JOBS_MAX:
            # Some may have ended since the scan.
            return (await self._each([("EXISTS", key) for key in jobs])).count(1) > counted
        return len(jobs) > counted

    async def _arq_queue(self, name: bytes, running: list[bytes]) -> tuple[Queue, list[bytes]]:
        """The queue, and those of the `running` jobs that belong to others."""
        queue, now_ms = Queue("arq", shown(name), shown(name)), int(self._now_s * 1000)
        due, queue.scheduled = await self._each(
            [("ZCOUNT", name, "-inf", now_ms), ("ZCOUNT", name, f"({now_ms}", "+inf")]
        )
        if (due, queue.scheduled) != (0, 0):
            queue.id = key_id(name)
        if not due:
            queue.waiting = queue.running = due
            return queue, running
        scores, first = await self._each(
            [
                ("ZMSCORE", name, b"", *running),
                ("ZRANGE", name, "-inf", now_ms, "BYSCORE", "LIMIT", 0, len(running) + 1, "WITHSCORES"),
            ]
        )  # fmt: skip
        own = {job for job, score in zip(running, (scores or [])[1:], strict=False) if score}
        queue.waiting, queue.running = max(0, due - len(own)), scores and len(own)
        jobs = zip((first or [])[::2], (first or [])[1::2], strict=True)
        since_s = next((max(0.0, float(ms)) / 1000 for job, ms in jobs if job not in own), None)
        queue.oldest_s = self._age_s(since_s)
        return queue, [job for job in running if job not in own]


def _split_binding(binding: bytes) -> tuple[bytes, bytes, bytes] | None:
    """The routing key, separator and queue of a binding of Celery, or None if the separator is unknown.

    Celery joins the routing key, a pattern (empty except for topics) and the queue with its option `sep`.
    """
    if _SEPARATOR in binding:
        return binding.partition(_SEPARATOR)[0], _SEPARATOR, binding.rpartition(_SEPARATOR)[2]
    if binding.count(b"::") == 1:
        routing_key, name = binding.split(b"::")
        return routing_key, b":", name
    return None


def _celery_queue_of(tail: bytes) -> bytes | None:
    """The queue that the end of a result names. The task's arguments come first, and may name others."""
    if not (found := list(_CELERY_QUEUE.finditer(tail))):
        return None
    name, length, short = found[-1].groups()
    if name is not None:
        try:
            return msgspec.json.decode(name, type=str).encode()
        except (msgspec.MsgspecError, ValueError):
            return name
    return tail[found[-1].end() :][: length[0] if length else short[0] - 0xA0]


def _arq_queue_of(tail: bytes) -> bytes | None:
    """The queue that the end of a result names."""
    found = list(_ARQ_QUEUE.finditer(tail))
    if not found or found[-1][1] is None:
        return None  # The name can be a reference, too.
    return tail[found[-1].end() :][: found[-1][1][0]]


def _time_s(text: str) -> float | None:
    """An ISO 8601 time as Unix time. Without a zone, it is in UTC."""
    try:
        found = datetime.fromisoformat(text)
        return found.replace(tzinfo=found.tzinfo or UTC).timestamp()
    except (ValueError, OverflowError):
        return None
