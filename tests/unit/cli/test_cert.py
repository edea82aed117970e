"""`quoit cert`, without a node."""

from pathlib import Path
from typing import Any

import pytest

from quoit.cli import cert
from quoit.cli.config import typed
from quoit.cli.main import dispatch
from quoit.cli.shared import CONFLICT
from quoit.runtime.authority import Authority


@pytest.mark.parametrize("verb", ["ca", "client shop"])
@pytest.mark.parametrize(
    ("words", "asked"),
    [
        ("--admin front:1 {}", "front:1"),
        ("{} --admin back:1", "back:1"),
        ("--admin front:1 {} --admin back:1", "back:1"),
        ("{}", "variable:1"),
    ],
)
def test_the_flag_counts_before_the_variable_wherever_it_stands(
    verb: str, words: str, asked: str, monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    def answer(admin: str, *_: Any, **__: Any) -> dict[str, str]:
        return {"pem": admin}

    monkeypatch.setenv("QUOIT_ADMIN", "variable:1")
    monkeypatch.setattr(cert, "ask_cluster", answer)
    assert dispatch(["cert", *words.format(verb).split()]) == 0
    assert capsys.readouterr().out == asked


@pytest.mark.parametrize("source", ["file", "variable", "whole", "other"])
@pytest.mark.parametrize(
    "end", ["\n", "\r\nshort\r\n", "\rshort\r", "\r\r\nshort", "\N{NO-BREAK SPACE}\n"]
)
def test_the_file_that_gives_nodes_their_secret_signs_certificates(
    source: str, end: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "secret"
    file.write_bytes(("s" * 32 + end).encode())
    secret = {
        "file": typed({"secret_file": str(file)}).secret.encode(),
        "variable": file.read_bytes().strip(),
        "whole": file.read_bytes(),
        "other": b"o" * 32,
    }[source]
    tls = {"enabled": True, "authorities": [Authority(secret, "c").fingerprint]}
    monkeypatch.setattr(cert, "ask_cluster", lambda *_, **__: {"cluster_id": "c", "tls": tls})
    code = dispatch(["cert", "client", "shop", "--secret-file", str(file)])
    assert code == (CONFLICT if source == "other" else 0)


def test_an_empty_name_gets_no_certificate(tmp_path, monkeypatch, capsys):
    (tmp_path / "secret").write_text("s" * 32)
    tls = {"enabled": True, "authorities": [Authority(b"s" * 32, "c").fingerprint]}
    monkeypatch.setattr(cert, "ask_cluster", lambda *_, **__: {"cluster_id": "c", "tls": tls})
    assert dispatch(["cert", "client", "", "--secret-file", str(tmp_path / "secret")]) == 2
    shown, said = capsys.readouterr()
    assert not shown and "name is empty" in said
