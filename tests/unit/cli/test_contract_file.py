"""How `quoit contract test` reads its library."""

import os

from quoit.cli import server
from quoit.cli.main import dispatch
from tests.contracts.shop import STOCK


def test_a_library_may_come_from_a_pipe(quoit_memory, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(server, "connect_carefully", lambda url: quoit_memory.client())
    quoit_memory.client().set("stock:tea", -3)
    reading, writing = os.pipe()
    with open(reading):
        with open(writing, "w") as pipe:
            pipe.write(STOCK)
        assert dispatch(["contract", "test", f"/dev/fd/{reading}", f"file:{tmp_path}"]) == 1
    assert "stock:tea: REFUSED" in capsys.readouterr().out
