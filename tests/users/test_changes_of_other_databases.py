"""The name of a stream of changes has a database, so XREAD can reach that without SELECT."""

import pytest

STREAM = "__keyspace@3__:*"
READ = f"XREAD STREAMS {STREAM} 0"


@pytest.fixture
def admin(cluster):
    for node in cluster.served:
        cluster.client(node).xread({STREAM: "+"})  # This waits for the cluster's level.
    line = cluster.line()
    assert line("SELECT 3") == line("SET key private") == b"OK"
    return line


@pytest.mark.parametrize(
    "rules",
    ["~* +@all -select", "~k* +@all -select +select|1", "+select|1 (~* +xread)"],
)
def test_rules_for_select_keep_a_user_from_the_changes_of_other_databases(cluster, admin, rules):
    cluster.add("shop", rules)
    shop = cluster.line(1, "shop")
    assert str(shop(READ)).startswith("NOPERM")
    assert b"select" in admin("ACL LOG")[0]
    assert isinstance(shop("XREAD STREAMS __keyspace@0__:* +"), list)


@pytest.mark.parametrize(
    "rules",
    ["~* +xread", "~k* +xread +select|3", "~* +@all -select (+select)", "~* -select +@all -del"],
)
def test_other_users_get_these_changes(cluster, admin, rules):
    cluster.add("shop", rules)
    assert b"private" in cluster.line(2, "shop")(READ)[0][1][0][1]


@pytest.mark.slow
def test_such_a_rule_ends_a_wait_unless_the_client_has_selected_the_database(cluster, admin):
    cluster.add("shop", "~* +@all")
    outside, inside = cluster.line(2, "shop"), cluster.line(2, "shop")
    inside("SELECT 3")
    for line in (outside, inside):
        line.send(f"XREAD BLOCK 0 STREAMS {STREAM} $")
        assert line.take(0.3) is ...
    assert admin("ACL SETUSER shop -select") == admin("SET key newer") == b"OK"
    assert str(outside.take()).startswith("NOPERM")
    assert b"newer" in inside.take()[0][1][0][1]


@pytest.mark.parametrize("rules", ["-select", "-select +select|3", "-select (+select)", "-del"])
@pytest.mark.parametrize("db", [0, 1, 3])
def test_a_dry_run_applies_these_rules_as_for_a_new_connection(cluster, admin, rules, db):
    cluster.add("shop", f"~* +@all {rules}")
    read = f"XREAD STREAMS __keyspace@{db}__:* +"
    reply = cluster.line(1, "shop")(read)
    expected = "OK" if isinstance(reply, list) else reply.removeprefix("NOPERM ")
    assert admin(f"ACL DRYRUN shop {read}").decode() == expected


def test_a_dry_run_compares_the_name_of_the_stream_with_the_key_patterns(cluster, admin):
    """users.md states this limit."""
    cluster.add("shop", "~k* +@all")
    assert admin(f"ACL DRYRUN shop {READ}").endswith(b"' key")
    assert isinstance(cluster.line(1, "shop")(READ), list)
