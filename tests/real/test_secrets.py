"""Who gets what from a node that has secured itself, and where its secrets must not appear."""

import json
import socket
from pathlib import Path

import pytest
import redis

from quoit.cli.admin_client import AdminError, ask, download
from quoit.cli.credentials import known
from quoit.gateways.admin.keys import key_of
from tests.real.nodes import PATIENCE_S, client_at, patience, sure, until
from tests.real.test_command import Serving, quoit, quoit_process

__all__ = ["patience"]

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("patience"), pytest.mark.slow]

WORD = "xyzzyplugh"


@pytest.fixture(autouse=True)
def _forget_credentials(monkeypatch):
    for name in list(vars(known)):
        monkeypatch.setattr(known, name, "")


def test_the_secret_replaces_a_password_that_was_removed(tmp_path):
    with Serving(tmp_path, "--listen", "0.0.0.0") as node:
        admin = f"127.0.0.1:{node.admin}"
        here = {"QUOIT_ADMIN": admin, "QUOIT_URL": f"redis://127.0.0.1:{node.resp}"}
        until(lambda: quoit("user", "set", "default", "resetpass", ">new", **here).returncode == 0)
        assert "data at rest" in quoit("status", **here).stdout
        assert quoit("user", "add", "shop", **here).returncode == 0
        for words in (["status"], ["user", "ls"]):
            assert quoit(*words, QUOIT_PASSWORD="wrong", **here).returncode == 7
        token = quoit("node", "token", **here).stdout.split()[5]
        secret = (node.data / "secret").read_bytes().strip()
        known.__init__(ca=known.ca, token=token)
        assert ask(admin, "/v1/secrets", {}) == {"secret": secret.decode(), "password": ""}
        known.__init__(ca=known.ca, token="unknown", node_key=key_of(secret, "node"))
        assert ask(admin, "/v1/nodes/1")["record"]["name"] == "n1"
        for path, body in (("/v1/audit", None), ("/v1/tokens", {}), ("/v1/nodes/1/drain", {})):
            with pytest.raises(PermissionError):
                ask(admin, path, body)
        for purpose in ("node", "owner"):
            known.node_key = key_of(b"o" * 32, purpose)
            with pytest.raises(PermissionError):
                ask(admin, "/v1/status")


@pytest.mark.long
def test_a_node_says_that_its_password_is_ignored(tmp_path):
    with Serving(tmp_path, "--listen", "0.0.0.0") as node:
        change = ("user", "set", "default", "--data-dir", str(node.data))
        until(lambda: quoit(*change, ">second").returncode == 0)
    with Serving(tmp_path, "--listen", "0.0.0.0") as node:
        assert "password_ignored" not in node.output.read_text()
        until(lambda: quoit_process(*change, "resetpass", ">third").returncode == 0)
        node.process.terminate()
        node.process.wait()
    with Serving(tmp_path, "--listen", "0.0.0.0") as node:
        assert "password_ignored" in node.output.read_text()


@pytest.mark.long
def test_an_operator_cannot_get_more_rights(tmp_path, monkeypatch):
    with Serving(tmp_path, "--listen", "0.0.0.0") as node:
        admin = f"https://127.0.0.1:{node.admin}"
        here = {"QUOIT_ADMIN": admin, "QUOIT_URL": f"redis://127.0.0.1:{node.resp}"}
        until(lambda: ask(admin, "/v1/status")["level"] >= 8)
        for name, rules in (("program", []), ("operator", ["-@all", "+quoit|operate"])):
            assert quoit("user", "add", name, **here).returncode == 0
            assert quoit("user", "set", name, "--", ">word", *rules, **here).returncode == 0
        monkeypatch.setenv("QUOIT_PASSWORD", "word")
        for name in ("program", "operator"):
            monkeypatch.setenv("QUOIT_USER", name)
            for path, body in (
                ("/v1/tokens", {}), ("/v1/certificates", {"user": "default"}), ("/v1/secrets", {}),
                ("/v1/settings", {"plain": True}), ("/v1/nodes", {}), ("/v1/audit", None),
                ("/v1/nodes/../tokens", {}), ("/v1/nodes/%2e%2e/tokens", {}), ("/v1/%61udit", None),
            ):  # fmt: skip
                with pytest.raises(AdminError) as refused:
                    ask(admin, path, body)
                assert refused.value.status in (403, 404), path
        assert ask(admin, "/v1/nodes/1/set", {"weight": 2})["weight"] == 2


@pytest.mark.long
def test_no_secret_appears_where_others_can_look(tmp_path):
    files = {name: tmp_path / name for name in ("secret", "password")}
    for name, path in files.items():
        path.write_text(f"{name}-{WORD * 4}")
    given = [f"--{name}-file={path}" for name, path in files.items()]
    given += ["--listen", "0.0.0.0", "--admin-host", "0.0.0.0", "--log-level", "debug"]
    password, seen = files["password"].read_text(), []

    def fails(*words, **environment):
        done = quoit_process(*words, **environment)
        assert done.returncode, words
        seen.append(done.stdout + done.stderr)

    with Serving(tmp_path, *given) as node:
        admin = f"127.0.0.1:{node.admin}"
        db = client_at(node.resp, password=password)
        sure(lambda: db.execute_command("ACL", "SETUSER", "shop", "on", f">{WORD}", "+get"))
        for words in (
            ["AUTH", f"{WORD}!"], ["AUTH", "shop", f"{WORD}!"], ["HELLO", 3, "AUTH", "nobody", WORD],
            ["ACL", "SETUSER", "shop", f"<{WORD}!"], ["ACL", "SETUSER", "shop", f">{WORD}!", "+nothing"],
            ["AUTH", "a", "b", WORD], ["CONFIG", "SET", "requirepass", WORD, "timeout", 0],
        ):  # fmt: skip
            with pytest.raises(redis.RedisError) as refused:
                db.execute_command(*words)
            seen.append(str(refused.value))
        for command in ("INFO everything", "CONFIG GET *", "ACL LIST", "ACL LOG", "CLIENT LIST"):
            seen.append(repr(db.execute_command(*command.split())))
        for port in (node.resp, node.admin, node.peer):
            for data in (
                f"GET / HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {WORD}\0\r\n\r\n",
                f"GET / HTTP/1.1\r\nHost: a\r\nQuoit-Join-Token: {WORD * 1000}\r\n\r\n",
                f"\x16\x03\x01{WORD}",
            ):
                with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as raw:
                    raw.sendall(data.encode())
                    raw.shutdown(socket.SHUT_WR)
        files["secret"].write_text(f"another-{WORD * 4}")
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("QUOIT_PASSWORD", password)
            until(lambda: ask(admin, "/v1/status")["tls"]["problem"])
            seen += [download(admin, path).decode() for path in ("/metrics", "/v1/status")]
            seen += [quoit(name, "--admin", admin).stdout for name in ("status", "cert", "audit")]
        seen.append(Path(f"/proc/{node.process.pid}/cmdline").read_text())
        elsewhere = ("serve", "--data-dir", str(tmp_path / "other"))
        fails("status", "--admin", admin, QUOIT_PASSWORD=WORD)
        fails("status", "--admin", admin, QUOIT_PASSWORD=f"{WORD}\nsecond line")
        for url in (
            f"redis://:{WORD}@127.0.0.1:{node.resp}",
            f"redis://:{WORD}@127.0.0.1:port",
            f"redis://:{WORD}/x@127.0.0.1",
            f"redis://127.0.0.1:{node.peer}?password={WORD}",
        ):
            fails("kv", "get", "a", "--url", url)
        fails(*elsewhere, "--join", admin, QUOIT_JOIN_TOKEN=f"{WORD}.{'0' * 32}")
        fails(*elsewhere, "--join", admin, QUOIT_SECRET=WORD * 4, QUOIT_PASSWORD=password)
        fails(*elsewhere, "--tls-cert-file", str(files["secret"]), QUOIT_SECRET=WORD * 4)
        fails(*elsewhere, QUOIT_KEY=WORD)
        fails(*elsewhere, "--key-command", f"cat {files['secret']}; exit 1")
        for text in (f"password = {WORD}", f'secret = ["{WORD}"]'):
            (tmp_path / "quoit.toml").write_text(text)
            fails(*elsewhere, "--config", str(tmp_path / "quoit.toml"))
    seen.append(node.output.read_text())
    seen += [path.read_text("latin-1") for path in node.data.rglob("*") if path.is_file()]
    shown = [text[max(0, text.find(WORD) - 200) :][:300] for text in seen if WORD in text]
    assert not shown, json.dumps(shown, indent=1)
