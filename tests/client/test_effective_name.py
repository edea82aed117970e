"""A change of users is recognized in every type of word that redis-py sends."""

import enum
from typing import Any

import pytest

from quoit.client.kinds import effective_name

Setting = enum.Enum("Setting", {"PASSWORD": "requirepass"}, type=str)


@pytest.mark.parametrize(
    "setting", [Setting.PASSWORD, bytearray(b"requirepass"), memoryview(b"requirepass")]
)
def test_a_new_password_is_never_taken_for_a_read(setting: Any) -> None:
    assert effective_name(("CONFIG SET", setting, "new")) == "ACL"
