"""A node's messages in an encoding that begins with a byte-order mark."""

import pytest

from quoit.runtime.output import write_now
from tests.known_limits import beyond


@pytest.mark.parametrize("encoding", ["utf-16-le", beyond("each message gets a mark", "utf-16")])
def test_no_byte_order_mark_stands_between_two_messages(tmp_path, encoding):
    with open(tmp_path / "log", "w", encoding=encoding) as stream:
        write_now(stream, "one\n")
        write_now(stream, "two\n")
    assert (tmp_path / "log").read_text(encoding) == "one\ntwo\n"
