"""What an operator does with the manifest, as docs/how-to/kubernetes.md describes it."""

import json
import secrets
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from urllib.request import Request

from tests.deploy.control import ControlPlane, Failed, Object, fetch, run, until
from tests.deploy.kubelet import Kubelet
from tests.deploy.writers import Writer

MANIFEST = Path(__file__).resolve().parents[2] / "deploy" / "kubernetes.yaml"
PAUSE_S_MAX = 0.5


class Scenario:
    """Each step begins with the cluster that the one before has left."""

    def __init__(self, work: Path) -> None:
        self.control = ControlPlane(work)
        self.kubectl = self.control.kubectl
        self.kubelet = Kubelet(self.control)
        self.password = secrets.token_hex(16)
        self.ca = work / "ca.pem"
        self.writers: list[Writer] = []

    def play(self) -> bool:
        """Run all steps and print their pauses. Returns whether those were short enough. Raises Failed."""
        steps: list[tuple[str, Callable[[], None], bool]] = [
            ("create", self.create, False),
            ("change nothing, for comparison", partial(time.sleep, 5), False),
            ("upgrade, at new addresses", self.upgrade, True),
            ("scale up to 4", self.scale_up, True),
            ("scale down to 3", self.scale_down, True),
            ("lose a volume", self.lose_volume, True),
            ("delete all pods at once", self.delete_all, False),
        ]
        slow = []
        print(f"{'step':<32}  {'took':>6}  {'writes':>6}  longest pause", flush=True)
        for name, step, is_limited in steps:
            began, before = time.monotonic(), sum(one.total for one in self.writers)
            step()
            pause_s = max(one.take_pause() for one in self.writers)
            writes = sum(one.total for one in self.writers) - before
            note = "" if is_limited else " (no limit)"
            took_s = time.monotonic() - began
            print(f"{name:<32}  {took_s:4.0f} s  {writes:6}  {pause_s:.2f} s{note}", flush=True)
            if is_limited and pause_s > PAUSE_S_MAX:
                slow.append(name)
        print("Every acknowledged write was counted exactly once.")
        if slow:
            print(f"FAILED: a pause was longer than {PAUSE_S_MAX} s in: {', '.join(slow)}")
        return not slow

    def create(self) -> None:
        self.kubectl(
            "create", "secret", "generic", "quoit", f"--from-literal=secret={secrets.token_hex(32)}",
            f"--from-literal=password={self.password}",
        )  # fmt: skip
        self.kubectl("apply", "--validate=strict", "-f", MANIFEST)
        self._settle(3)
        self.ca.write_text(self._quoit("cert", "ca"))
        pods = [pod for _, pod in sorted(self.kubelet.pods.items())]
        try:
            fetch(f"http://{pods[0].address}:7400/livez", 30)
        except OSError:
            pass
        else:
            raise Failed("the cluster accepts connections without TLS")
        for first in range(3):
            hosts = ",".join(pod.host for pod in pods[first:] + pods[:first])
            url = f"rediss://:{self.password}@{hosts}/0?ssl_ca_certs={self.ca}&wait=150"
            self.writers.append(Writer(f"writer{first}", url))
        self._expect_numbers({"quoit-0": 1, "quoit-1": 2, "quoit-2": 3})

    def upgrade(self) -> None:
        old = self._addresses()
        self.kubectl("set", "image", "statefulset/quoit", "quoit=quoit:next")
        self._settle(3, gone=old)

    def scale_up(self) -> None:
        self.kubectl("scale", "statefulset/quoit", "--replicas=4")
        self._settle(4)
        self._until(lambda: self._nodes()["quoit-3"]["replicas"], "data on the new node")
        self._quoit("job", "wait")
        self._expect_numbers({"quoit-0": 1, "quoit-1": 2, "quoit-2": 3, "quoit-3": 4})

    def scale_down(self) -> None:
        self._quoit("node", "decommission", "quoit-3")
        self.kubectl("scale", "statefulset/quoit", "--replicas=3")
        self.kubectl("delete", "pvc", "data-quoit-3")
        self._settle(3)
        self._expect_numbers({"quoit-0": 1, "quoit-1": 2, "quoit-2": 3})

    def lose_volume(self) -> None:
        old = {self.kubelet.pods["quoit-1"].address}
        self.kubectl("delete", "pvc/data-quoit-1", "pod/quoit-1", "--wait=false")
        self._settle(3, gone=old)
        self._until(self._has_all_copies, "the data on the new volume")
        self._expect_numbers({"quoit-0": 1, "quoit-1": 5, "quoit-2": 3})
        self._until(self._is_healthy, "quoit status --check")

    def delete_all(self) -> None:
        old = self._addresses()
        # A node that notices the end of another one first would wait for its whole `stop_wait_s`.
        self.kubectl("delete", "pods", "--all", "--wait=false", "--grace-period=10")
        self._settle(3, gone=old)
        self._until(self._is_healthy, "quoit status --check")

    def _addresses(self) -> set[str]:
        return {pod.address for pod in self.kubelet.pods.values()}

    def _quoit(self, *words: str) -> str:
        """Do what `kubectl exec quoit-0 -- quoit WORDS` does."""
        return run("timeout", "180", *self.kubelet.pods["quoit-0"].command(*words))

    def _nodes(self) -> dict[str, Object]:
        url = f"https://{self.kubelet.pods['quoit-0'].address}:7400/v1/nodes"
        request = Request(url, headers={"Authorization": f"Bearer {self.password}"})
        return {one["record"]["name"]: one for one in json.loads(fetch(request, 30))}

    def _has_all_copies(self) -> bool:
        return len({one["replicas"] for one in self._nodes().values()}) == 1

    def _expect_numbers(self, wanted: dict[str, int]) -> None:
        def numbers() -> dict[str, int]:
            return {name: one["record"]["id"] for name, one in self._nodes().items()}

        self._until(lambda: numbers() == wanted, f"the nodes {wanted}")

    def _is_healthy(self) -> bool:
        try:
            self._quoit("status", "--check")
        except Failed:
            return False
        return True

    def _settle(self, count: int, gone: frozenset[str] | set[str] = frozenset()) -> None:
        """Wait until so many pods are ready, none of them at an address that should be gone."""

        def is_settled() -> bool:
            pods = self.kubelet.pods.values()
            if crashed := [pod.name for pod in pods if any(pod.exits)]:
                raise Failed(f"{crashed[0]} has crashed")
            good = [pod for pod in pods if pod.ready and pod.address not in gone]
            return len(good) == len(pods) == count and all(pod.is_alive() for pod in good)

        self._until(is_settled, f"{count} ready pods")

    def _until(self, condition: Callable[[], object], what: str) -> None:
        def checked() -> object:
            for fault in (*self.kubelet.faults, *(one.fault for one in self.writers)):
                if fault:
                    raise Failed(fault)
            return condition()

        until(checked, what)
