"""Eight processes move money, and queue a task for each transfer, while leaders are killed.

With `-s`, the test prints how long each writer has waited for its turn.
"""

import multiprocessing
import random
import sqlite3
import statistics
import time
from pathlib import Path
from typing import Any

import pytest

import quoit
import quoit.sql
from tests.real.nodes import PATIENCE_S, Cluster, sure, until
from tests.sql.conftest import column

pytestmark = [pytest.mark.real, pytest.mark.long]

WRITERS = 8
KILLS = 5
ROUNDS = 25
"""So many transfers each writer makes between two kills."""
Span = tuple[float, float]


def write(url: str, who: int, done: Any, over: Any, results: Any) -> None:
    con, dice = quoit.sql.connect(url, "bank", PATIENCE_S), random.Random(who)
    outcomes: dict[str, str] = {}
    waits: list[Span] = []
    while not over.value:
        name, (giver, taker) = f"{who}:{len(outcomes)}", dice.sample(range(20), 2)
        try:
            with con:
                began_s = time.monotonic()
                con.execute("begin immediate")
                waits.append((began_s, time.monotonic()))
                (money,) = con.execute(
                    "select money from accounts where id = ?", (giver,)
                ).fetchone()
                con.execute("update accounts set money = ? where id = ?", (money - 1, giver))
                con.execute("update accounts set money = money + 1 where id = ?", (taker,))
                con.execute("insert into transfers values(?)", (name,))
                con.redis.rpush("{bank}tasks", name)
            outcomes[name] = "committed"
            done[who] += 1
        except quoit.OutcomeUnknown:
            outcomes[name] = "unknown"
        except sqlite3.OperationalError:
            outcomes[name] = "refused"
    results.put((who, outcomes, waits))


def report(spans: dict[int, list[Span]], outages: list[Span]) -> None:
    """Nobody can write without a leader, so the waits that meet an outage have a column of their own."""
    median_s = statistics.median(end - start for own in spans.values() for start, end in own)
    print(
        f"the median wait is {median_s * 1000:.0f} ms; each writer's waits, as multiples of that:"
    )
    for who, own in sorted(spans.items()):
        waits: dict[bool, list[float]] = {False: [], True: []}
        for start, end in own:
            meets = any(start < back and killed < end for killed, back in outages)
            waits[meets].append((end - start) / median_s)
        usual = waits[False]
        print(
            f"{who}: {len(own)} turns, mean {statistics.mean(usual + waits[True]):.2f}; "
            f"with a leader: median {statistics.median(usual):.2f}, longest {max(usual):.1f}; "
            f"at a kill: longest {max(waits[True], default=0):.1f}"
        )


def test_no_transfer_is_lost_doubled_or_apart_from_its_task(tmp_path: Path) -> None:
    context = multiprocessing.get_context("fork")
    done, over = context.RawArray("i", WRITERS), context.RawValue("b")
    results = context.Queue()
    outages: list[Span] = []

    def progress() -> None:
        wanted = [count + ROUNDS for count in done]
        until(lambda: all(map(int.__ge__, done, wanted)), "the writers")

    with Cluster(tmp_path).started() as cluster:
        url = "redis://" + ",".join(node["resp"] for node in cluster.nodes)
        con = quoit.sql.connect(url, "bank", PATIENCE_S)
        con.executescript(
            "create table accounts(id primary key, money); create table transfers(name)"
        )
        with con:
            con.executemany("insert into accounts values(?, 100)", [(n,) for n in range(20)])
        writers = [
            context.Process(target=write, args=(url, who, done, over, results), daemon=True)
            for who in range(WRITERS)
        ]
        try:
            for writer in writers:
                writer.start()
            for _ in range(KILLS):
                progress()
                leader, killed_s = cluster.leading(), time.monotonic()
                cluster.kill(leader)
                total = sure(
                    lambda: column(con, "select sum(money) from accounts"),
                    (sqlite3.OperationalError,),
                )
                outages.append((killed_s, time.monotonic()))
                assert total == [2000]
                cluster.revive()
            progress()
            over.value = 1
            found = [results.get(timeout=PATIENCE_S) for _ in writers]
        finally:
            for writer in writers:
                if writer.pid is not None:
                    writer.kill()
        client = quoit.connect(url)
        fresh = quoit.sql.connect(client, "bank")
        rows = column(fresh, "select name from transfers order by rowid")
        assert [task.decode() for task in client.lrange("{bank}tasks", 0, -1)] == rows
        assert column(fresh, "select sum(money) from accounts") == [2000]
        assert column(fresh, "pragma integrity_check") == ["ok"]
    named: dict[str, set[str]] = {"committed": set(), "unknown": set(), "refused": set()}
    for _, outcomes, _ in found:
        for name, outcome in outcomes.items():
            named[outcome].add(name)
    print(
        f"\n{KILLS} leaders were killed:", {outcome: len(names) for outcome, names in named.items()}
    )
    report({who: waits for who, _, waits in found}, outages)
    assert len(rows) == len(set(rows))
    assert named["committed"] <= set(rows) <= named["committed"] | named["unknown"]
