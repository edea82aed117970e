"""Finds out whether a cluster under mixed load needs more and more memory, disk, files or threads.

    python benchmarks/soak.py [--minutes 60] [--rate 300] [--dir DIR] [--faults [--seed 1] [--every 30]]

It starts three real nodes and sends them commands of all types on a fixed set of keys: caches whose keys
expire, sessions that are renewed all the time, scripts, transactions, and clients that come and vanish in the
middle of a command. Each minute it prints what every node has used on average.

The exit status is 1 if a command failed, or if a node used more in the last third of the time than in the
third before. The log is counted apart from the other files, because it grows and shrinks by whole segments.
It must stay below a fixed size, as must RocksDB's file of messages, which the node cuts off at 4 MiB.
The log entries in memory and the large replies that are kept for repetitions have fixed limits, too. They do
not count as growth, because their size depends on how many shards have the busy keys, and on recent splits.
A node's chronicle would take hours to reach its limit, so the first three nodes begin with a full one.

With --faults, every 30 seconds a node is killed, joins or is removed, or a shard splits or merges: faults.py.
All clients then come from `quoit.connect`, and three more of them know what the store must hold: ledger.py.
Only the first node is measured, because it is the only one that runs all the time. The exit status is also 1
if a write was lost or doubled, an event failed, or a node stopped by itself.

After a failure, the nodes' directories stay.
"""

import argparse
import contextlib
import logging
import os
import random
import shutil
import socket
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import mean
from typing import Any

import redis

import quoit
from faults import NODES, PATIENCE_S, SHARDS, EventFailed, Faults, Node, events
from ledger import Ledger
from quoit.base.errors import BadRequest
from quoit.base.limits import (
    CHRONICLE_EVENTS_MAX,
    CHRONICLE_FILE_BYTES_MAX,
    CHRONICLE_LEADERS_MAX,
    CHRONICLE_SAMPLES_MAX,
    CHRONICLE_SCENE_BYTES_MAX,
    LOG_CACHE_BYTES_MAX,
    LOG_SEGMENT_BYTES,
)
from quoit.cli.admin_client import fetch_status
from quoit.cli.cluster import LocalCluster
from quoit.cluster.chronicle import Record, Sample, Scene
from quoit.cluster.narrator import Event
from quoit.runtime.chronicle_files import ChronicleFiles
from quoit.shard.forgetting import LARGE_BYTES_MAX

KEYS = 500
ELEMENTS = 50
SESSIONS = 2_000
MONTH_S = 30 * 24 * 3600
GROWTH = {"memory MB": 1.03, "disk MB": 1.25, "files": 1.1, "threads": 1.1}
"""How much more of each a node may use in the last third."""
SMALL_DISK_MB = 3
"""Below this, the size of the tables depends mostly on when they were last compacted."""
LOG_MB_MAX = 7 * LOG_SEGMENT_BYTES // 1_000_000
"""Four segments that stay for slow followers, those since the last flush, and a spare one."""
BOUNDS = {
    "log MB": LOG_MB_MAX,
    "entries MB": 2 * LOG_CACHE_BYTES_MAX // 1_000_000,
    "replies MB": LARGE_BYTES_MAX // 1_000_000,
    "chronicle MB": 2 * (CHRONICLE_SCENE_BYTES_MAX + 3 * CHRONICLE_FILE_BYTES_MAX) / 1e6,
    "RocksDB's LOG MB": 5,
}
"""Limits that a node must keep in every sample."""
LEDGERS = 3
LEDGER_RATE = 6
"""Writes per second of each ledger."""
AUDIT_S = 15.0
SAMPLE_S = 7.0
"""A node gives memory back every 5 seconds. Samples at that rate would all meet the same phase."""

Client = redis.Redis
Step = Callable[[Client, random.Random, int], object]


def _pair(client: Client, rng: random.Random, turn: int) -> None:
    with client.pipeline(transaction=True) as pipe:
        pipe.set(f"string:{rng.randrange(KEYS)}", turn).incr(
            f"count:{rng.randrange(KEYS)}"
        ).execute()


def _list(client: Client, rng: random.Random, turn: int) -> None:
    name = f"list:{rng.randrange(KEYS)}"
    client.lpush(name, turn)
    client.ltrim(name, 0, ELEMENTS)


def _cache(client: Client, rng: random.Random, turn: int) -> None:
    with client.pipeline(transaction=False) as pipe:
        for number in range(10):
            pipe.set(f"cache:{turn}:{number}", "x" * 100, px=rng.randrange(100, 20_000))
        pipe.execute()


def _session(client: Client, rng: random.Random, turn: int) -> None:
    with client.pipeline(transaction=False) as pipe:
        for _ in range(10):
            pipe.set(
                f"session:{rng.randrange(SESSIONS)}", "user" * 20, ex=MONTH_S + rng.randrange(99)
            )
            pipe.expire(f"session:{rng.randrange(SESSIONS)}", MONTH_S + rng.randrange(99))
        pipe.execute()


def _vanish(client: Client, rng: random.Random, turn: int) -> None:
    place = client.connection_pool.connection_kwargs
    with (
        contextlib.suppress(ConnectionError),  # The node may have been killed.
        socket.create_connection((place["host"], place["port"])) as one,
    ):
        one.sendall(b"*3\r\n$3\r\nSET\r\n$4\r\nhalf\r\n$100000\r\n" + b"x" * rng.randrange(100_000))


STEPS: list[Step] = [
    lambda client, rng, turn: client.set(f"string:{rng.randrange(KEYS)}", "x" * rng.randrange(200)),
    lambda client, rng, turn: client.get(f"string:{rng.randrange(KEYS)}"),
    lambda client, rng, turn: client.delete(f"string:{rng.randrange(KEYS)}"),
    lambda client, rng, turn: client.hset(f"hash:{rng.randrange(KEYS)}", f"{turn % ELEMENTS}", turn),
    lambda client, rng, turn: client.hdel(f"hash:{rng.randrange(KEYS)}", f"{turn % ELEMENTS}"),
    lambda client, rng, turn: client.hgetall(f"hash:{rng.randrange(KEYS)}"),
    lambda client, rng, turn: client.sadd(f"set:{rng.randrange(KEYS)}", turn % ELEMENTS),
    lambda client, rng, turn: client.spop(f"set:{rng.randrange(KEYS)}"),
    lambda client, rng, turn: client.zadd(f"sorted:{rng.randrange(KEYS)}", {str(turn % ELEMENTS): turn}),
    lambda client, rng, turn: client.zrange(f"sorted:{rng.randrange(KEYS)}", 0, 10),
    lambda client, rng, turn: client.xadd(
        f"stream:{turn % 20}", {"turn": turn}, maxlen=100, approximate=False
    ),
    # A new script each time would fill the leader's cache of scripts for an hour.
    lambda client, rng, turn: client.eval(f"return {turn % KEYS}", 0),
    lambda client, rng, turn: client.eval(
        "return redis.call('incr', KEYS[1])", 1, f"count:{turn % KEYS}"
    ),
    lambda client, rng, turn: client.scan(0, count=50),
    _pair, _list, _cache, _session, _vanish,
]  # fmt: skip


def _fill(client: Client) -> None:
    """Create the lasting keys at their full sizes, except streams. The steps alone would need hours for
    that, and the nodes would grow with their data."""
    elements = {str(number): number for number in range(ELEMENTS)}
    for key in range(KEYS):
        with client.pipeline(transaction=False) as pipe:
            pipe.set(f"string:{key}", "x" * 100).set(f"count:{key}", 0)
            pipe.hset(f"hash:{key}", mapping=elements).zadd(f"sorted:{key}", elements)
            pipe.sadd(f"set:{key}", *elements).lpush(f"list:{key}", *elements)
            for session in range(key, SESSIONS, KEYS):
                pipe.set(f"session:{session}", "user" * 20, ex=MONTH_S)
            pipe.eval(f"return {key}", 0).execute()


def _fill_chronicle(data: Path) -> None:
    """Give a stopped node as many records of each kind as it keeps. They are a month old, so new ones
    displace them first. The console cannot show these scenes."""
    began = time.time() - MONTH_S
    text = "n10 does not answer, and its shards get other leaders"
    half = bytes(2048)
    records: list[Record] = [
        *(Sample(began + n, 1.0, 9.0, 9.0, 1.0, 9.0, 0, 0) for n in range(CHRONICLE_SAMPLES_MAX)),
        *(Event(began + n, "seen", "warn", text, 10) for n in range(CHRONICLE_EVENTS_MAX)),
        *(Event(began + n, "leader", "info", "", 1, 1, 1) for n in range(CHRONICLE_LEADERS_MAX)),
        *(Scene(began + 30 * n, half, half) for n in range(CHRONICLE_SCENE_BYTES_MAX // 4096)),
    ]
    directory = os.open(data, os.O_RDONLY | os.O_DIRECTORY)
    try:
        # One write keeps at most a file's worth.
        for at in range(0, len(records), 100):
            ChronicleFiles(directory).append(records[at : at + 100])
    finally:
        os.close(directory)


def _start(cluster: LocalCluster) -> None:
    """Start a new cluster whose chronicles are full."""
    cluster.start()
    cluster.stop_all()
    for node in cluster.nodes:
        _fill_chronicle(Path(node["data"]))
    cluster.start()


def _used(node: dict[str, Any]) -> dict[str, float]:
    """What a node's process uses now."""
    process = Path(f"/proc/{node['pid']}")
    counters = fetch_status(node["admin"], PATIENCE_S)["counters"]
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    sizes = Counter[str]()
    for folder, _, names in os.walk(node["data"]):
        for name in names:
            try:
                size = os.stat(os.path.join(folder, name)).st_blocks * 512
            except FileNotFoundError:
                continue  # The node has just removed it.
            sizes[name if name == "LOG" else Path(folder).name] += size
    return {
        "memory MB": int(status["RssAnon"].split()[0]) * 1024 / 1e6,
        "disk MB": (sizes.total() - sizes["log"] - sizes["chronicle"] - sizes["LOG"]) / 1e6,
        "files": len(os.listdir(process / "fd")),
        "threads": int(status["Threads"]),
        "log MB": sizes["log"] / 1e6,
        "entries MB": counters["log_cache_bytes"] / 1e6,
        "replies MB": counters["kept_reply_bytes"] / 1e6,
        "chronicle MB": sizes["chronicle"] / 1e6,
        "RocksDB's LOG MB": sizes["LOG"] / 1e6,
    }


def soak(
    clients: Callable[[], list[Client]], measured: list[Node], over: Callable[[], bool], rate: int
) -> list[str]:
    """Send the mixed load until it is over. Returns the errors, and what has grown."""
    _fill(clients()[0])
    rng = random.Random(1)
    errors: Counter[str] = Counter()
    samples: list[list[dict[str, float]]] = []
    began = time.monotonic()
    turn = minute = printed = 0
    print("min     turns  each node: " + ", ".join([*GROWTH, *BOUNDS]), flush=True)
    while not over():
        now_s = time.monotonic() - began
        if now_s >= SAMPLE_S * len(samples):
            try:
                samples.append([_used(node) for node in measured])
            except (OSError, KeyError):
                return [*_listed(errors), "a node has stopped by itself"]
            if now_s >= 60 * minute:
                print(f"{minute:3} {turn:9,}  {_means(samples[printed:])}", flush=True)
                minute, printed = minute + 1, len(samples)
        if turn > now_s * rate:
            time.sleep(1 / rate)
            continue
        turn += 1
        client = rng.choice(clients())
        if rng.random() < 0.01:
            client.close()
        with _counting(errors):
            rng.choice(STEPS)(client, rng, turn)
    return [*_listed(errors), *_grown(samples)]


def _means(samples: list[list[dict[str, float]]]) -> str:
    """The columns of the table for these samples."""
    return "   ".join(
        " ".join(f"{mean(one[what] for one in own):5.1f}" for what in own[0])
        for own in zip(*samples, strict=True)
    )


@contextlib.contextmanager
def _counting(errors: Counter[str]) -> Iterator[None]:
    try:
        yield
    except redis.RedisError as error:
        text = f"{type(error).__name__}: {error}"[:200]
        errors[text] += 1
        if errors[text] == 1:
            print(f"    {text}", flush=True)


def _listed(errors: Counter[str]) -> list[str]:
    return [f"{count} errors: {error}" for error, count in errors.items()]


class _Clients:
    """A client for each member, which prefers that member. They are replaced when the members change."""

    def __init__(self, faults: Faults) -> None:
        self._faults = faults
        self._members: tuple[Node, ...] = ()
        self._clients: list[Client] = []

    def __call__(self) -> list[Client]:
        if (members := self._faults.members) is not self._members:
            for client in self._clients:
                client.close()
            places = [node["resp"] for node in members]
            self._members = members
            self._clients = [
                quoit.connect("redis://" + ",".join(places[first:] + places[:first]))
                for first in range(len(places))
            ]
        return self._clients


def _keep(ledger: Ledger, faults: Faults, over: threading.Event) -> list[str]:
    """Write and audit until it is over. Returns the errors."""
    clients, errors = _Clients(faults), Counter[str]()
    audited, reported = time.monotonic(), 0
    while not over.wait(1 / LEDGER_RATE):
        with _counting(errors):
            ledger.write(random.choice(clients()))
            if time.monotonic() > audited + AUDIT_S:
                ledger.audit(random.choice(clients()))
                audited = time.monotonic()
        for difference in ledger.wrong[reported:]:
            print(f"    WRONG: {difference}", flush=True)
        reported = len(ledger.wrong)
    return _listed(errors)


def _disturb(faults: Faults, options: argparse.Namespace, over: threading.Event) -> list[str]:
    """Carry out events until the time is up or one fails, and then end the run. Returns the failure."""
    began = time.monotonic()
    end = began + 60 * options.minutes
    done: Counter[str] = Counter()
    try:
        for number, event in enumerate(events(random.Random(options.seed)), start=1):
            due = min(began + number * options.every, end)
            if over.wait(due - time.monotonic()) or time.monotonic() >= end:
                break
            before = time.monotonic()
            what = faults.carry_out(event)
            done[event] += 1
            print(
                f"    at {before - began:.0f} s: {what} ({time.monotonic() - before:.0f} s); "
                f"{len(faults.members)} nodes",
                flush=True,
            )
        faults.check_running()
    except (EventFailed, BadRequest, OSError) as error:
        return [f"the run ended early: {error}"]
    finally:
        over.set()
        print("events: " + ", ".join(f"{count} x {event}" for event, count in done.items()))
    return []


def _with_faults(cluster: LocalCluster, options: argparse.Namespace) -> list[str]:
    logging.getLogger("quoit").setLevel(logging.ERROR)  # Each client would warn of each kill.
    cluster.create(NODES, shards=SHARDS)
    _start(cluster)
    faults = Faults(cluster, random.Random(options.seed))
    ledgers = [Ledger(f"ledger{n}", random.Random(f"{options.seed}:{n}")) for n in range(LEDGERS)]
    over = threading.Event()
    with ThreadPoolExecutor(1 + LEDGERS) as threads:
        tasks = [threads.submit(_keep, ledger, faults, over) for ledger in ledgers]
        tasks.append(threads.submit(_disturb, faults, options, over))
        try:
            failures = soak(_Clients(faults), [faults.spared], over.is_set, options.rate or 30)
        finally:
            over.set()
    failures += [failure for task in tasks for failure in task.result()]
    errors: Counter[str] = Counter()
    for node in faults.members:
        for ledger in ledgers:
            with _counting(errors), quoit.connect(f"redis://{node['resp']}") as client:
                ledger.audit(client)
    wrong = [difference for ledger in ledgers for difference in ledger.wrong]
    print(
        f"ledgers: {sum(one.acknowledged for one in ledgers):,} acknowledged writes, "
        f"{sum(one.audits for one in ledgers):,} audits, {len(wrong)} differences"
    )
    return [*failures, *_listed(errors), *wrong]


def _without_faults(cluster: LocalCluster, options: argparse.Namespace) -> list[str]:
    cluster.create(NODES)
    _start(cluster)
    clients = [redis.Redis.from_url(f"redis://{node['resp']}") for node in cluster.nodes]
    end = time.monotonic() + 60 * options.minutes
    return soak(lambda: clients, cluster.nodes, lambda: time.monotonic() > end, options.rate or 300)


def _grown(samples: list[list[dict[str, float]]]) -> list[str]:
    third = len(samples) // 3
    found = []
    for number in range(len(samples[0])) if third else ():
        own = [sample[number] for sample in samples]
        for what, bound in BOUNDS.items():
            if (peak := max(one[what] for one in own)) > bound:
                found.append(f"node {number + 1}: {what} reached {peak:.0f}")
        own = [
            one | {"memory MB": one["memory MB"] - one["entries MB"] - one["replies MB"]}
            for one in own
        ]
        for what, most in GROWTH.items():
            before, after = (
                mean(one[what] for one in some) for some in (own[-2 * third : -third], own[-third:])
            )
            if after > most * before and (what != "disk MB" or after > SMALL_DISK_MB):
                found.append(f"node {number + 1}: {what} grew from {before:.1f} to {after:.1f}")
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument(
        "--rate", type=int, help="steps per second, some of 10 commands: 300, or 30 with faults"
    )
    parser.add_argument("--dir", type=Path, help="where the nodes keep their data")
    parser.add_argument("--faults", action="store_true", help="kill, split, merge, join and remove")
    parser.add_argument("--seed", type=int, default=1, help="chooses the events")
    parser.add_argument("--every", type=float, default=30, help="seconds between two events")
    options = parser.parse_args()
    place = Path(tempfile.mkdtemp(prefix="soak-", dir=options.dir))
    cluster = LocalCluster(place)
    try:
        failures = (_with_faults if options.faults else _without_faults)(cluster, options)
    finally:
        cluster.stop_all()
    if failures:
        print(*failures, f"the nodes' directories are in {place}", sep="\n")
        raise SystemExit(1)
    shutil.rmtree(place)
    print("no command has failed, and nothing has grown")


if __name__ == "__main__":
    main()
