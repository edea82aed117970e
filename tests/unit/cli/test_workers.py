"""The supervisor of `quoit serve --workers`, without processes."""

import asyncio
import io
import json
import signal
import sys
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from quoit.cli import workers
from quoit.cli.config import ServeConfig
from quoit.cli.shared import FAILED, USAGE
from quoit.cli.worker_settings import Worker
from quoit.cluster.record import WAS_REMOVED
from quoit.cluster.state import LIVE, REMOVED, ClusterState, NodeRecord
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.runtime.output import Output
from quoit.runtime.record_file import write_record
from quoit.storage.peer_marks import PeerMarks, write_peer_marks


def test_the_supervisor_ends_although_a_worker_cannot_be_killed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The kernel ends no process that waits for a disk."""
    for name in ("STOP_S", "KILLED_S", "_POLL_S"):
        monkeypatch.setattr(workers, name, 0.01)
    killed = []

    async def run() -> int:
        config = ServeConfig(name="n1")
        supervisor = workers._Supervisor(
            [Worker(config=config, words=[])], config, Output(io.StringIO())
        )

        async def never_ends(process: Any, log_format: str) -> int:
            process.process = SimpleNamespace(stdin=None, kill=lambda: killed.append(process.name))
            supervisor.stop.set()
            await asyncio.Event().wait()
            return 0

        monkeypatch.setattr(workers._Process, "run", never_ends)
        return await asyncio.wait_for(supervisor.run(), 120)

    assert asyncio.run(run()) == FAILED
    assert killed == ["n1"]


@pytest.mark.parametrize("cause", ["memory", "settings"])
def test_the_other_workers_go_on_if_one_cannot_be_started_again(
    cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machine may have too little memory for a moment, which may also be why the worker crashed. Or
    a file with its settings may be wrong or missing for a while."""
    monkeypatch.setattr(workers, "BACKOFF_FIRST_S", 0.001)
    monkeypatch.setattr(workers, "_POLL_S", 0.001)
    began = []

    async def run() -> int:
        configs = [ServeConfig(name="n1"), ServeConfig(name="n2")]
        supervisor = workers._Supervisor(
            [Worker(config=one, words=[]) for one in configs], configs[0], Output(io.StringIO())
        )

        async def runs(process: Any, log_format: str) -> int:
            process.up.set()
            if process.name == "n1":
                began.append(process.name)
                if len(began) == 1:
                    return FAILED
                if len(began) == 2:
                    if cause == "settings":
                        return USAGE
                    raise BlockingIOError("Resource temporarily unavailable")
                supervisor.stop.set()
            await supervisor.stop.wait()
            return 0

        monkeypatch.setattr(workers._Process, "run", runs)
        return await asyncio.wait_for(supervisor.run(), 120)

    assert asyncio.run(run()) == 0
    assert len(began) == 3


def test_a_worker_that_is_just_starting_is_stopped_at_once(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """It does not look at its standard input yet. On a busy machine, it may take long until then."""
    create = asyncio.create_subprocess_exec

    async def run() -> int:
        config = ServeConfig(name="n1", ready_file=str(tmp_path / "ready"))
        supervisor = workers._Supervisor(
            [Worker(config=config, words=[])], config, Output(io.StringIO())
        )

        async def loads_for_long(*words: str, **options: Any) -> Any:
            supervisor.stop.set()
            return await create("sleep", "600", **options)

        monkeypatch.setattr(asyncio, "create_subprocess_exec", loads_for_long)
        return await supervisor.run()

    assert asyncio.run(run()) == 0  # The supervisor did not have to kill it.


_GETS_SIGQUIT_EARLY = """
import signal
signal.raise_signal(signal.SIGQUIT)
from quoit.runtime.process import show_stacks_on_sigquit
show_stacks_on_sigquit()
"""


@pytest.mark.slow
def test_a_worker_that_gets_sigquit_while_it_starts_shows_its_stacks_later(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    create = asyncio.create_subprocess_exec
    said = io.StringIO()
    output = Output(said)

    async def starts(*words: str, **options: Any) -> Any:
        return await create(sys.executable, "-c", _GETS_SIGQUIT_EARLY, **options)

    async def run() -> list[int]:
        worker = Worker(config=ServeConfig(ready_file=str(tmp_path / "ready")), words=[])
        return await asyncio.gather(*(workers._Process(worker, output).run("json") for _ in "12"))

    monkeypatch.setattr(asyncio, "create_subprocess_exec", starts)
    assert asyncio.run(run()) == [0, 0]
    output.finish(60)
    assert said.getvalue().count("Current thread") == 2
    assert signal.SIGQUIT not in signal.pthread_sigmask(signal.SIG_BLOCK, ())


def test_sigquit_reaches_the_other_workers_if_one_has_just_ended(tmp_path: Path) -> None:
    config = ServeConfig(data_dir=str(tmp_path))
    machine = [Worker(config=config, words=[])] * 2
    supervisor = workers._Supervisor(machine, config, Output(io.StringIO()))
    ended, running = supervisor.processes
    ended.process = Mock(send_signal=Mock(side_effect=ProcessLookupError))
    running.process = Mock()
    supervisor._pass_on(signal.SIGQUIT)
    running.process.send_signal.assert_called_once_with(signal.SIGQUIT)


def removed_worker(directory: Path, refused: str = f"node 2 {WAS_REMOVED}") -> Worker:
    """Worker n2, whose directory says why the cluster has refused it."""
    node = NodeConfig(node_id=2, cluster_id="c", nodes=(PeerAddress(2, "n2"),), founders=(1, 2))
    write_view(RealDisk(str(directory)), view_of(node, node.nodes))
    write_peer_marks(RealDisk(str(directory)), PeerMarks(refused=refused))
    return Worker(config=ServeConfig(name="n2", data_dir=str(directory)), words=[])


def note_state_of_n2(directory: Path, version: int, state: str) -> None:
    record = ClusterState(version=version, nodes=(NodeRecord(id=2, name="n2", state=state),))
    write_record(RealDisk(str(directory)), record)


@pytest.mark.parametrize(
    ("refused", "state"),
    [
        (f"node 2 {WAS_REMOVED}", LIVE),
        ("node 2's data directory was emptied or replaced", LIVE),
        ("", REMOVED),  # It is too damaged to start, so only n1 has heard of its removal.
    ],
)
def test_a_machine_becomes_ready_without_a_worker_that_was_removed_or_refused(
    refused: str, state: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    note_state_of_n2(tmp_path / "1", 5, state)
    monkeypatch.setattr(workers, "_POLL_S", 0.001)
    events = []

    async def run() -> int:
        config = ServeConfig(name="n1", data_dir=str(tmp_path / "1"))
        machine = [removed_worker(tmp_path / "2", refused), Worker(config=config, words=[])]
        supervisor = workers._Supervisor(machine, config, Output(io.StringIO()))
        failed = asyncio.Event()

        async def runs(process: Any, log_format: str) -> int:
            events.append(process.name)
            if process.name == "n2":
                failed.set()
                return FAILED
            process.up.set()
            await failed.wait()
            await supervisor.stop.wait()
            return 0

        def say_ready(file: str) -> None:
            events.append("ready")
            supervisor.stop.set()

        monkeypatch.setattr(workers._Process, "run", runs)
        monkeypatch.setattr(
            workers._Process, "ready", property(lambda one: one.name == "n1" and failed.is_set())
        )
        monkeypatch.setattr(workers, "say_ready", say_ready)
        return await asyncio.wait_for(supervisor.run(), 120)

    assert asyncio.run(run()) == 0
    # The removed worker comes last, because it asks the others whether it was taken back.
    assert events == ["n1", "n2", "ready"]


@pytest.mark.parametrize(
    ("with_data", "join", "goes_on"),
    [("1", "there", True), ("1", "", False), ("", "there", False), ("12", "there", False)],
)
def test_a_new_worker_that_cannot_join_does_not_stop_those_with_data(
    with_data: str, join: str, goes_on: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    old, new = (ServeConfig(data_dir=str(tmp_path / name), join=join) for name in "12")
    for name in with_data:
        (tmp_path / name).mkdir()
        (tmp_path / name / "node.json").touch()

    async def fails(process: Any, log_format: str) -> int:
        return USAGE

    monkeypatch.setattr(workers._Process, "run", fails)
    machine = [Worker(config=config, words=[]) for config in (old, new)]
    supervisor = workers._Supervisor(machine, old, Output(io.StringIO()))
    asyncio.run(supervisor._keep(supervisor.processes[1]))
    assert (supervisor.code, len(supervisor._members)) == ((0, 1) if goes_on else (USAGE, 2))


@pytest.mark.parametrize(("other_runs", "left"), [(True, 0), (False, 2)])
def test_a_new_worker_that_gets_no_answer_tries_again_while_another_one_runs(
    other_runs: bool, left: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(workers, "BACKOFF_FIRST_S", 0.001)
    (tmp_path / "node.json").touch()
    old, new = (ServeConfig(data_dir=str(tmp_path / name), join="there") for name in ("", "2"))
    codes = [workers.CONNECT, workers.CONNECT, 0]

    async def runs(process: Any, log_format: str) -> int:
        return 0 if process.has_data else codes.pop(0)

    async def keep() -> None:
        for process in supervisor.processes[other_runs:]:
            await supervisor._keep(process)

    monkeypatch.setattr(workers._Process, "run", runs)
    machine = [Worker(config=config, words=[]) for config in (old, new)]
    supervisor = workers._Supervisor(machine, old, Output(io.StringIO()))
    asyncio.run(keep())
    assert (supervisor.code, len(codes)) == (0, left)


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_worker_that_has_joined_late_keeps_its_machine_running(
    is_refused: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The only older worker ends while a third one is still trying to join."""
    monkeypatch.setattr(workers, "BACKOFF_FIRST_S", 0.001)
    (tmp_path / "node.json").touch()
    configs = [ServeConfig(data_dir=str(tmp_path / name), join="there") for name in ("", "2", "3")]
    machine = [Worker(config=config, words=[]) for config in configs]
    supervisor = workers._Supervisor(machine, configs[0], Output(io.StringIO()))
    old, late, last = supervisor.processes
    failures = {late: 1, last: 2}

    async def runs(process: Any, log_format: str) -> int:
        if process is old:
            await late.up.wait()
            monkeypatch.setattr(supervisor, "_is_shut_out", lambda one: one is old)
            return int(is_refused)
        while process is last and failures[last] == 1 and old.is_kept:
            await asyncio.sleep(0)
        if failures[process]:
            failures[process] -= 1
            return workers.CONNECT
        process._started(b"")
        if process is last:
            supervisor.stop.set()
        await supervisor.stop.wait()
        return 0

    monkeypatch.setattr(workers._Process, "run", runs)
    assert asyncio.run(asyncio.wait_for(supervisor.run(), 120)) == 0
    assert last.up.is_set()


def test_a_worker_that_is_being_taken_back_starts_but_the_machine_does_not_wait_for_it(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(workers, "_POLL_S", 0.001)
    node = NodeConfig(node_id=1, cluster_id="c", nodes=(PeerAddress(1, "n1"),), founders=(1, 2))
    config = ServeConfig(name="n1", data_dir=str(tmp_path / "1"))
    write_view(RealDisk(config.data_dir), view_of(node, node.nodes))
    machine = [Worker(config=config, words=[]), removed_worker(tmp_path / "2")]
    supervisor = workers._Supervisor(machine, config, Output(io.StringIO()))
    machine_is_ready = asyncio.Event()
    named = []

    async def runs(process: Any, log_format: str) -> int:
        if process.name == "n2":
            await machine_is_ready.wait()
            supervisor.stop.set()
        process.up.set()
        await supervisor.stop.wait()
        return 0

    def banner(view: Any, configs: list[ServeConfig], *rest: Any) -> str:
        named.extend(one.name for one in configs)
        return ""

    monkeypatch.setattr(workers._Process, "run", runs)
    monkeypatch.setattr(workers._Process, "ready", property(lambda one: one.up.is_set()))
    monkeypatch.setattr(workers, "machine_banner", banner)
    monkeypatch.setattr(workers, "say_ready", lambda file: machine_is_ready.set())
    assert asyncio.run(asyncio.wait_for(supervisor.run(), 120)) == 0
    assert named == ["n1"]
    assert all(process.up.is_set() for process in supervisor.processes)


def test_a_worker_that_was_taken_back_counts_although_an_older_record_has_it_as_removed(
    tmp_path: Path,
) -> None:
    note_state_of_n2(tmp_path / "1", 5, REMOVED)
    note_state_of_n2(tmp_path / "2", 6, LIVE)
    config = ServeConfig(name="n1", data_dir=str(tmp_path / "1"))
    machine = [Worker(config=config, words=[]), removed_worker(tmp_path / "2", "")]
    assert len(workers._Supervisor(machine, config, Output(io.StringIO()))._members) == 2


@pytest.mark.parametrize("was_up", [False, True])
def test_a_machine_whose_workers_were_all_removed_does_not_start(
    was_up: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    runs = []

    async def fails(process: Any, log_format: str) -> int:
        runs.append(process.name)
        assert len(runs) == 1
        if was_up:
            process.up.set()
        await asyncio.sleep(0)
        return FAILED

    monkeypatch.setattr(workers._Process, "run", fails)
    monkeypatch.setattr(workers, "say_ready", lambda file: ready.append(file))
    ready: list[str] = []
    worker = removed_worker(tmp_path)
    supervisor = workers._Supervisor([worker], worker.config, Output(io.StringIO()))
    assert asyncio.run(supervisor.run()) == FAILED
    assert not ready


@pytest.mark.parametrize("is_taken_back", [True, False])
def test_one_worker_can_be_taken_back_after_all_were_removed(
    is_taken_back: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(workers, "_POLL_S", 0.001)
    machine = [removed_worker(tmp_path / name) for name in "12"]
    supervisor = workers._Supervisor(machine, machine[0].config, Output(io.StringIO()))
    ready = []

    async def runs(process: Any, log_format: str) -> int:
        if process is supervisor.processes[0] or not is_taken_back:
            return FAILED
        process._started(b"")
        await supervisor.stop.wait()
        return 0

    def say_ready(file: str) -> None:
        ready.append(file)
        supervisor.stop.set()

    monkeypatch.setattr(workers._Process, "run", runs)
    monkeypatch.setattr(workers._Process, "ready", property(lambda one: one.up.is_set()))
    monkeypatch.setattr(workers, "machine_banner", lambda *args: "")
    monkeypatch.setattr(workers, "say_ready", say_ready)
    code = asyncio.run(asyncio.wait_for(supervisor.run(), 120))
    assert (code, len(ready)) == ((0, 1) if is_taken_back else (FAILED, 0))


def test_a_worker_that_was_told_to_stop_stays_down_beside_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    codes = [0]

    async def runs(process: Any, log_format: str) -> int:
        process.up.set()
        return codes.pop()

    monkeypatch.setattr(workers._Process, "run", runs)
    configs = [ServeConfig(name="n1"), ServeConfig(name="n2")]
    supervisor = workers._Supervisor(
        [Worker(config=one, words=[]) for one in configs], configs[0], Output(io.StringIO())
    )
    asyncio.run(supervisor._keep(supervisor.processes[0]))
    assert not codes and not supervisor.stop.is_set()


@pytest.mark.parametrize(("moved", "code", "starts"), [("data", FAILED, 1), ("data/1", 0, 2)])
def test_workers_do_not_found_an_empty_store_where_theirs_was(
    moved: str, code: int, starts: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A single worker is started without its directory, and then refuses to create a store by itself."""
    monkeypatch.setattr(workers, "BACKOFF_FIRST_S", 0.001)
    configs = [ServeConfig(data_dir=str(tmp_path / "data" / name)) for name in "12"]
    machine = [Worker(config=config, words=[]) for config in configs]
    supervisor = workers._Supervisor(machine, configs[0], Output(io.StringIO()))
    began = []

    async def runs(process: Any, log_format: str) -> int:
        began.append(process)
        if len(began) > 1:
            return 0
        for config in configs:
            Path(config.data_dir).mkdir(parents=True)
            Path(config.data_dir, "node.json").touch()
        process._started(b"")
        (tmp_path / moved).rename(tmp_path / "elsewhere")
        return FAILED

    monkeypatch.setattr(workers._Process, "run", runs)
    asyncio.run(supervisor._keep(supervisor.processes[0]))
    assert (supervisor.code, len(began)) == (code, starts)


def test_workers_do_not_found_an_empty_store_if_their_directories_vanish_in_turn(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Deleting large directories takes a while, and so does moving them to another disk."""
    first_is_back = asyncio.Event()
    began = []

    async def runs(process: Any, directory: Path) -> int:
        directory.mkdir()
        (directory / "node.json").touch()
        process._started(b"")
        began.append(process.name)
        if began.count(process.name) > 1:
            first_is_back.set()
            return 0
        await (first_is_back.wait() if process.name == "n2" else asyncio.sleep(0))
        directory.rename(tmp_path / f"moved-{process.name}")
        return FAILED

    assert (keep_two(runs, monkeypatch, tmp_path), began) == (FAILED, ["n1", "n2", "n1"])


@pytest.mark.parametrize("is_joiner", [False, True])
def test_a_founder_that_has_served_may_not_found_a_store(
    is_joiner: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The other worker may refuse it too late, or be an emptied founder that only waits for this one."""
    monkeypatch.setattr(workers, "BACKOFF_FIRST_S", 0.001)
    configs = [ServeConfig(data_dir=str(tmp_path / name)) for name in "12"]
    machine = [
        Worker(config=configs[0], words=[]),
        Worker(config=configs[1], words=[], is_joiner=is_joiner),
    ]
    supervisor = workers._Supervisor(machine, configs[0], Output(io.StringIO()))
    (tmp_path / "2").mkdir()
    (tmp_path / "2" / "node.json").touch()
    starts = []

    async def runs(process: Any, log_format: str) -> int:
        starts.append(process.may_found)
        process._started(b"")
        return FAILED if len(starts) == 1 else 0

    monkeypatch.setattr(workers._Process, "run", runs)
    asyncio.run(supervisor._keep(supervisor.processes[0]))
    assert starts == [True, False]


@pytest.mark.parametrize(("state", "is_shut_out"), [(LIVE, False), (REMOVED, True)])
def test_a_worker_without_its_directory_is_given_up_once_it_is_removed(
    state: str, is_shut_out: bool, tmp_path: Path
) -> None:
    configs = [ServeConfig(node_id=n, data_dir=str(tmp_path / str(n))) for n in (1, 2)]
    machine = [Worker(config=config, words=[]) for config in configs]
    supervisor = workers._Supervisor(machine, configs[0], Output(io.StringIO()))
    record = ClusterState(version=1, nodes=(NodeRecord(id=1, name="n1", state=state),))
    write_record(RealDisk(configs[1].data_dir), record)
    supervisor.processes[0].was_emptied = True
    assert supervisor._is_shut_out(supervisor.processes[0]) == is_shut_out


def test_so_is_one_that_had_its_number_only_from_that_directory(tmp_path: Path) -> None:
    configs = [ServeConfig(data_dir=str(tmp_path / name)) for name in "12"]
    nodes = (PeerAddress(3, "n3", "127.0.0.1", 1, 2, 3),)
    node = NodeConfig(node_id=3, cluster_id="local", nodes=nodes)
    write_view(RealDisk(configs[0].data_dir), view_of(node, nodes))
    machine = [Worker(config=config, words=[]) for config in configs]
    supervisor = workers._Supervisor(machine, configs[0], Output(io.StringIO()))
    (tmp_path / "1").rename(tmp_path / "lost")
    supervisor.processes[0].was_emptied = True
    assert not supervisor._is_shut_out(supervisor.processes[0])
    record = ClusterState(version=1, nodes=(NodeRecord(id=3, name="n3", state=REMOVED),))
    write_record(RealDisk(configs[1].data_dir), record)
    assert supervisor._is_shut_out(supervisor.processes[0])


def test_the_banner_does_not_create_a_directory_that_has_vanished(tmp_path: Path) -> None:
    """`mv` would put the old directory into the new one instead of bringing it back."""
    config = ServeConfig(data_dir=str(tmp_path / "1"))
    supervisor = workers._Supervisor(
        [Worker(config=config, words=[])], config, Output(io.StringIO())
    )
    supervisor._show_banner(supervisor.processes)
    assert not (tmp_path / "1").exists()


def test_a_founder_that_starts_with_data_may_not_found_a_store(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Its directory can vanish while it loads its program, and the other founders may be empty by then."""
    monkeypatch.setattr(workers, "BACKOFF_FIRST_S", 0.001)
    configs = [ServeConfig(data_dir=str(tmp_path / name)) for name in "12"]
    for name in "12":
        (tmp_path / name).mkdir()
        (tmp_path / name / "node.json").touch()
    machine = [Worker(config=config, words=[]) for config in configs]
    supervisor = workers._Supervisor(machine, configs[0], Output(io.StringIO()))
    starts = []

    async def runs(process: Any, log_format: str) -> int:
        starts.append(process.may_found)
        process._started(b"")
        return FAILED if len(starts) == 1 else 0

    monkeypatch.setattr(workers._Process, "run", runs)
    asyncio.run(supervisor._keep(supervisor.processes[0]))
    assert starts == [False, False]


def keep_two(runs: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> int:
    """The exit code of a supervisor whose workers n1 and n2 are `runs(process, directory)`."""
    monkeypatch.setattr(workers, "BACKOFF_FIRST_S", 0.001)
    monkeypatch.setattr(workers, "_POLL_S", 0)
    configs = [
        ServeConfig(name=name, data_dir=str(tmp_path / name), ready_file=f"{tmp_path / name}.ready")
        for name in ("n1", "n2")
    ]
    machine = [Worker(config=config, words=[]) for config in configs]
    supervisor = workers._Supervisor(machine, configs[0], Output(io.StringIO()))

    async def run() -> None:
        await asyncio.gather(*map(supervisor._keep, supervisor.processes))

    monkeypatch.setattr(workers._Process, "run", lambda one, _: runs(one, tmp_path / one.name))
    asyncio.run(run())
    return supervisor.code


async def take_a_while() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


def test_workers_do_not_found_an_empty_store_if_their_directories_vanish_while_they_start(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A worker stops when its file `lock` is gone, and a slow deletion reaches node.json only later."""

    async def runs(process: Any, directory: Path) -> int:
        is_restart = process.has_served
        if is_restart:
            (directory / "node.json").unlink()
            await take_a_while()
        directory.mkdir(exist_ok=True)
        (directory / "node.json").touch()
        process._started(b"")
        await take_a_while()
        return 0 if is_restart else FAILED

    assert keep_two(runs, monkeypatch, tmp_path) == FAILED


def test_workers_that_have_joined_again_with_new_directories_are_restarted_after_a_crash(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Their disks are replaced one after the other, and later both are killed at once."""
    is_back = {"n1": asyncio.Event(), "n2": asyncio.Event()}
    began = []

    async def runs(process: Any, directory: Path) -> int:
        began.append(process.name)
        directory.mkdir(exist_ok=True)
        (directory / "node.json").touch()
        process.ready_file.touch()
        process.process = object()
        process._started(b"")
        await take_a_while()
        count = began.count(process.name)
        if count == 1:
            if process.name == "n2":
                await is_back["n1"].wait()
            (directory / "node.json").unlink()
        elif count == 2:
            is_back[process.name].set()
            await is_back["n2"].wait()
        process.process = None
        return FAILED if count < 3 else 0

    assert (keep_two(runs, monkeypatch, tmp_path), len(began)) == (0, 6)


def supervise_script(script: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> int:
    """The exit code of a supervisor whose worker is this shell script. It stops once that prints a line."""
    create = asyncio.create_subprocess_exec
    config = ServeConfig(data_dir=str(tmp_path), ready_file=str(tmp_path / "ready"))
    machine = [Worker(config=config, words=[])]
    supervisor = workers._Supervisor(machine, config, Output(io.StringIO()))
    supervisor.stop = supervisor.processes[0].up

    async def starts(*words: str, **options: Any) -> Any:
        return await create("sh", "-c", script, **options)

    monkeypatch.setattr(asyncio, "create_subprocess_exec", starts)
    return asyncio.run(supervisor.run())


def test_the_supervisor_gets_exit_codes_although_its_parent_ignores_sigchld(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        assert supervise_script(f"exit {USAGE}", monkeypatch, tmp_path) == USAGE
    finally:
        signal.signal(signal.SIGCHLD, before)


@pytest.mark.parametrize(
    ("end", "code"),
    [("exit 0", 0), ("exit 1", FAILED), ("kill -KILL $$", FAILED), ("kill -TERM $$", 0)],
)
def test_the_supervisor_fails_if_a_worker_crashes_while_it_stops(
    end: str, code: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    assert supervise_script(f"echo banner; cat; {end}", monkeypatch, tmp_path) == code


def test_the_supervisor_needs_no_thread_to_watch_a_worker(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The worker runs by then. The supervisor would lose track of it, and start others in its directory."""
    if not workers._has_pidfd():
        pytest.skip("this system has no descriptors for processes")
    run = workers._Process.run

    async def without_threads(process: Any, log_format: str) -> int:
        monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError))
        return await run(process, log_format)

    monkeypatch.setattr(workers._Process, "run", without_threads)
    assert supervise_script(f"exit {USAGE}", monkeypatch, tmp_path) == USAGE


def test_the_machine_becomes_ready_although_its_workers_have_taken_the_last_threads(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Whoever waits for the ready file or for systemd would otherwise wait for ever."""
    worker = removed_worker(tmp_path)
    monkeypatch.setattr(workers, "is_shut_out", lambda *args: False)
    supervisor = workers._Supervisor([worker], worker.config, Output(io.StringIO()))
    supervisor.processes[0].up.set()
    banner, say_ready = Mock(return_value=""), Mock()
    monkeypatch.setattr(workers._Process, "ready", True)
    monkeypatch.setattr(workers, "machine_banner", banner)
    monkeypatch.setattr(workers, "say_ready", say_ready)
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError))
    asyncio.run(supervisor._greet())
    assert banner.called and say_ready.called


def test_the_machine_becomes_ready_although_the_file_for_its_banner_cannot_be_read(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The worker has read the file earlier, and goes on serving clients."""
    config = ServeConfig(name="n1", data_dir=str(tmp_path))
    supervisor = workers._Supervisor(
        [Worker(config=config, words=[])], config, Output(io.StringIO())
    )
    supervisor.processes[0].up.set()
    (tmp_path / "nodes.json").write_text("damaged")
    say_ready = Mock()
    monkeypatch.setattr(workers._Process, "ready", True)
    monkeypatch.setattr(workers, "say_ready", say_ready)
    asyncio.run(supervisor._greet())
    assert say_ready.called


def test_a_worker_with_data_that_cannot_start_stops_the_whole_machine(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """This is in docs/how-to/change-a-cluster.md. Another program may have its port, for example."""
    configs = [ServeConfig(name=name, data_dir=str(tmp_path / name)) for name in ("n1", "n2")]
    for config in configs:
        Path(config.data_dir).mkdir()
        Path(config.data_dir, "node.json").touch()
    events = []

    async def run() -> int:
        machine = [Worker(config=config, words=[]) for config in configs]
        supervisor = workers._Supervisor(machine, configs[0], Output(io.StringIO()))

        async def runs(process: Any, log_format: str) -> int:
            events.append(process.name)
            if process.name == "n2":
                return FAILED
            process.up.set()
            await supervisor.stop.wait()
            return 0

        monkeypatch.setattr(workers._Process, "run", runs)
        return await asyncio.wait_for(supervisor.run(), 120)

    assert asyncio.run(run()) == FAILED
    assert events == ["n1", "n2"]


@pytest.mark.parametrize("name", ["n1", 'rack "a"-1', "rack\\1", "größe-1"])
def test_a_line_of_json_remains_json_whatever_the_worker_is_called(name: str) -> None:
    line = workers.marked(name, b'{"event": "ready"}')
    assert json.loads(line) == {"worker": name, "event": "ready"}
