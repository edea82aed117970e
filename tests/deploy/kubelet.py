"""Stands in for the kubelet, the scheduler and the name server of Kubernetes.

A pod is a process with a network namespace and a new address, a read-only root, and the user, volumes,
environment and probes of its specification. Every image means the code of this repository. Names are lines in
/etc/hosts. Run it in a mount namespace of its own, because it unmounts nothing.
"""

import base64
import os
import re
import subprocess
import sys
import threading
import time
from functools import reduce
from http.client import HTTPException
from pathlib import Path

from tests.deploy.control import BRIDGE, NETWORK, ControlPlane, Object, fetch, run

SOURCE = Path(__file__).resolve().parents[2] / "src"
_HOSTS_BYTES = 2048
_STEP_S = 0.25
_RESTART_S = 2.0


class Pod:
    """ends_s   when the process is killed, once it has got SIGTERM; 0 before
    exits    the exit codes of its processes that nobody had told to stop
    _due_s   when to probe the process, or to start it again
    _told    what the API server has last heard
    """

    def __init__(self, control: ControlPlane, found: Object, number: int) -> None:
        self.control, self.found = control, found
        self.name, self.spec = found["metadata"]["name"], found["spec"]
        self.container = self.spec["containers"][0]
        self.address, self.namespace = f"{NETWORK}.{number}", f"pod{number}"
        self.host = f"{self.name}.{self.spec['subdomain']}.{found['metadata']['namespace']}.svc"
        self.root = control.work / "roots" / self.namespace
        self.process: subprocess.Popen[bytes] | None = None
        self.ready = self._started = False
        self.exits: list[int] = []
        self.ends_s = self._due_s = 0.0
        self._failures = 0
        self._told: object = None
        self._make_network()
        self._make_root()

    def _make_network(self) -> None:
        name = self.namespace
        script = f"""
            ip netns add {name}
            ip link add {name} master {BRIDGE} up type veth peer name eth0 netns {name}
            ip -n {name} addr add {self.address}/24 dev eth0
            ip -n {name} link set eth0 up
            ip -n {name} link set lo up"""
        run("sh", "-ec", script)

    def _make_root(self) -> None:
        self.root.mkdir(parents=True)
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", self.root)
        system = ("/usr", "/lib", "/lib64", "/bin", "/etc", "/dev", "/proc")
        for place in (*system, sys.base_prefix, sys.prefix, str(SOURCE)):
            if os.path.exists(place):
                self._mount(Path(place), place, "ro")
        for mount in self.container["volumeMounts"]:
            volume = next(one for one in self.spec["volumes"] if one["name"] == mount["name"])
            self._mount(
                self._volume(volume), mount["mountPath"], "ro" if mount.get("readOnly") else "rw"
            )
        run("mount", "-o", "remount,ro", self.root)

    def _mount(self, source: Path, inside: str, mode: str) -> None:
        target = self.root / inside.lstrip("/")
        target.mkdir(parents=True, exist_ok=True)
        run("mount", "--rbind", "-o", mode, source, target)

    def _volume(self, volume: Object) -> Path:
        if "secret" in volume:
            found = self.control.ask(f"/secrets/{volume['secret']['secretName']}")
        else:
            claim = volume["persistentVolumeClaim"]["claimName"]
            found = self.control.ask(f"/persistentvolumeclaims/{claim}")
        group = self.spec["securityContext"]["fsGroup"]
        place = self.control.work / "volumes" / found["metadata"]["uid"]
        if not place.exists():
            place.mkdir(parents=True)
            os.chown(place, 0, group)
            place.chmod(0o2770)
            for name, text in found.get("data", {}).items():
                (place / name).write_bytes(base64.b64decode(text))
                (place / name).chmod(volume["secret"]["defaultMode"])
        return place

    def _environment(self) -> dict[str, str]:
        found: dict[str, str] = {}
        for one in self.container["env"]:
            if "value" in one:
                value = re.sub(
                    r"\$\((\w+)\)", lambda name: found.get(name[1], name[0]), one["value"]
                )
            else:
                path = one["valueFrom"]["fieldRef"]["fieldPath"].split(".")
                value = str(reduce(dict.__getitem__, path, self.found))
            found[one["name"]] = value
        return {**found, "PYTHONPATH": str(SOURCE)}

    def command(self, *words: str) -> list[str]:
        """The command line that runs `quoit` with these words in the pod."""
        context = self.spec["securityContext"]
        return [
            "nsenter", f"--net=/run/netns/{self.namespace}",
            "chroot", f"--userspec={context['runAsUser']}:{context['runAsGroup']}",
            f"--groups={context['fsGroup']}", str(self.root),
            "env", "-i", *(f"{name}={value}" for name, value in self._environment().items()),
            sys.executable, "-m", "quoit", *words,
        ]  # fmt: skip

    def keep_running(self) -> None:
        """Start the process if there is none, probe it, and tell the API server what has changed."""
        now = time.monotonic()
        if self.process is not None and self.process.poll() is not None:
            self.exits.append(self.process.returncode)
            self.process, self._due_s = None, now + _RESTART_S
            self.ready = self._started = False
        if now >= self._due_s:
            if self.process is None:
                with open(self.control.work / f"{self.name}.log", "ab") as log:
                    words = self.command(*self.container["args"])
                    self.process = subprocess.Popen(words, stdout=log, stderr=log)
            self._probe()
        self._report()

    def _probe(self) -> None:
        self._started = self._started or self._answers(self.container["startupProbe"])
        probe = self.container["readinessProbe"]
        self._due_s = time.monotonic() + (probe["periodSeconds"] if self.ready else 0.5)
        if self._started and self._answers(probe):
            self.ready, self._failures = True, 0
        else:
            self._failures += 1
            self.ready = self.ready and self._failures < probe["failureThreshold"]

    def is_alive(self) -> bool:
        """Whether the liveness probe succeeds."""
        return self._answers(self.container["livenessProbe"])

    def _answers(self, probe: Object) -> bool:
        get = probe["httpGet"]
        port = next(one for one in self.container["ports"] if one["name"] == get["port"])
        url = f"{get['scheme'].lower()}://{self.address}:{port['containerPort']}{get['path']}"
        try:
            fetch(url, probe["timeoutSeconds"])
        except (OSError, HTTPException):
            return False
        return True

    def _report(self) -> None:
        if self._told == self.ready:
            return
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(self.ready), "lastTransitionTime": now}
        status = {"phase": "Running", "podIP": self.address, "conditions": [ready]}
        self.control.ask(f"/pods/{self.name}/status", "PATCH", {"status": status})
        self._told = self.ready

    def has_stopped(self, grace_s: float) -> bool:
        """Send SIGTERM at the first call, and SIGKILL after `grace_s`. Returns whether it has ended."""
        if self.process is None:
            return True
        if not self.ends_s:
            self.ends_s = time.monotonic() + grace_s
            self.process.terminate()
        elif time.monotonic() > self.ends_s:
            self.process.kill()
        return self.process.poll() is not None


class Kubelet:
    """Runs the pods of the API server in a thread.

    pods    name -> pod
    faults  what has gone wrong with pods, or with this thread
    """

    def __init__(self, control: ControlPlane) -> None:
        self.control = control
        self.pods: dict[str, Pod] = {}
        self.faults: list[str] = []
        self._number = 1
        self._hosts = control.work / "hosts"
        self._hosts.touch(0o644)
        self._publish_names()
        resolver = control.work / "resolv.conf"
        resolver.write_text(
            "nameserver 127.0.0.1\n"
        )  # Nobody listens, so other names fail at once.
        run("mount", "--bind", self._hosts, "/etc/hosts")
        run("mount", "--bind", resolver, "/etc/resolv.conf")
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self) -> None:
        try:
            while True:
                for found in self.control.ask("/pods")["items"]:
                    self._follow(found)
                time.sleep(_STEP_S)
        except Exception as error:
            self.faults.append(f"the kubelet has failed: {error!r}")
            raise

    def _follow(self, found: Object) -> None:
        about = found["metadata"]
        name = about["name"]
        pod = self.pods.get(name)
        if "deletionTimestamp" not in about:
            if pod is None:
                binding = {"metadata": {"name": name}, "target": {"kind": "Node", "name": "here"}}
                self.control.ask(f"/pods/{name}/binding", "POST", binding)
                self._number += 1
                pod = Pod(self.control, found, self._number)
                self.pods = {**self.pods, name: pod}
                self._publish_names()
            pod.keep_running()
        elif pod is not None and pod.has_stopped(about["deletionGracePeriodSeconds"]):
            hurried = (
                about["deletionGracePeriodSeconds"] < pod.spec["terminationGracePeriodSeconds"]
            )
            if pod.ready and not hurried and pod.process is not None and pod.process.returncode:
                self.faults.append(f"{name} ended with {pod.process.returncode} after SIGTERM")
            self.pods = {key: one for key, one in self.pods.items() if one is not pod}
            self._publish_names()
            run("ip", "netns", "del", pod.namespace)
            self.control.ask(f"/pods/{name}", "DELETE", {"gracePeriodSeconds": 0})

    def _publish_names(self) -> None:
        lines = [
            "127.0.0.1 localhost",
            *(f"{one.address} {one.host}" for one in self.pods.values()),
        ]
        # The file keeps its size, so that nobody reads it while it is empty.
        with open(self._hosts, "r+") as file:
            file.write("\n".join(lines).ljust(_HOSTS_BYTES, "\n"))
