"""Keyspace notifications name the commands that a script calls, and not the script."""

import pytest

import quoit

BODY = "redis.call('SET', KEYS[1], 1) redis.call('DEL', KEYS[2])"
LIBRARY = f"#!lua name=lib\nredis.register_function('f', function(KEYS) {BODY} end)"


@pytest.mark.parametrize("command", [("EVAL", BODY), ("FCALL", "f")], ids=["EVAL", "FCALL"])
def test_each_change_of_a_script_has_one_event(command: tuple[str, str]) -> None:
    with quoit.connect("memory:") as client, client.pubsub() as listener:
        client.function_load(LIBRARY)
        client.set("old", "1")
        client.config_set("notify-keyspace-events", "KA")
        listener.psubscribe("*")
        assert listener.get_message(timeout=30)["type"] == "psubscribe"
        client.execute_command(*command, 2, "new", "old")
        client.publish("last", "end")
        events = iter(lambda: listener.get_message(timeout=30)["data"], b"end")
        assert list(events) == [b"set", b"del"]
