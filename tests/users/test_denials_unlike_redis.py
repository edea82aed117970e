"""Denials and the sizes of users differ from those of Redis as docs/how-to/users.md says."""

import pytest


@pytest.fixture
def shop(cluster):
    cluster.add("shop", "+@all ~shop:*")
    return cluster.line(1, "shop")


def test_only_the_error_of_a_script_adds_a_denial_to_the_log(shop):
    text = shop("EVAL", "return redis.pcall('GET', 'bank:a').err", 0)
    assert b"ACL failure" in text
    assert shop("ACL LOG") == []
    shop("EVAL", "return redis.error_reply(ARGV[1])", 0, text)
    assert len(shop("ACL LOG")) == 1


@pytest.mark.parametrize("command", ["SORT shop:a BY bank:*", "ZUNION 0 shop:a"])
def test_a_command_with_unknown_keys_discards_its_transaction(shop, command):
    for line in ("MULTI", "SET shop:b 1", command):
        shop(line)
    assert shop("EXEC").startswith("EXECABORT")
    assert shop("GET shop:b") is None
    assert len(shop("ACL LOG")) == 1


def test_acl_check_cmd_denies_a_command_without_its_arguments(shop):
    assert shop("EVAL", "return redis.acl_check_cmd('GET')", 0) is None
    assert shop("EVAL", "return redis.acl_check_cmd('GET', 'shop:a')", 0) == 1


@pytest.mark.parametrize(
    ("rule", "most"),
    [("~{}", 1000), ("(~{})", 63), pytest.param(">{}", 16, marks=pytest.mark.slow)],
)
def test_a_user_has_a_limited_number_of_rules_selectors_and_passwords(cluster, rule, most):
    admin = cluster.line()
    rules = [rule.format(number) for number in range(most + 1)]
    # On a busy machine, hashing all passwords at once takes longer than a simulated turn may.
    step = 1 if rule.startswith(">") else most
    for first in range(0, most, step):
        assert admin("ACL", "SETUSER", "shop", *rules[first : first + step]) == b"OK"
    assert "at most" in admin("ACL", "SETUSER", "shop", rules[most])


def test_a_selector_is_added_only_once(shop):
    assert shop("ACL SETUSER bank (~bank:*) (~bank:*)") == b"OK"
    assert len(shop("ACL GETUSER bank")[-1]) == 1


def test_a_subscriber_that_logs_in_without_the_right_to_its_channel_is_disconnected(cluster, shop):
    line = cluster.line()
    line("HELLO 3")
    line("SUBSCRIBE news")
    assert line("AUTH shop any") == b"OK"
    assert line.take(1) is ... and line.pipe.closed


def test_a_monitor_sees_denied_commands_but_no_log_ins_and_can_write(cluster, shop):
    monitor = cluster.line()
    assert monitor("MONITOR") == b"OK"
    for command in ("GET bank:a", "AUTH shop any", "HELLO 2", "ACL WHOAMI", "CONFIG GET port"):
        shop(command)
    seen = [line.partition(b"] ")[2] for line in iter(lambda: monitor.take(0.5), ...)]
    assert seen == [b'"GET" "bank:a"', b'"CONFIG" "GET" "port"']
    assert b"OK" in (monitor("SET shop:a 1"), monitor.take())


def test_only_delifeq_compares_a_value_without_the_right_to_read(cluster):
    cluster.add("writer", "+@all %W~*")
    writer = cluster.line(1, "writer")
    assert writer("SET key 5") == b"OK"
    assert writer("SET key 6 IFEQ 5").startswith("NOPERM")
    assert writer("DELEX key IFEQ 4").startswith("NOPERM")
    assert [writer("DELIFEQ key 4"), writer("DELIFEQ key 5")] == [0, 1]
    cluster.add("writer", "-delifeq")
    assert writer("DELIFEQ key 5").startswith("NOPERM")
