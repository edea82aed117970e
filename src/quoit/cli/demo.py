"""`quoit demo` shows quoit at its three sizes: a store in memory, a directory that processes share, and a
cluster. For the cluster it starts three real nodes, kills a leader while clients write, and then reads every
acknowledged write back.

The demo is also a test. Its exit code is 0 only if no acknowledged write is missing and writes continued
after the kill.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Annotated, Any

import redis
import typer

import quoit
from quoit.base.errors import BadRequest
from quoit.cli.cables import Cables
from quoit.cli.clients import connect
from quoit.cli.cluster import LocalCluster
from quoit.cli.growing import grow as grow_cluster
from quoit.cli.interpreter import python
from quoit.cli.shared import FAILED, OK, new_app, run_app
from quoit.cli.writers import Writers, longest_pause, missing
from quoit.runtime.process import ignore_hangup
from quoit.shard.receipts import LEVEL

__all__ = ["main"]

app = new_app()

NODES = 3
MOMENT_S = 0.5
PROCESSES = 4
COUNTS = 250
"""How far each process counts in the directory."""
_DELETE_TRIES = 100
CATCH_UP_S = 30.0
RECEIPTS_S = 8.0
"""How long to wait until the cluster recognizes repeated writes."""
COMMANDS = "kill N · restart N · pause N · resume N · status · console · bye"


@app.command()
def demo(
    directory: Annotated[Path | None, typer.Option("--dir", help="Keep its data here.")] = None,
    seconds: Annotated[
        float, typer.Option(min=0.5, max=600, help="How long to write before and after the kill.")
    ] = 2.0,
    grow: Annotated[
        bool, typer.Option("--grow", help="Show how a cluster grows: nodes join, and shards split.")
    ] = False,
    console: Annotated[
        bool, typer.Option("--console", help="End with the console, even without a terminal.")
    ] = False,
) -> int:
    """Watch a cluster lose a node without losing a write. Example: quoit demo --dir q

    The demo first shows a store in memory and one in a directory. Then it starts three nodes, writes to them,
    kills one, and reads every acknowledged write back.

    With --grow, one node becomes three, one shard becomes twelve, and a node dies, while clients write and
    move money between accounts.

    On a terminal the cluster keeps running for you to try, and the console opens in a browser. The exit code
    is 0 only if nothing was lost."""
    signal.signal(signal.SIGTERM, _leave)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # nohup ignores it.
        signal.signal(signal.SIGHUP, _leave)
    temporary = directory is None
    place = Path(tempfile.mkdtemp(prefix="quoit-demo-")) if directory is None else directory
    try:
        if grow:
            cluster = LocalCluster(place)
            with _stopping_new_nodes(cluster):
                return grow_cluster(cluster, seconds)
        _show_memory()
        data = tempfile.mkdtemp(prefix="quoit-demo-")
        try:
            _show_directory(data)
        finally:
            _delete(data)
        cluster = LocalCluster(place)
        stays = console or _has_a_person()
        with _Demo(cluster, temporary, stays) as last_part, _stopping_new_nodes(cluster):
            return last_part.story(seconds)
    except (BadRequest, redis.RedisError) as error:
        print(f"quoit: the demo failed: {error}", file=sys.stderr)
        return FAILED
    finally:
        if temporary:
            shutil.rmtree(place, ignore_errors=True)


def _leave(number: int, frame: object) -> None:
    """End the demo after a signal, so that it stops its nodes and deletes its files."""
    ignore_hangup()  # A closed terminal causes several.
    sys.exit(128 + number)


@contextmanager
def _stopping_new_nodes(cluster: LocalCluster) -> Iterator[None]:
    """Afterwards, stop the cluster's nodes, except those that were running before. If the demo ends early,
    it may have killed one of those, which is then started again."""
    before = [node["id"] for node in cluster.nodes if cluster.running(node)]
    try:
        yield
    except BaseException:
        cluster.reload()
        for node in cluster.nodes:
            if node["id"] in before and not cluster.running(node):
                cluster.launch(node)
        raise
    finally:
        cluster.reload()
        cluster.stop_all([node for node in cluster.nodes if node["id"] not in before])


def _has_a_person() -> bool:
    """Whether somebody can type. Some CI services provide a terminal, too."""
    is_ci = os.environ.get("CI", "").lower() not in ("", "0", "false")
    return sys.stdin.isatty() and sys.stdout.isatty() and not is_ci


def _delete(directory: str) -> None:
    """Delete a store. Its server stops when it notices that, and may write a file before."""
    for _ in range(_DELETE_TRIES):
        shutil.rmtree(directory, ignore_errors=True)
        if not os.path.exists(directory):
            return
        time.sleep(0.05)


def _show_memory() -> None:
    """Count in a store in memory for a moment."""
    db = quoit.connect("memory:")
    began = time.monotonic()
    while time.monotonic() < began + MOMENT_S:
        db.incr("visits")
    _say(
        f'quoit.connect("memory:")          for tests: counted to {int(db.get("visits") or 0):,} '
        f"in {MOMENT_S} s, in this process"
    )


_COUNT = """
import sys, quoit
db = quoit.connect("file:" + sys.argv[1])
for _ in range(int(sys.argv[2])): db.incr("visits")
"""


def _show_directory(directory: str) -> None:
    """Let several processes count in one directory at the same time."""
    words = [*python(), "-c", _COUNT, directory, str(COUNTS)]
    began = time.monotonic()
    with ExitStack() as running:
        processes = [running.enter_context(subprocess.Popen(words)) for _ in range(PROCESSES)]
    if any(process.returncode for process in processes):
        raise BadRequest("a process that counted in a directory failed")
    visits = int(quoit.connect(f"file:{directory}").get("visits") or 0)
    if visits != PROCESSES * COUNTS:
        raise BadRequest(
            f"{PROCESSES} processes counted to {visits} instead of {PROCESSES * COUNTS}"
        )
    _say(
        f'quoit.connect("file:./data")      for one machine: {PROCESSES} processes counted to {visits:,} '
        f"in {time.monotonic() - began:.1f} s, each step synced to disk"
    )
    _say(
        'quoit.connect("redis://h1,h2,h3") for several machines: a cluster that survives the loss of a node'
    )


class _Demo:
    """The part of the demo that uses a cluster.

    temporary  whether the cluster's directory is deleted at the end
    stays      whether the cluster keeps running after the story, with the console
    cables     carry what the nodes send to each other, if the console can cut them off
    ports      each node's port for Redis clients, in the order of the nodes
    """

    def __init__(self, cluster: LocalCluster, temporary: bool, stays: bool) -> None:
        self.cluster = cluster
        self.temporary = temporary
        self.stays = stays
        self.cables: Cables | None = None

    def __enter__(self) -> "_Demo":
        return self

    def __exit__(self, *_: object) -> None:
        if self.cables is not None:
            self.cables.close()

    def story(self, seconds: float) -> int:
        """Run this part and return the exit code of the demo."""
        began = time.monotonic()
        cluster = self.cluster
        if not cluster.nodes:
            cluster.create(NODES)
        if self.stays and self.temporary:
            # Nodes remember these ports, so a cluster that outlives the demo cannot have them.
            peers = {node["id"]: int(node["peer"].rpartition(":")[2]) for node in cluster.nodes}
            self.cables = Cables(peers)
            cluster.divert(self.cables.ports)
        cluster.start()
        count = len(cluster.members)
        _say(
            f"{count} nodes are up and every shard has a leader ({time.monotonic() - began:.1f} s)"
        )
        for node in cluster.members:
            _say(f"    {node['name']}  redis://{node['resp']}/0   pid {node['pid']}")
        self.ports = [int(node["resp"].rpartition(":")[2]) for node in cluster.members]
        self._sample()
        summary, code = self._kill_and_check(seconds)
        if self.stays:
            self._stay()
        _say(summary)
        return code

    def _sample(self) -> None:
        first, last = connect(self.ports[0]), connect(self.ports[-1])
        # The cluster may have keys of its own, so all of the demo's begin with `demo:`.
        first.set("demo:user", json.dumps({"name": "Ada", "likes": "engines"}))
        read = last.get("demo:user")
        text = read.decode() if isinstance(read, bytes) else "nothing"
        first.incr("demo:visits")
        visits = last.incr("demo:visits")
        names = self.cluster.members[0]["name"], self.cluster.members[-1]["name"]
        _say(f"SET demo:user at {names[0]}, GET demo:user at {names[1]}: {text}; visits: {visits}")

    def _kill_and_check(self, seconds: float) -> tuple[str, int]:
        cluster = self.cluster
        self._wait_for_receipts()
        writers = Writers(self.ports)
        writers.start()
        time.sleep(seconds)
        shard, victim = self._busiest(writers)
        before = len(writers.acknowledged)
        _say(f"{before:,} writes were acknowledged; now kill -9 {victim['name']}, "
             f"which leads shard {shard['id']}")  # fmt: skip
        killed = time.monotonic()
        cluster.kill(victim)
        time.sleep(seconds + 0.5)
        ended = time.monotonic()
        writers.stop()
        slots = (shard["slot_low"], shard["slot_high"])
        pause = longest_pause(writers.moments, slots, killed, ended)
        resumed = any(slots[0] <= slot <= slots[1] and at > killed + pause / 2
                      for at, slot in writers.moments)  # fmt: skip
        total = len(writers.acknowledged)
        _say(
            f"writes to that shard paused for {pause:.2f} s; {total - before:,} more were acknowledged "
            f"without {victim['name']}, and {writers.unanswered or 'none'} failed"
        )
        where = cluster.members.index(victim)
        lost = missing(writers.acknowledged, self.ports[:where] + self.ports[where + 1 :])
        _say(f"reading all {total:,} acknowledged writes from the other nodes: {lost} lost")
        caught_up = self._restart(victim)
        lost += missing(writers.acknowledged, [self.ports[where]])
        _say(f"{victim['name']} is back and caught up after {caught_up:.1f} s; "
             f"reading them all through it: {lost} lost")  # fmt: skip
        if not resumed:
            print("quoit: writes did not continue after the kill", file=sys.stderr)
        summary = (
            f"demo: {total:,} writes acknowledged, {lost} lost, writes paused {pause:.2f} s "
            f"when {victim['name']} was killed"
        )
        return summary, OK if not lost and total and resumed else FAILED

    def _wait_for_receipts(self) -> None:
        """A new cluster recognizes repeated writes a few seconds after its start. An old one that is being
        upgraded may not do so for a day."""
        until = time.monotonic() + RECEIPTS_S
        while time.monotonic() < until:
            statuses = self.cluster.statuses().values()
            if all(status and status["level"] >= LEVEL for status in statuses):
                return
            time.sleep(0.1)

    def _busiest(self, writers: Writers) -> tuple[dict[str, Any], dict[str, Any]]:
        """The shard that has received the most writes, and the node that leads it."""
        slots = [slot for _, slot in writers.moments]
        for node in self.cluster.members:
            status = self.cluster.status(node)
            led = [shard for shard in status["shards"] if shard["leader"]] if status else []
            if led:
                shard = max(
                    led,
                    key=lambda one: sum(one["slot_low"] <= s <= one["slot_high"] for s in slots),
                )
                return shard, self.cluster.node(str(shard["leader"]))
        raise BadRequest("no node knows a leader")

    def _restart(self, victim: dict[str, Any]) -> float:
        """Start the node, wait until it has applied as much as the others, and return how many seconds that
        took."""
        began = time.monotonic()
        self.cluster.launch(victim)
        self.cluster.wait_ready([victim["name"]])
        while time.monotonic() - began < CATCH_UP_S:
            statuses = {name: one for name, one in self.cluster.statuses().items() if one}
            own = statuses.get(victim["name"])
            if own and all(
                own["shards"][shard]["role"] == "none"
                or own["shards"][shard]["applied_index"]
                >= max(one["shards"][shard]["applied_index"] for one in statuses.values())
                for shard in range(len(own["shards"]))
            ):
                return time.monotonic() - began
            time.sleep(0.05)
        raise BadRequest(f"{victim['name']} has not caught up in {CATCH_UP_S:.0f} s")

    def _stay(self) -> None:
        """Serve the console until the prompt is left, or without a terminal until a signal comes."""
        from quoit.cli.demo_console import DemoConsole, open_browser

        with closing(DemoConsole(self.cluster, self.cables)) as console:

            def show() -> None:
                link = console.link()
                _say(f"The console, with buttons that break nodes (the link works once): {link}")
                if sys.stdout.isatty():
                    open_browser(link)

            with suppress(KeyboardInterrupt):
                show()
                if sys.stdin.isatty():
                    self._prompt(show)
                else:
                    threading.Event().wait()

    def _prompt(self, show_console: Callable[[], None]) -> None:
        from quoit.cli import local

        if self.temporary:
            print("This cluster is temporary. It is deleted when you leave this prompt.")
        port = self.ports[0]
        print(f"Try: redis-cli -p {port} get demo:user\n{COMMANDS}")
        while True:
            try:
                words = input("demo> ").split()
            except (EOFError, KeyboardInterrupt):
                print()
                return
            if words[:1] in (["bye"], ["quit"], ["exit"]):
                return
            if words and words[0] in ("kill", "restart", "pause", "resume", "status"):
                local.main([*words, "--dir", str(self.cluster.directory)])
            elif words == ["console"]:
                show_console()
            elif words:
                print(COMMANDS)


def _say(text: str) -> None:
    print(text, flush=True)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "demo")
