"""Clients of Redis Sentinel share the channels of ordinary clients, and go where `+switch-master` says."""

import pytest

from quoit.cli.user import _FOR_PROGRAMS

PROGRAM = " ".join(_FOR_PROGRAMS)
SWITCH = ("PUBLISH", "+switch-master", "quoit old.invalid 7379 new.invalid 7379")
IN_SCRIPT = ("EVAL_RO", "return redis.call(unpack(ARGV))", "0")


@pytest.mark.parametrize("prefix", [(), IN_SCRIPT])
def test_only_an_operator_can_announce_another_master(cluster, prefix):
    cluster.add("reader", f"%R~* &* {PROGRAM} -@write")
    listener, reader = cluster.line(1), cluster.line(2, "reader")
    listener("SUBSCRIBE +switch-master")
    reply = reader(*prefix, *SWITCH)
    assert listener.take(1) is ...
    assert "permissions to access" in reply
    assert reader(*prefix, "PUBLISH", "news", "+switch-master") == 0
    cluster.add("reader", "+quoit|operate")
    assert reader(*prefix, *SWITCH) == 1


@pytest.mark.parametrize("prefix", [(), IN_SCRIPT])
@pytest.mark.parametrize("channel", ["+reboot", "+sentinel"])
def test_a_reader_cannot_announce_a_restarted_master_or_a_new_sentinel(cluster, channel, prefix):
    """The clients rueidis and valkey-go connect to the addresses in these messages, too."""
    cluster.add("reader", f"%R~* &* {PROGRAM} -@write")
    listener, reader = cluster.line(1), cluster.line(2, "reader")
    listener("SUBSCRIBE", channel)
    reply = reader(*prefix, "PUBLISH", channel, "master quoit new.invalid 7379")
    assert listener.take(1) is ...
    assert "permissions to access" in reply
    assert reader("SUBSCRIBE", channel)[0] == b"subscribe"


def test_a_program_needs_the_documented_rules_to_follow_the_master(cluster):
    cluster.add("shop", f"~shop:* &shop:* {PROGRAM}")
    shop = cluster.line(2, "shop")
    assert shop("SENTINEL SENTINELS quoit")[0][0] == b"name"
    assert shop("ROLE").startswith("NOPERM")
    assert shop("SUBSCRIBE +switch-master").startswith("NOPERM")
    cluster.add("shop", "+role &+switch-master")
    assert shop("ROLE")[0] == b"master"
    assert shop(*SWITCH).startswith("NOPERM")
    assert shop("SUBSCRIBE +switch-master") == [b"subscribe", b"+switch-master", 1]
