"""Replies that differ from those of Redis, as docs/reference/commands.md says."""

import pytest
import redis

import quoit


def test_getex_checks_its_time_before_it_looks_for_the_key():
    with quoit.connect("memory:") as db, pytest.raises(redis.ResponseError, match="invalid expire"):
        db.execute_command("GETEX", "missing", "EX", 0)


def test_command_takes_function_list_for_a_write_and_finds_no_keys_in_help():
    with quoit.connect("memory:") as db:
        assert (
            "write"
            in db.execute_command("COMMAND", "INFO", "function|list")["function|list"]["flags"]
        )
        assert not db.execute_command("COMMAND", "GETKEYS", "OBJECT", "HELP")
