"""Writes whose effect is known exactly, so that a lost or a doubled one shows. `soak.py --faults` uses them.

Each ledger has keys of its own and sends one write at a time, so it knows what the store must hold. Counters
and accounts are never reset, and a queue gives up only its oldest elements, which are compared as they leave.
So the data keep their size, and a mistake stays visible until the next audit.
"""

import random
import time
from typing import Any

import redis

COUNTERS = 100
ACCOUNTS = 20
QUEUES = 5
QUEUE_LENGTH = 50
FILES = 2
FILE_BYTES = 48 * 1024
"""Large values fill the log at little cost, so that a node goes through many of its files in an hour."""
SETTLE_S = 10.0
"""After this time, a write whose outcome is unknown has been applied or never will be."""

Value = bytes | list[bytes]
_TRANSFER = "redis.call('decrby', KEYS[1], ARGV[1]) return redis.call('incrby', KEYS[2], ARGV[1])"


class Ledger:
    """One writer's keys.

    expected      the value of each key that has been written, after all acknowledged writes
    acknowledged  the number of acknowledged writes
    audits        the number of times that all keys were compared
    wrong         each difference that was found; `expected` then follows the store, so it is reported once
    _doubtful     the changes of a write that is not acknowledged; all or none of them may be there
    """

    def __init__(self, name: str, rng: random.Random) -> None:
        self.expected: dict[str, Value] = {}
        self.acknowledged = 0
        self.audits = 0
        self.wrong: list[str] = []
        self._name = name
        self._rng = rng
        self._doubtful: dict[str, Value] = {}

    def write(self, client: redis.Redis) -> None:
        """Send one write. If the client raises an error, the next write first finds out what became of it."""
        if self._doubtful:
            time.sleep(SETTLE_S)
            self.audit(client)
        kinds = [self._count, self._queue, self._transfer, self._transfer_by_script, self._file]
        self._rng.choices(kinds, weights=[4, 4, 1, 1, 2])[0](client)
        self.expected.update(self._doubtful)
        self._doubtful = {}
        self.acknowledged += 1

    def audit(self, client: redis.Redis) -> None:
        """Read all keys in one transaction, and add what differs to `wrong`."""
        applied = self.expected | self._doubtful
        with client.pipeline(transaction=True) as pipe:
            for key, value in applied.items():
                if isinstance(value, list):
                    pipe.lrange(key, 0, -1)
                else:
                    pipe.get(key)
            values = pipe.execute()
        found = {key: value for key, value in zip(applied, values, strict=True) if value}
        if any(found.get(key) != self.expected.get(key) for key in self._doubtful):
            self.expected = applied
        for key in applied:
            self._compare(key, found.get(key), self.expected.get(key))
        self.expected, self._doubtful = found, {}
        self.audits += 1

    def _compare(self, what: str, found: object, expected: object) -> None:
        if found != expected:
            self.wrong.append(f"{what} is {found!r:.500} instead of {expected!r:.500}")

    def _keys(self, kind: str, among: int, count: int = 1) -> list[str]:
        return [f"{self._name}:{kind}:{n}" for n in self._rng.sample(range(among), count)]

    def _add(self, key: str, amount: int) -> None:
        before: Any = self.expected.get(key, b"0")
        self._doubtful[key] = b"%d" % (int(before) + amount)

    def _count(self, client: redis.Redis) -> None:
        (key,) = self._keys("counter", COUNTERS)
        self._add(key, 1)
        client.incr(key)

    def _queue(self, client: redis.Redis) -> None:
        (key,) = self._keys("queue", QUEUES)
        before: Any = self.expected.get(key, [])
        if len(before) >= QUEUE_LENGTH:
            self._doubtful[key] = before[1:]
            self._compare(f"the first element of {key}", client.lpop(key), before[0])
        else:
            element = b"%d" % self.acknowledged
            self._doubtful[key] = [*before, element]
            client.rpush(key, element)

    def _payment(self) -> tuple[str, str, int]:
        """Two accounts, which are usually in different shards, and an amount."""
        giver, taker = self._keys("account", ACCOUNTS, 2)
        amount = self._rng.randrange(1, 1_000_000)
        self._add(giver, -amount)
        self._add(taker, amount)
        return giver, taker, amount

    def _transfer(self, client: redis.Redis) -> None:
        giver, taker, amount = self._payment()
        with client.pipeline(transaction=True) as pipe:
            pipe.decrby(giver, amount).incrby(taker, amount).execute()

    def _transfer_by_script(self, client: redis.Redis) -> None:
        client.eval(_TRANSFER, 2, *self._payment())

    def _file(self, client: redis.Redis) -> None:
        (key,) = self._keys("file", FILES)
        self._doubtful[key] = content = self._rng.randbytes(FILE_BYTES)
        before: Any = client.set(key, content, get=True)
        self._compare(f"the old value of {key}", before, self.expected.get(key))
