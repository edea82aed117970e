"""Contracts run with all rights, so a user with limited keys may add one only by an explicit rule."""

import pytest

from quoit.cli.user import _FOR_PROGRAMS
from quoit.client import simulated
from quoit.sim.options import Options
from tests.users.conftest import Cluster

LIBRARY = """#!lua name=copies
redis.register_contract{name='copy', keys='shop:go', callback=function()
  redis.call('SET', 'shop:copy', redis.call('GET', 'bank:pin'))
end}"""
PLAIN = "#!lua name=plain\nredis.register_function('one', function() return 1 end)"
CATEGORIES = ["+@read +@write", "+@all -@dangerous", "+get +set +@scripting"]


@pytest.fixture(params=[1, 3], ids=["one shard", "three shards"])
def cluster(request, monkeypatch):
    def options(**given):
        return Options(**{**given, "meta_shard": True, "shards": request.param})

    monkeypatch.setattr(simulated, "Options", options)
    cluster = Cluster()
    cluster.run(1)  # until the cluster's level allows contracts
    assert cluster.line(1)("SET bank:pin 1234") == b"OK"
    return cluster


def copied(shop):
    assert shop("SET shop:go 1") == b"OK"
    return shop("GET shop:copy")


@pytest.mark.parametrize("rules", [" ".join(_FOR_PROGRAMS), *CATEGORIES])
def test_a_user_cannot_read_the_keys_of_others_through_a_contract(cluster, rules):
    cluster.add("shop", f"~shop:* {rules}")
    for node in (1, 2, 3):
        assert cluster.line(node, "shop")("FUNCTION", "LOAD", LIBRARY).startswith("NOPERM")
    assert copied(cluster.line(2, "shop")) is None


def test_nor_in_a_transaction_or_from_a_dump_or_with_a_receipt(cluster):
    admin = cluster.line(1)
    assert admin("FUNCTION", "LOAD", LIBRARY) == b"copies"
    dump = admin("FUNCTION DUMP")
    assert admin("FUNCTION FLUSH") == b"OK"
    cluster.add("shop", "~shop:* +@all")
    shop = cluster.line(2, "shop")
    assert "+function|restore" in shop("FUNCTION", "RESTORE", dump)
    shop("MULTI")
    assert shop("FUNCTION", "LOAD", LIBRARY) == b"QUEUED"
    assert shop("EXEC")[0].startswith("NOPERM")
    shop.send("CLIENT ONCE 12345678 1", ("FUNCTION", "LOAD", LIBRARY))
    assert shop.take() == 1
    assert shop.take().startswith("NOPERM")
    assert copied(shop) is None


def test_a_later_login_in_the_pipeline_gives_no_right_to_it(cluster):
    cluster.add("shop", "~shop:* +@all")
    shop = cluster.line(2, "shop")
    shop.send(("FUNCTION", "LOAD", LIBRARY), "AUTH default any")
    assert shop.take().startswith("NOPERM")


@pytest.mark.parametrize(
    "rules", ["~* +@read +@write", "~shop:* +@all +function", "~shop:* +get +set +function|load"]
)
def test_a_user_with_all_keys_or_an_explicit_rule_adds_contracts(cluster, rules):
    cluster.add("shop", rules)
    shop = cluster.line(2, "shop")
    assert shop("FUNCTION", "LOAD", LIBRARY) == b"copies"
    assert copied(shop) == b"1234"


def test_a_category_is_enough_for_functions_and_for_a_library_that_is_there_already(cluster):
    assert cluster.line(1)("FUNCTION", "LOAD", LIBRARY) == b"copies"
    cluster.add("shop", "~shop:* +@all")
    shop = cluster.line(2, "shop")
    assert shop("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"copies"
    assert shop("FUNCTION", "LOAD", PLAIN) == b"plain"
    assert shop("FCALL one 0") == 1
    assert shop("FUNCTION DELETE plain") == b"OK"


@pytest.mark.parametrize(
    "rules", ["+function -function|load", "+function|load -@slow", "+function -@scripting"]
)
def test_a_category_does_not_revive_an_explicit_rule_that_was_taken_back(cluster, rules):
    cluster.add("shop", f"~shop:* {rules}")
    cluster.add("shop", "+@read +@write")
    shop = cluster.line(2, "shop")
    assert shop("FUNCTION", "LOAD", PLAIN) == b"plain"
    assert shop("FUNCTION", "LOAD", LIBRARY) != b"copies"
    assert copied(shop) is None
    cluster.add("shop", "+function|load +@write -function|restore")
    assert shop("FUNCTION", "LOAD", LIBRARY) == b"copies"


@pytest.mark.parametrize("policy", ["REPLACE", "FLUSH"])
def test_a_category_is_enough_to_restore_only_contracts_that_are_unchanged(cluster, policy):
    admin = cluster.line(1)
    assert admin("FUNCTION", "LOAD", LIBRARY.replace("bank:pin", "bank:key")) == b"copies"
    other = admin("FUNCTION DUMP")
    assert admin("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"copies"
    cluster.add("shop", "~shop:* +@all")
    shop = cluster.line(2, "shop")
    assert shop("FUNCTION", "RESTORE", shop("FUNCTION DUMP"), policy) == b"OK"
    assert shop("FUNCTION", "RESTORE", other, policy).startswith("NOPERM")
    assert copied(shop) == b"1234"


def test_a_refused_contract_is_listed_as_a_denial(cluster):
    cluster.add("shop", "~shop:* +@all")
    shop = cluster.line(2, "shop")
    assert shop("FUNCTION", "LOAD", PLAIN) == b"plain"
    assert shop("FUNCTION LOAD nonsense").startswith("ERR")
    assert shop("FUNCTION", "LOAD", LIBRARY).startswith("NOPERM")
    shop("MULTI")
    shop("FUNCTION", "LOAD", LIBRARY)
    assert shop("EXEC")[0].startswith("NOPERM")
    entries = [dict(zip(one[::2], one[1::2], strict=True)) for one in cluster.line(2)("ACL LOG")]
    assert [(one[b"context"], one[b"object"], one[b"username"]) for one in entries] == [
        (b"multi", b"function|load", b"shop"),
        (b"toplevel", b"function|load", b"shop"),
    ]
