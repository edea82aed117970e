"""The commands for SQLite databases, on a store in memory."""

import random

import pytest
import redis

from quoit.base import limits
from quoit.data import writers as queues
from quoit.data.writers import Writers

PAGE = 4096


def page(text):
    return text.ljust(PAGE, b"\0")


@pytest.fixture
def call(quoit_memory):
    return quoit_memory.client().execute_command


def commit(call, version, count, pages, key="db", owner="me", more=0):
    words = [word for number, text in pages.items() for word in (number, page(text))]
    return call("SQL.COMMIT", key, version, owner, more, count * PAGE, *words)


def test_a_pull_brings_what_has_changed(call):
    assert call("SQL.PULL", "db", 0) == [0, 0, [], []]
    first = commit(call, 0, 3, {0: b"a", 1: b"b", 2: b"c"})
    second = commit(call, first, 2, {0: b"x"})
    assert commit(call, first, 3, {1: b"late"}) is None
    assert call("SQL.PULL", "db", first) == [second, 2 * PAGE, [0, 2], [page(b"x"), page(b"")]]
    assert call("SQL.READ", "db", first, 1) == [page(b"b")]
    with pytest.raises(redis.ResponseError, match="SNAPSHOT"):
        call("SQL.READ", "db", first, 1, 2)
    assert call("GET", "db") == page(b"x") + page(b"b")


@pytest.mark.slow
def test_the_list_reaches_back_a_thousand_commits_and_no_further(call):
    versions = [0]
    for number in range(1100):
        versions.append(commit(call, versions[-1], 1100, {number: b""}))
    assert call("SQL.PULL", "db", versions[100])[2:] == [list(range(100, 1100)), []]
    assert call("SQL.PULL", "db", versions[10])[2] is None


@pytest.mark.slow
def test_commits_of_any_length_are_like_writes_to_a_file(call):
    rng, model = random.Random(1), bytearray(b"s" * 5000)
    call("SET", "db", bytes(model))
    for _ in range(200):
        old = bytes(model)
        version, length = (
            call("SQL.PULL", "db", 0)[0],
            rng.choice((0, PAGE, rng.randrange(5 * PAGE))),
        )
        model, words = model[:length].ljust(length, b"\0"), []
        for at in range(0, length, PAGE):
            if rng.random() < 0.3:
                model[at : at + PAGE] = (data := rng.randbytes(PAGE))[: length - at]
                words += [at // PAGE, data]
        call("SQL.COMMIT", "db", version, "me", 0, length, *words)
        assert call("GET", "db") == model
        named = call("SQL.PULL", "db", version)[2]
        for number in set(range(5)) - set(named):
            part = slice(number * PAGE, (number + 1) * PAGE)
            assert page(old[part]) == page(bytes(model[part]))


@pytest.mark.parametrize(
    "commands",
    [
        ["SET db x"], ["SETRANGE db 1 x"], ["APPEND db x"], ["SETBIT db 1 0"], ["EXPIRE db 100"], ["DEL db"],
        ["FLUSHALL"], ["PEXPIREAT db 1"], ["RENAME db other", "RENAME other db"],
        ["RENAME db {db}2", "RENAME {db}2 db"], ["COPY db other", "COPY other db REPLACE"],
        ["COPY db {db}2", "SQL.SWAP db -1 {db}2"],
    ],
    ids=" ".join,
)  # fmt: skip
def test_other_writes_end_the_list(call, commands):
    first = commit(call, 0, 3, {0: b"a"})
    second = commit(call, first, 3, {1: b"b"})
    for command in commands:
        call(*command.split())
    now, _, numbers, _ = call("SQL.PULL", "db", first)
    assert numbers is None and commit(call, second, 3, {1: b"c"}) is None
    third = commit(call, now, 4, {2: b"d"})
    assert third > second
    assert [call("SQL.PULL", "db", one)[2] for one in (first, second, now)] == [None, None, [2]]


def test_dump_and_restore_keep_the_pages(call):
    version = commit(call, 0, 3, {1: b"a"})
    call("RESTORE", "db", 0, call("DUMP", "db"), "REPLACE")
    now, length, numbers, _ = call("SQL.PULL", "db", version)
    assert (length, numbers, call("SQL.READ", "db", now, 1)) == (3 * PAGE, None, [page(b"a")])


@pytest.mark.parametrize(
    "line",
    [
        "PULL db x", "PULL db -1", "READ db V -1", "READ db V 99999999999", "READ db V" + " 0" * 4097,
        "BEGIN db V me WAIT", "BEGIN db V me WAIT -1", "BEGIN db V me SOON 1", "BEGIN db V " + "o" * 129,
        "END db " + "o" * 129, "COMMIT db V me 2 4096", "COMMIT db V me 0 -1", f"COMMIT db V me 0 {1 << 40}",
        "COMMIT db V me 0 4096 0", "COMMIT db V me 0 4096 0 short", "COMMIT db V me 0 4096 0 P 1 P",
        "COMMIT db V me 0 4096 0 P 0 P", "COMMIT db V me 0 4096 x P", "COMMIT {db}list 0 me 0 0",
        "PULL {db}list 0", "SWAP db V db", "SWAP db V elsewhere", "SWAP db V {db}none", "SWAP db V {db}list",
        "SWAP {db}list -1 db",
    ],
    ids=lambda line: line[:40],
)  # fmt: skip
def test_bad_arguments_change_nothing(call, line):
    version = commit(call, 0, 1, {0: b"a"})
    call("RPUSH", "{db}list", "x")
    call("SET", "elsewhere", "x")
    words = [{"V": version, "P": page(b"new")}.get(one, one) for one in f"SQL.{line}".split()]
    with pytest.raises(redis.ResponseError) as refusal:
        call(*words)
    assert "internal" not in str(refusal.value)
    assert call("SQL.BEGIN", "db", version, "next") == [version, PAGE, [], []]


def test_no_queue_keeps_a_name_that_no_key_can_have(call):
    with pytest.raises(redis.ResponseError, match="key is too long"):
        call("SQL.BEGIN", "x" * (limits.KEY_BYTES_MAX + 1), 0, "me")


def test_a_swap_keeps_the_expiry_of_the_database(call):
    version = commit(call, 0, 1, {0: b"old"})
    commit(call, 0, 2, {1: b"new"}, key="{db}up")
    call("EXPIRE", "{db}up", 100)
    assert call("SQL.SWAP", "db", version + 1, "{db}up") is None
    new = call("SQL.SWAP", "db", version, "{db}up")
    assert call("SQL.READ", "db", new, 0, 1) == [page(b""), page(b"new")]
    assert (call("TTL", "db"), call("DBSIZE")) == (-1, 1)


@pytest.mark.parametrize("length", [limits.BULK_BYTES_DEFAULT + PAGE, limits.SQL_BYTES_MAX])
def test_no_command_reads_a_large_database_at_once(call, length):
    version = commit(call, 0, length // PAGE, {0: b"a"})
    for line in (
        "GET db", "MGET db", "DUMP db", "GETDEL db", "GETEX db", "GETRANGE db 0 -1", "BITCOUNT db", "INCR db",
        "BITPOS db 1", "BITOP NOT {db}2 db", "LCS db db", "PFCOUNT db", "SET db x GET",
        "EVAL return(redis.call('get',KEYS[1])) 1 db",
    ):  # fmt: skip
        with pytest.raises(redis.ResponseError):
            call(*line.split())
    assert (call("STRLEN", "db"), call("GETRANGE", "db", 0, 1)) == (length, b"a\0")
    assert call("OBJECT", "ENCODING", "db") == b"raw" and call("MEMORY", "USAGE", "db") >= length
    assert commit(call, version, 1, {}) and call("GET", "db") == page(b"a")


def test_contracts_judge_commits_of_any_size(call):
    call(
        "FUNCTION", "LOAD",
        "#!lua name=rules\nredis.register_contract{name='c', keys='db', callback=function(key, old, new) "
        "if new ~= true and new:sub(1, 3) == 'bad' then error('bad page') end end}",
    )  # fmt: skip
    with pytest.raises(redis.ResponseError, match="bad page"):
        commit(call, 0, 1, {0: b"bad"})
    assert commit(call, 0, 1_000_000, {0: b"good"})


def test_writers_take_turns_in_the_order_of_their_arrival(call):
    assert [call("SQL.BEGIN", "db", 0, one) for one in "abcb"] == [[0, 0, [], []], 1, 2, 1]
    version = commit(call, 0, 1, {0: b"a"}, owner="a", more=1)
    assert [call("SQL.BEGIN", "db", 0, one) for one in "ac"] == [2, 1]
    call("SQL.END", "db", "b")
    assert call("SQL.BEGIN", "db", version, "c") == [version, PAGE, [], []]


def test_a_new_leader_orders_the_writers_by_the_versions_that_they_know(call):
    asks = [("a", 5), ("b", 9), ("c", 3), ("d", 7), ("e", 7), ("b", 1), ("a", 5)]
    replies = [call("SQL.BEGIN", "db", version, owner) for owner, version in asks]
    assert replies[1:-1] == [1, 1, 2, 3, 4]
    assert replies[0] == replies[-1] == [0, 0, None, []]


def test_an_old_version_gives_no_better_place_until_the_next_change_of_leader():
    writers = Writers()
    for now_ms in (0, 60_000):
        assert [writers.ask(b"db", one, now_ms, 9) for one in (b"a", b"b")] == [0, 1]
        assert writers.ask(b"db", b"c", now_ms + queues.RETURN_MS - 1, 2) == 1
        assert writers.ask(b"db", b"d", now_ms + queues.RETURN_MS, 1) == 3
        writers.clear()


def test_dead_writers_lose_their_lock_and_their_place():
    writers = Writers()
    assert [writers.ask(b"db", one, 0) for one in (b"a", b"dead", b"c")] == [0, 1, 2]
    assert writers.ask(b"db", b"c", queues.PLACE_MS) == 1
    assert writers.ask(b"db", b"c", queues.LOCK_MS - 1) == 1
    assert writers.ask(b"db", b"c", queues.LOCK_MS) == 0


def test_the_queues_are_bounded():
    writers = Writers()
    most = limits.SQL_WRITERS_MAX
    assert [writers.ask(b"db", b"%d" % one, 0) for one in range(most + 3)][-3:] == [most] * 3
    for one in range(limits.SQL_QUEUES_MAX - 1):
        writers.ask(b"%d" % one, b"a", 0)
    assert [writers.ask(b"more", one, 0) for one in (b"a", b"b")] == [0, 0]
    assert [writers.ask(b"more", one, queues.LOCK_MS) for one in (b"a", b"b")] == [0, 1]
