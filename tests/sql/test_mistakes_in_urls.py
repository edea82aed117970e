"""Error pages show the variables of all frames. After a mistake in a URL of SQLAlchemy, they lack its
password."""

import socket
from collections.abc import Iterator
from traceback import walk_tb

import pytest
import sqlalchemy

from tests.known_limits import beyond

sqlalchemy.dialects.registry.register("quoit", "quoit.client.sql.sqlalchemy", "Dialect")

_TEXT = "create_engine has the text of the URL among its own variables"


@pytest.fixture
def host() -> Iterator[str]:
    """A port of this test, which accepts no connections."""
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{sock.getsockname()[1]}"


def _frames_with_password(error: BaseException | None) -> list[str]:
    found = []
    while error is not None:
        for frame, _ in walk_tb(error.__traceback__):
            if frame.f_globals is not globals() and "sesame" in repr(frame.f_locals):
                found.append(frame.f_code.co_qualname)
        error = error.__context__
    return found


@pytest.mark.parametrize(
    ("rest", "is_text"),
    [
        ("127.0.0.1:99999/shop", True),
        ("{host}/shop?max_age=1", True),
        ("{host}/shop?max_age=old", True),
        ("{host}/shop?cache_mb=0", True),
        ("{host}/shop?socket_timeout=long", True),
        ("/shop?store=redis://{host}&max_age=1", True),
        ("/shop?store=redis://127.0.0.1:99999", False),
        beyond(_TEXT, "/shop?store=redis://127.0.0.1:99999", True),
        beyond(_TEXT, "127.0.0.1:port/shop", True),
    ],
)
def test_no_frame_has_the_password_of_an_invalid_url(host: str, rest: str, is_text: bool) -> None:
    url = "quoit://ada:sesame@" + rest.format(host=host)
    with pytest.raises(ValueError) as caught:
        sqlalchemy.create_engine(url if is_text else sqlalchemy.make_url(url)).connect()
    assert _frames_with_password(caught.value) == []
