"""Asking all nodes: what the user hears of those that give no result."""

import pytest

from quoit.cli.admin_client import AdminError
from quoit.cli.every_node import Place, ask_each


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (AdminError(403, {"message": "no right"}), "refused at a:1: no right"),
        (PermissionError("wrong password"), "refused at a:1: wrong password"),
        (TimeoutError("timed out"), "no answer at a:1: timed out"),
    ],
)
def test_a_refusal_is_told_apart_from_silence(error, reason):
    def question(node):
        raise error

    assert ask_each([Place(1, "n1", "a:1")], question) == ({}, {"n1": reason})
