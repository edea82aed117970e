"""Contracts run with all rights, so whoever may load a library can reach all keys (docs/how-to/users.md)."""

import pytest

from quoit.cli.user import _FOR_PROGRAMS
from tests.known_limits import beyond

LIBRARY = """#!lua name=copies
redis.register_contract{name='copy', keys='shop:go', callback=function()
  redis.call('SET', 'shop:copy', redis.call('GET', 'bank:pin'))
end}"""
LOADS = "the category includes FUNCTION LOAD, and a contract has all rights"


@pytest.mark.parametrize(
    "rules",
    [
        " ".join(_FOR_PROGRAMS),
        "+@read +@write -function",
        "+@all -@dangerous -function",
        beyond(LOADS, "+@read +@write"),
        beyond(LOADS, "+@all -@dangerous"),
        beyond(LOADS, "+get +set +@scripting"),
    ],
)
def test_a_user_cannot_read_the_keys_of_others_through_a_contract(cluster, rules):
    cluster.add("shop", f"~shop:* {rules}")
    cluster.line(1)("SET bank:pin 1234")
    shop = cluster.line(2, "shop")
    shop("FUNCTION", "LOAD", LIBRARY)
    shop("SET shop:go 1")
    assert shop("GET shop:copy") is None
