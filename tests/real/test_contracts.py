"""A contract on real nodes, whose leaders are killed."""

import json
import random

import pytest
import redis

import quoit
from quoit.cli.main import dispatch
from tests.contracts.shop import OUT, STOCK
from tests.real.nodes import Cluster, Repeating, port_of, sure, until

GOODS, PIECES = 8, 40


@pytest.mark.long
def test_stock_is_never_below_zero_while_leaders_are_killed(tmp_path, patience, capsys):
    stock, sold = ([f"{name}:{n}" for n in range(GOODS)] for name in ("stock", "sold"))
    refusals = []
    with Cluster(tmp_path).started(3, shards=4) as cluster:
        addresses = [f"127.0.0.1:{port_of(node)}" for node in cluster.nodes]
        db = quoit.connect(f"redis://{','.join(addresses)}")
        sure(lambda: db.function_load(STOCK))
        sure(lambda: db.mset(dict.fromkeys(stock, PIECES) | dict.fromkeys(sold, 0)))

        def buy():
            n = random.randrange(GOODS)
            try:
                db.pipeline().incr(sold[n]).decr(stock[n]).execute()
            except redis.RedisError as error:
                if OUT in str(error):
                    refusals.append(n)

        def is_sold_out():
            found = [int(one) for one in sure(lambda: db.mget(stock + sold))]
            assert min(found) >= 0
            assert [found[n] + found[GOODS + n] for n in range(GOODS)] == [PIECES] * GOODS
            return not any(found[:GOODS])

        with Repeating(*[buy] * 4) as buyers:
            for shard in range(4):
                buyers.progress(8)
                cluster.kill(cluster.leading(shard))
                buyers.progress(8)
                is_sold_out()
                cluster.revive()
            until(lambda: is_sold_out() and refusals, "the last piece")
        assert is_sold_out()

        def listed():
            dispatch(["contract", "ls", "--url", f"redis://{addresses[0]}/3", "--json"])
            return capsys.readouterr().out

        assert [one["name"] for one in json.loads(until(listed))["data"]] == ["stock"]
        db.close()
