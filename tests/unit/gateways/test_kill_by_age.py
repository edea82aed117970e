"""The filters MAXAGE and TYPE of CLIENT KILL."""

from tests.unit.gateways.harness import Place


def test_only_clients_of_that_age_are_disconnected() -> None:
    place = Place()
    old = place.client()
    place.host.commands.wall_ms += 5_000
    young, admin = place.client(), place.client()
    assert admin.run("CLIENT", "KILL", "MAXAGE", "0").startswith(b"-ERR maxage should")
    assert admin.run("CLIENT", "KILL", "MAXAGE", "x").startswith(b"-ERR maxage is not")
    assert admin.run("CLIENT", "KILL", "MAXAGE", "6") == b":0\r\n"
    assert admin.run("CLIENT", "KILL", "MAXAGE", "5") == b":1\r\n"
    assert old.transport.closed
    assert not young.transport.closed


def test_a_misspelled_type_is_not_taken_for_one_without_clients() -> None:
    admin = Place().client()
    for kind in ("normal", "pubsub", "master", "primary", "replica", "slave"):
        assert admin.run("CLIENT", "KILL", "TYPE", kind) == b":0\r\n"
    assert admin.run("CLIENT", "KILL", "TYPE", "pub") == b"-ERR Unknown client type 'pub'\r\n"
