"""Real nodes with TLS: they secure themselves, join with a token, and change over under load."""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
import redis

import quoit as library
from quoit.cli.admin_client import AdminError, ask, fetch_status
from quoit.cli.credentials import known
from quoit.cli.ports import choose
from tests.loopback import on_loopback
from tests.real.test_command import Serving, quoit
from tests.upgrade.releases import unpack

pytestmark = [pytest.mark.real, pytest.mark.slow]

PATIENCE_S = 120.0


@pytest.fixture(autouse=True)
def _forget_credentials(monkeypatch):
    for name in list(vars(known)):
        monkeypatch.setattr(known, name, "")


def until(condition):
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_a_node_secures_itself_and_another_joins_with_a_token(tmp_path):
    for name in "ab":
        (tmp_path / name).mkdir()
    with Serving(tmp_path / "a", "--listen", "0.0.0.0") as first:
        admin = {"QUOIT_ADMIN": f"127.0.0.1:{first.admin}"}
        url = f"redis://127.0.0.1:{first.resp}"
        assert quoit("kv", "put", "a", "1", QUOIT_URL=url, **admin).returncode == 0
        with pytest.raises(redis.RedisError, match="needs TLS"):
            redis.Redis(port=first.resp, socket_timeout=PATIENCE_S).ping()
        ca = str(first.data / "ca.pem")
        assert quoit("cert", "ca", **admin).stdout == Path(ca).read_text()
        assert "PRIVATE KEY" in quoit("cert", "client", "shop", **admin).stdout
        assert "renews it by itself" in quoit("cert", **admin).stdout
        until(lambda: fetch_status(admin["QUOIT_ADMIN"], PATIENCE_S)["level"] >= 8)
        command = quoit("node", "token", **admin).stdout.split()
        known.__init__()
        for words in (["status"], ["cert", "client", "shop"], ["node", "token"]):
            assert "password" in quoit(*words, QUOIT_CA=ca, **admin).stderr
        join, token = command[2:4], command[5]
        word, fingerprint = token.split(".")
        for wrong, why in (
            (f"{word}.{'0' * 32}", "nothing was sent"),
            (f"{word}x.{fingerprint}", "unknown"),
        ):
            done = quoit("serve", *join, "--token", wrong, "--data-dir", str(tmp_path / "c"))
            assert done.returncode == 2 and why in done.stderr
        assert not (tmp_path / "c").exists()
        # The token is no password.
        known.token, known.node_key = token, ""
        with pytest.raises(PermissionError):
            ask(admin["QUOIT_ADMIN"], "/v1/tokens", {}, PATIENCE_S)
        with Serving(tmp_path / "b", *join, "--token", token) as second:
            password = (first.data / "password").read_text().strip()
            with redis.Redis(
                port=second.resp, ssl=True, ssl_ca_certs=ca, password=password, socket_timeout=60
            ) as db:
                assert db.get("a") == b"1"
            # The token is in the node's command line, so it must be of no more use.
            with pytest.raises(AdminError, match="has used"):
                ask(admin["QUOIT_ADMIN"], "/v1/secrets", {}, PATIENCE_S)
            logs = first.output.read_text() + second.output.read_text()
            for secret in (password, word, (first.data / "secret").read_text().strip()):
                assert secret not in logs


@pytest.mark.long
def test_an_admin_port_without_a_login_hands_out_nothing_that_replaces_one(tmp_path):
    given = ("--listen", "0.0.0.0", "--password", "word")
    with Serving(tmp_path, *given, QUOIT_SECRET="s" * 32) as node:
        assert "password_on_command_line" in node.output.read_text()
        assert redis.Redis(port=node.resp, password="word").ping()
        admin = f"https://127.0.0.1:{node.admin}"
        assert quoit("cert", "client", "default", "--admin", admin).returncode == 7
        (tmp_path / "secret").write_text("s" * 32)
        signed = quoit(
            "cert", "client", "x", "--admin", admin, "--secret-file", f"{tmp_path}/secret"
        )
        assert "CERTIFICATE" in signed.stdout
        token = quoit("node", "token", "--admin", admin).stdout.strip()
        for known.token in (token, f"{token}.{'0' * 32}"):
            with pytest.raises(AdminError, match="unknown"):
                ask(admin, "/v1/secrets", {})


@pytest.mark.long
def test_a_plain_loopback_node_does_not_import_cryptography(tmp_path):
    with Serving(tmp_path, QUOIT_SECRET="s" * 32, PYTHONPROFILEIMPORTTIME="1") as node:
        assert quoit("status", "--admin", f"127.0.0.1:{node.admin}").returncode == 0
    assert "aiohttp" in node.output.read_text()
    assert "cryptography" not in node.output.read_text()


@contextlib.contextmanager
def processes():
    started = []
    try:
        yield started
    finally:
        for process in started:
            process.kill()
            process.wait()


@pytest.mark.long
def test_a_cluster_of_the_last_release_changes_to_tls_under_load(tmp_path, monkeypatch):
    """The nodes are told to listen on all addresses, so they use TLS. They reach each other on loopback."""
    ports = choose(3, 0)
    admins = [f"127.0.0.1:{admin}" for _, admin, _ in ports]
    peers = [
        f"{n}=127.0.0.1:{peer}/{resp}/{admin}" for n, (resp, admin, peer) in enumerate(ports, 1)
    ]
    hosts = ",".join(f"127.0.0.1:{resp}" for resp, _, _ in ports)
    environment = {
        **os.environ, "QUOIT_PEERS": ",".join(peers), "QUOIT_PASSWORD": "word",
        "QUOIT_SECRET": "s" * 64, "QUOIT_HOST": "0.0.0.0",
    }  # fmt: skip
    # The way back to the older release is open for a day otherwise.
    new = (
        "import msgspec; from quoit.cli import securing, main; given = securing.node_options\n"
        "def hasty(config):\n"
        "    made = given(config); made.node = msgspec.structs.replace(made.node, way_back_us=1)\n"
        "    return made\n"
        "securing.node_options = hasty; main.run()"
    )

    def start(number, *how, **more):
        words = ["serve", "--node-id", str(number), "--data-dir", str(tmp_path / f"n{number}")]
        with open(tmp_path / f"log{number}", "ab") as log:
            command = [sys.executable, *how, *words]
            return subprocess.Popen(
                command, env=on_loopback({**environment, **more}), stdout=log, stderr=log
            )

    def healthy():
        return all(quoit("status", "--check", "--admin", one).returncode == 0 for one in admins)

    url = [f"redis://:word@{hosts}"]
    acknowledged, unknown, stop = [0, 0], [0, 0], threading.Event()

    def count(place):
        while not stop.is_set():
            used = url[0]
            with library.connect(used) as db:
                while used == url[0] and not stop.is_set():
                    try:
                        db.incr(f"count{place}")
                        acknowledged[place] += 1
                    except redis.RedisError:
                        unknown[place] += 1

    def progress():
        before = list(acknowledged)
        until(lambda: all(now > then + 50 for now, then in zip(acknowledged, before, strict=True)))

    threads = [threading.Thread(target=count, args=(place,)) for place in (0, 1)]
    with processes() as nodes:
        old = str(unpack("f19666d") / "src")
        nodes += [start(number, "-m", "quoit", PYTHONPATH=old) for number in (1, 2, 3)]
        until(healthy)
        try:
            for thread in threads:
                thread.start()
            for place in range(3):
                progress()
                nodes[place].terminate()
                nodes[place].wait()
                nodes[place] = start(place + 1, "-c", new)
                until(healthy)
                if place == 0:
                    refused = quoit("settings", "plain", "off", "--admin", admins[0])
                    assert "these nodes have no TLS: n2, n3" in refused.stderr
            url[0] = f"rediss://:word@{hosts}?ssl_ca_certs={tmp_path}/n1/ca.pem"
            until(lambda: not any(fetch_status(one, 60)["tls"]["plain_clients"] for one in admins))
            until(lambda: quoit("settings", "plain", "off", "--admin", admins[0]).returncode == 0)
            until(lambda: not any(fetch_status(one, 60)["tls"]["plain"] for one in admins))
            progress()
            for place in range(3):
                nodes[place].kill()
                nodes[place].wait()
                progress()
                nodes[place] = start(place + 1, "-c", new)
                until(healthy)
        finally:
            stop.set()
            for thread in threads:
                thread.join()
        print(f"acknowledged {acknowledged}, failed or unknown {unknown}")
        with library.connect(url[0]) as db:
            for place in (0, 1):
                assert 0 <= int(db.get(f"count{place}")) - acknowledged[place] <= unknown[place]


CAPTURE = """
import socket, sys
tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
tap.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
with open(sys.argv[1], "wb", buffering=0) as file:
    while True:
        file.write(tap.recv(1 << 17))
"""


@pytest.fixture
def machines():
    """For each of three machines, 10.9.0.1 to 10.9.0.3, the words that run a command there. The switch
    between them comes first."""
    if os.geteuid() or not shutil.which("ip") or not shutil.which("nsenter"):
        pytest.skip("needs root, ip and nsenter")
    if subprocess.run(["unshare", "-n", "true"]).returncode:
        pytest.skip("needs network namespaces")
    with processes() as holders:
        for _ in range(4):
            command = ["unshare", "-n", "sh", "-c", "echo; exec sleep 3600"]
            holders.append(subprocess.Popen(command, stdout=subprocess.PIPE))
            with holders[-1].stdout as output:
                output.readline()
        inside = [["nsenter", "-n", "-t", str(holder.pid)] for holder in holders]

        def ip(place, *lines):
            text = "\n".join(lines)
            subprocess.run([*inside[place], "ip", "-batch", "-"], input=text, text=True, check=True)

        ip(0, "link add switch type bridge", "link set switch up")
        for n in (1, 2, 3):
            ip(0, f"link add port{n} type veth peer name eth0 netns {holders[n].pid}",
               f"link set port{n} master switch up")  # fmt: skip
            ip(n, "link set lo up", f"addr add 10.9.0.{n}/24 dev eth0", "link set eth0 up")
        yield inside


@pytest.mark.long
def test_three_commands_make_a_cluster_whose_packets_show_nothing(tmp_path, machines):
    def at(number, *words, **more):
        return subprocess.run(
            [*machines[number], sys.executable, "-m", "quoit", *words],
            capture_output=True, text=True, env={**os.environ, **more}, timeout=PATIENCE_S,
        )  # fmt: skip

    def serve(number, *words):
        (tmp_path / str(number)).mkdir(exist_ok=True)
        with open(tmp_path / f"log{number}", "ab") as log:
            command = [
                *machines[number],
                sys.executable,
                "-m",
                "quoit",
                *words,
                "--data-dir",
                "data",
            ]
            return subprocess.Popen(command, cwd=tmp_path / str(number), stdout=log, stderr=log)

    def all_hold_data(number):
        return "3 of 3 nodes live; you can lose 1 more node" in at(number, "status").stdout

    packets, data = tmp_path / "packets", tmp_path / "1" / "data"
    with processes() as started:
        started.append(subprocess.Popen([*machines[0], sys.executable, "-c", CAPTURE, packets]))
        until(packets.exists)
        started.append(serve(1, "serve", "--host", "10.9.0.1"))
        until(lambda: at(1, "status", "--check").returncode == 0)
        for number in (2, 3):
            command = at(1, "node", "token").stdout
            words = shlex.split(command.replace("THIS-MACHINE", f"10.9.0.{number}"))
            started.append(serve(number, *words[1:]))
        until(lambda: all_hold_data(3))
        assert at(2, "kv", "put", "the-secret-key", "the-secret-value").returncode == 0
        started[-1].terminate()
        started[-1].wait()
        started[-1] = serve(3, "serve", "--host", "10.9.0.3")
        until(lambda: all_hold_data(3))
        elsewhere = {"QUOIT_URL": "redis://10.9.0.3:7379", "QUOIT_ADMIN": "10.9.0.3:7400",
                     "QUOIT_PASSWORD_FILE": str(data / "password")}  # fmt: skip
        for words in (["status"], ["kv", "get", "the-secret-key"]):
            assert "needs TLS" in at(1, *words, **elsewhere).stderr
            done = at(1, *words, "--ca", str(data / "ca.pem"), **elsewhere)
            assert done.returncode == 0, done.stderr
        assert done.stdout == "the-secret-value"
    seen = packets.read_bytes()
    assert b"this port needs TLS" in seen, "the capture sees what is plain"
    hidden = [(data / name).read_text().strip() for name in ("secret", "password")]
    for text in (*hidden, "the-secret", command.split()[5].partition(".")[0]):
        assert text.encode() not in seen
