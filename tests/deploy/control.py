"""A real control plane of Kubernetes: etcd, the API server, and the controllers that a StatefulSet needs.

Run it in network and process namespaces of its own. Its programs end with those.
"""

import json
import secrets
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")
BRIDGE = "br0"
NETWORK = "10.99.0"
PATIENCE_S = 180.0
_SERVER = "https://127.0.0.1:6443"

Object = dict[str, Any]


class Failed(Exception):
    """The test has found a fault."""


def run(*words: object) -> str:
    """Run a program and return its output. Raises Failed if it fails."""
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"{' '.join(map(str, words))[-300:]}: {done.stdout}{done.stderr}")
    return done.stdout


def until(condition: Callable[[], object], what: str) -> None:
    """Wait until `condition` returns something true."""
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        if time.monotonic() > deadline:
            raise Failed(f"waited in vain for {what}")
        time.sleep(0.25)


def unverified() -> ssl.SSLContext:
    """A context that accepts any certificate, as the probes of a kubelet do."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def fetch(request: urllib.request.Request | str, timeout_s: float) -> bytes:
    """The body of the response. Raises OSError. It ignores the proxies of the environment."""
    handlers = (urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=unverified()))
    with urllib.request.build_opener(*handlers).open(request, timeout=timeout_s) as response:
        return bytes(response.read())


class ControlPlane:
    """Starts the programs, which keep their files and logs in `work`."""

    def __init__(self, work: Path) -> None:
        self.work = work
        self.token = secrets.token_hex(16)
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", BRIDGE, "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "addr", "add", f"{NETWORK}.1/24", "dev", BRIDGE)
        run("ip", "link", "set", BRIDGE, "up")
        self._write_credentials()
        self._start("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        self._start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1",
            "--cert-dir=certificates", "--token-auth-file=tokens.csv", "--authorization-mode=AlwaysAllow",
            "--service-cluster-ip-range=10.98.0.0/24", f"--advertise-address={NETWORK}.1",
            f"--service-account-issuer={_SERVER}", "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--disable-admission-plugins=ServiceAccount",
        )  # fmt: skip
        until(self._is_ready, "the API server")
        self._start(
            "kube-controller-manager", "--kubeconfig=kubeconfig", "--leader-elect=false",
            "--secure-port=0", "--controllers=statefulset,disruption,pvc-protection",
        )  # fmt: skip

    def _write_credentials(self) -> None:
        key = ec.generate_private_key(ec.SECP256R1()).private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.TraditionalOpenSSL,
            serialization.NoEncryption(),
        )
        (self.work / "accounts.key").write_bytes(key)
        (self.work / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        cluster = {"server": _SERVER, "insecure-skip-tls-verify": True}
        config = {
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }  # fmt: skip
        (self.work / "kubeconfig").write_text(json.dumps(config))

    def _start(self, program: str, *flags: str) -> None:
        with open(self.work / f"{program}.log", "wb") as log:
            subprocess.Popen([program, *flags], cwd=self.work, stdout=log, stderr=log)

    def _is_ready(self) -> bool:
        try:
            self._request("/readyz")
            self.ask("")
        except OSError:
            return False
        return True

    def kubectl(self, *words: object) -> str:
        """Run kubectl and return its output."""
        own = (f"--kubeconfig={self.work}/kubeconfig", f"--cache-dir={self.work}/cache")
        return run("kubectl", *own, *words)

    def ask(
        self, path: str, method: str = "GET", body: Object | None = None, api: str = "api/v1"
    ) -> Object:
        """Send a request for the path below the namespace `default`. Raises OSError."""
        return dict(json.loads(self._request(f"/{api}/namespaces/default{path}", method, body)))

    def _request(self, path: str, method: str = "GET", body: Object | None = None) -> bytes:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        return fetch(urllib.request.Request(_SERVER + path, data, headers, method=method), 30)
