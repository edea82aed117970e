"""Redis 6 has no FUNCTION, so a copy takes it for a source without libraries."""

import pytest
import redis

from quoit.copying.copier import _libraries_of
from quoit.copying.errors import Refused
from quoit.copying.store import Store


def _refusing(error: str, password: str) -> Store:
    store = Store("redis://127.0.0.1:1", "source", password=password)
    store.ask = lambda db, commands: [redis.ResponseError(error) for _ in commands]
    return store


@pytest.mark.parametrize("password", ["", "secret", "a", "unknown"])
def test_it_has_no_libraries_even_if_its_password_occurs_in_the_error(password):
    assert _libraries_of(_refusing("unknown command 'FUNCTION'", password)) == {}


def test_another_error_ends_the_copy_and_does_not_show_the_password():
    with pytest.raises(Refused, match=r"\*\*\* is wrong"):
        _libraries_of(_refusing("secret is wrong", "secret"))
