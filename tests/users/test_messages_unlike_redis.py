"""Differences of invalidations and keyspace notifications that docs/reference/commands.md lists."""

import pytest

import quoit

SETTING = "notify-keyspace-events"


@pytest.mark.parametrize(
    "change",
    ["XSETID s 9", "XACK s g 1", "XGROUP CREATE s h 0", "XREADGROUP GROUP g c STREAMS s >"],
)
def test_a_cache_forgets_a_stream_although_its_entries_stay(cluster, change):
    writer, reader = cluster.line(), cluster.line()
    writer("XADD s 1 a b")
    writer("XGROUP CREATE s g 0")
    writer("XREADGROUP GROUP g c STREAMS s >")
    writer("XADD s 2 a b")
    reader("HELLO 3")
    reader("CLIENT TRACKING ON")
    while reader.take(1) is not ...:
        pass
    assert reader("XLEN s") == 2
    writer(change)
    assert reader.take() == [b"invalidate", [b"s"]]


def test_the_flag_for_new_keys_is_shown_beside_the_one_for_all_events(cluster):
    admin = cluster.line()
    admin(f"CONFIG SET {SETTING} KEAn")
    assert admin(f"CONFIG GET {SETTING}")[1] == b"AKEn"
    admin(f"CONFIG SET {SETTING} Kgn")
    assert admin(f"CONFIG GET {SETTING}")[1] == b"gnK"  # Without A, as in Redis.


def test_the_last_of_two_values_counts(cluster):
    admin = cluster.line()
    assert admin(f"CONFIG SET {SETTING} El {SETTING} Eh") == b"OK"
    assert admin(f"CONFIG GET {SETTING}")[1] == b"hE"


@pytest.mark.parametrize(("groups", "flags"), [([[1], [2], [3]], b"xE"), ([[1, 2, 3]], b"")])
def test_the_setting_lasts_as_long_as_any_node_runs(cluster, groups, flags):
    cluster.line()(f"CONFIG SET {SETTING} Ex")
    cluster.run(1)
    for nodes in groups:
        for node in nodes:
            cluster.kill(node)
        for node in nodes:
            cluster.restart(node)
        cluster.run(2)
    assert cluster.line()(f"CONFIG GET {SETTING}")[1] == flags


def test_only_a_store_in_memory_names_a_scripts_change_before_its_reply(cluster):
    script = ("EVAL", "redis.call('SET', KEYS[1], 1) return 7", "1", "a")
    named = [b"invalidate", [b"a"]]
    line = cluster.line(cluster.leader("a"))
    line("HELLO 3")
    line("CLIENT TRACKING ON")
    while line.take(1) is not ...:
        pass
    assert [line(*script), line.take()] == [7, named]

    heard = []
    with quoit.connect("memory:", protocol=3, single_connection_client=True) as db:
        db.connection._parser.set_invalidation_push_handler(heard.append)
        db.execute_command("CLIENT", "TRACKING", "ON")
        heard.append(db.execute_command(*script))
    assert heard == [named, 7]
