"""Messages show an address without its password, whatever that contains and however wrong the address is."""

import random
import traceback
from collections.abc import Iterator

import pytest

import quoit
from quoit.base.addresses import without_password
from quoit.client import place

_MARK = "qz"
"""Stands between all other pieces of a password, so that any part that is shown contains it."""
_PIECES = (*":/?#@,;&=[]%'\" \n\u2100", "://", "%40", "1", ":1,", "password=", "[::1]")
_SCHEMES = ("redis://", "rediss://", "valkey://", " redis://", "redis:/", "redis:", "file://", "")
_HOSTS = ("a", "a:1", "a:1,b:2", "[::1]:1", "a:b", "")
_FORMS = (
    "{user}:{password}@{hosts}",
    "{user}:{password}@{hosts}/0?client_name=c@d",
    "{user}:{password}@{hosts}?password={password}",
    "{hosts}/0?password={password}",
    "{hosts}?client_name=c@d&ssl_password={password}&db=1",
    "{hosts},Password={password}",
    "{hosts};password={password}",
    "{user}:{without_at}",
    "{user}:{without_at}%40{hosts}",
)


def _addresses(seed: int) -> Iterator[str]:
    rng = random.Random(seed)
    for _ in range(1000):
        password = _MARK.join(["", *rng.choices(_PIECES, k=rng.randrange(4)), ""])
        yield rng.choice(_SCHEMES) + rng.choice(_FORMS).format(
            user=rng.choice(("", "u")),
            hosts=rng.choice(_HOSTS),
            password=password,
            without_at=password.replace("@", ""),
        )


@pytest.mark.parametrize("seed", range(3))
def test_no_part_of_a_password_is_shown(seed: int) -> None:
    for address in _addresses(seed):
        assert _MARK not in without_password(address), address


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_no_refusal_quotes_a_part_of_a_password(seed: int) -> None:
    for address in _addresses(seed):
        try:
            place.parse(address)
        except ValueError as error:
            assert _MARK not in "".join(traceback.format_exception(error, limit=0)), address


@pytest.mark.parametrize(
    "address",
    [
        *("a:7400", "https://a:7400/", "redis://a:1, [::1]:65535,[fe80::1%eth0]/0", "Memory:"),
        *("file:./data", "file:///srv/12:30h", "memory:name", "redis:/a", '"redis://a:1"'),
        *("redis://a:1,redis://b:2", "redis://a:1 , b:2\n"),
    ],
)
def test_an_address_without_a_password_is_shown_as_it_is(address: str) -> None:
    assert without_password(address) == address


@pytest.mark.parametrize(
    ("address", "shown"),
    [
        ("redis://u:secret@a:1/0?password=secret", "redis://a:1/0"),
        ("redis://:1234", "redis://:..."),
        ("redis://u:65536", "redis://u:..."),
        ("file://u:secret@/srv/data", "file://...@/srv/data"),
    ],
)
def test_the_rest_of_an_address_is_shown(address: str, shown: str) -> None:
    assert without_password(address) == shown


@pytest.mark.parametrize("rest", ["a:1 -a qz", "a:1\nqz", "u:1'qz", 'u:1"qz%40a'])
def test_text_that_follows_a_port_is_hidden(rest: str) -> None:
    assert _MARK not in without_password(f"redis://{rest}")
    with pytest.raises(ValueError, match="invalid host or port") as caught:
        place.parse(f"redis://{rest}")
    assert _MARK not in str(caught.value)


@pytest.mark.parametrize("rest", ["u:x@b/shop@test", "u:1,password=x@b", "a:1,password=x,b"])
def test_a_host_that_could_be_a_part_of_a_password_is_still_used(rest: str) -> None:
    """These addresses work, and nothing tells them from ones whose password is not escaped."""
    assert ("b", place.PORT) in place.parse(f"redis://{rest}").hosts


@pytest.mark.parametrize("connect", [quoit.connect, quoit.connect_async])
def test_the_repr_of_a_client_has_no_password(connect) -> None:
    client = connect("rediss://ada:sesame@127.0.0.1:1?ssl_password=sesame")
    assert "127.0.0.1" in repr(client) and "sesame" not in repr(client)
