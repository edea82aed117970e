"""`file:` stores as programs use them: real processes that share a directory and its background server."""

import asyncio
import contextlib
import multiprocessing
import os
import pwd
import resource
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import redis

import quoit
from quoit.cli.main import dispatch
from quoit.cli.ports import choose
from quoit.client.careful import sync_retry
from quoit.client.directory import _reach
from quoit.client.errors import DirectoryUnusable
from quoit.client.server_log import open_log
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.directory import StartLock, take_over
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from tests.client.servers import server_of
from tests.real.nodes import (
    PATIENCE_S,
    client_at,
    has_ended,
    sure,
    until,
)

pytestmark = pytest.mark.real

_new = multiprocessing.get_context("spawn")


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    place = tmp_path / "data"
    yield place
    # A client would start a server if there is none.
    with contextlib.suppress(OSError):
        _kill(server_of(place))


def _client(directory: Path, **options: Any) -> redis.Redis:
    return quoit.connect(f"file:{directory}", **options)


def _patient_client(directory: Path) -> redis.Redis:
    """A client for another process, where the fixture `patience` has no effect."""
    retry = sync_retry()
    retry.patience_s = PATIENCE_S
    return _client(directory, retry=retry, socket_timeout=PATIENCE_S)


def _server(client: redis.Redis) -> int:
    """The number of the server's process."""
    return int(client.info("server")["process_id"])


def _kill(process: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, signal.SIGKILL)


def _run(program: str, *words: str | Path) -> str:
    """What a program in a new process prints."""
    return subprocess.run(
        [sys.executable, "-c", program, *map(str, words)],
        stdout=subprocess.PIPE, text=True, timeout=PATIENCE_S, check=True,
    ).stdout  # fmt: skip


@pytest.mark.slow
def test_processes_share_a_directory(directory: Path) -> None:
    program = "import quoit, sys; print(quoit.connect(sys.argv[1]).incr('visits'))"
    assert _run(program, f"file:{directory}") == "1\n"
    assert _run(program, f"file:{directory}") == "2\n"
    assert _client(directory, decode_responses=True).get("visits") == "2"


@pytest.mark.slow
def test_an_asyncio_client_starts_the_server_as_well(directory: Path) -> None:
    async def work() -> int:
        async with quoit.connect_async(f"file:{directory}") as client:
            return sum(await asyncio.gather(*(client.incr("visits") for _ in range(10))))

    assert asyncio.run(work()) == 55
    assert _client(directory).get("visits") == b"10"


def _write(directory: Path, number: int, counts: Any, stop: Any) -> None:
    """Counts acknowledged increments, and increments and values whose outcome is unknown."""
    client, tests = _patient_client(directory), multiprocessing.parent_process()
    # Nobody sets `stop` if the tests were killed.
    while not stop.wait(0.002) and tests is not None and tests.is_alive():
        try:
            client.incr(f"counter:{number}")
            counts[0] += 1
        except quoit.OutcomeUnknown:
            counts[1] += 1
            continue
        try:
            client.set(f"value:{number}:{counts[0]}", "here")
        except quoit.OutcomeUnknown:
            counts[2] += 1


@pytest.mark.long
def test_nothing_acknowledged_is_lost_when_the_server_is_killed(directory: Path) -> None:
    stop = _new.Event()
    counts = [_new.Array("q", 3) for _ in range(3)]
    writers = [
        _new.Process(target=_write, args=(directory, number, own, stop))
        for number, own in enumerate(counts)
    ]
    for writer in writers:
        writer.start()
    client = _client(directory)
    try:
        for _ in range(4):
            for own in counts:
                goal = own[0] + 20
                until(lambda own=own, goal=goal: own[0] >= goal)  # type: ignore[misc]
            _kill(_server(client))
    finally:
        stop.set()
        for writer in writers:
            writer.join(PATIENCE_S)
    assert [writer.exitcode for writer in writers] == [0, 0, 0]
    for number, (acknowledged, unknown, unknown_values) in enumerate(counts):
        counter = int(client.get(f"counter:{number}") or 0)
        assert acknowledged <= counter <= acknowledged + unknown
        found = client.exists(*(f"value:{number}:{n}" for n in range(1, acknowledged + 1)))
        assert acknowledged - unknown_values <= found <= acknowledged


MEET = """
import os, quoit, sys
servers, told = os.pipe()
signal, give = os.pipe()
for _ in range(4):
    if os.fork() == 0:
        client = quoit.connect(sys.argv[1], socket_timeout=120)
        os.read(signal, 1)
        os.write(told, b"%d " % client.info("server")["process_id"])
        os._exit(0)
os.close(told)
os.write(give, b"1234")
print([os.wait()[1] for _ in range(4)], len(set(os.read(servers, 1000).split())))
"""


@pytest.mark.slow
def test_clients_that_start_at_the_same_moment_start_one_server(directory: Path) -> None:
    assert _run(MEET, f"file:{directory}") == "[0, 0, 0, 0] 1\n"


FORKS = """
import os, quoit, sys
client = quoit.connect(sys.argv[1])
client.incr("counter")
children = []
for _ in range(4):
    child = os.fork()
    if child == 0:
        for _ in range(25):
            client.incr("counter")
        os._exit(0)
    children.append(child)
for _ in range(25):
    client.incr("counter")
print([os.waitpid(child, 0)[1] for child in children], int(client.get("counter")))
"""


@pytest.mark.slow
def test_forked_children_can_go_on_with_their_parents_client(directory: Path) -> None:
    assert _run(FORKS, f"file:{directory}") == "[0, 0, 0, 0] 126\n"


@pytest.mark.slow
def test_the_server_outlives_the_client_that_started_it_and_its_terminal(directory: Path) -> None:
    program = (
        # A shell that started the tests in the background lets them ignore Ctrl-C, and so their children.
        "import quoit, signal, sys, time; signal.signal(signal.SIGINT, signal.default_int_handler); "
        "c = quoit.connect(sys.argv[1]); "
        "print(c.info('server')['process_id'], flush=True); time.sleep(1000)"
    )
    client = subprocess.Popen(
        [sys.executable, "-c", program, f"file:{directory}"],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True,
    )  # fmt: skip
    assert client.stdout is not None
    server = int(client.stdout.readline())
    os.killpg(client.pid, signal.SIGINT)
    # This waits until nobody has the other ends of the pipes, so the server must not have them either.
    _, said = client.communicate(timeout=PATIENCE_S)
    assert "KeyboardInterrupt" in said
    assert _server(_client(directory)) == server


@pytest.mark.slow
def test_the_server_keeps_the_resource_limits_of_the_program_that_started_it(
    directory: Path,
) -> None:
    """This limit is stated in docs/how-to/ship-with-a-directory.md."""
    size = 10 * 1024 * 1024
    program = (
        "import quoit, resource, sys; hard = resource.getrlimit(resource.RLIMIT_FSIZE)[1]; "
        f"resource.setrlimit(resource.RLIMIT_FSIZE, ({size}, hard)); quoit.connect(sys.argv[1]).ping()"
    )
    _run(program, f"file:{directory}?idle_s=600")
    assert resource.prlimit(server_of(directory), resource.RLIMIT_FSIZE)[0] == size


@pytest.mark.slow
@pytest.mark.skipif(not getattr(subprocess, "_USE_POSIX_SPAWN", False), reason="a documented limit")
def test_a_fork_does_not_delay_the_command_that_starts_the_server(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pipe, read = os.pipe, os.read
    inherited: list[int] = []

    def read_without_waiting(fd: int, count: int) -> bytes:
        is_inherited = any(os.path.sameopenfile(fd, copy) for copy in inherited)
        assert not (is_inherited and os.get_blocking(fd)), "this would wait for the child"
        return read(fd, count)

    with contextlib.ExitStack() as child, monkeypatch.context() as patch:

        def inherited_pipe() -> tuple[int, int]:
            """A child that another thread forks right now keeps the pipe open in the same way."""
            reading, writing = pipe()
            inherited.append(os.dup(writing))
            child.callback(os.close, inherited[-1])
            return reading, writing

        patch.setattr(os, "pipe", inherited_pipe)
        patch.setattr(os, "read", read_without_waiting)
        assert _client(directory).incr("n") == 1


@pytest.mark.slow
def test_a_fork_hides_that_a_server_has_died_during_its_start(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    popen = subprocess.Popen
    inherited: list[int] = []

    def die(words: Any, *, stdout: int, **options: Any) -> Any:
        inherited.append(os.dup(stdout))
        return popen(["true"])

    monkeypatch.setattr(subprocess, "Popen", die)
    monkeypatch.setattr("quoit.client.directory._left", left := {})
    with pytest.raises(DirectoryUnusable, match="no server answered"):
        _client(directory, wait=0.2).ping()
    assert len(inherited) <= 1, "no second server is started"
    for fd in (*inherited, *(pipe for pipe, _until_s in left.values())):
        os.close(fd)


def test_the_pipes_of_abandoned_starts_do_not_pile_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    popen = subprocess.Popen
    monkeypatch.setattr(subprocess, "Popen", lambda *words, **options: popen(["true"]))
    monkeypatch.setattr("quoit.client.directory._left", left := {})
    monkeypatch.setattr("quoit.client.directory._START_S", 0)
    for name in "abc":
        steps = _reach(tmp_path / name, 0, Mock(left_s=lambda: PATIENCE_S))
        next(steps)
        steps.close()  # As after a cancellation.
    assert [path.name for _process, path in left] == ["c"]
    for pipe, _until_s in left.values():
        os.close(pipe)


@pytest.mark.slow
def test_a_server_starts_although_a_variable_has_no_name(directory: Path) -> None:
    program = "import quoit, sys; quoit.connect(sys.argv[1]).ping()"
    words = ["env", "=value", sys.executable, "-c", program, f"file:{directory}"]
    if subprocess.run([*words[:2], "true"], check=False).returncode:
        pytest.skip("this system's env refuses such a variable")
    subprocess.run(words, timeout=PATIENCE_S, check=True)


@pytest.mark.slow
def test_a_server_starts_although_the_program_treats_warnings_as_errors(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONWARNINGS", "error")
    monkeypatch.setenv("PYTHONWARNDEFAULTENCODING", "1")
    assert _client(directory).ping()


@pytest.mark.slow
def test_the_server_keeps_no_descriptor_of_the_client(directory: Path) -> None:
    reading, writing = os.pipe()
    os.set_inheritable(writing, True)
    _client(directory).ping()
    os.close(writing)
    os.set_blocking(reading, False)
    assert os.read(reading, 1) == b""  # The end; BlockingIOError if the server could still write.
    os.close(reading)


@pytest.mark.slow
def test_a_deleted_directory_becomes_a_fresh_store(directory: Path) -> None:
    client = _client(directory)
    client.set("key", "value")
    # Deleted in one step, so that the server cannot add files meanwhile.
    directory.rename(directory.with_name("deleted"))
    # Without this, the server could also stop because it cannot write a file.
    directory.mkdir()
    # It may still rename files there.
    shutil.rmtree(directory.with_name("deleted"), ignore_errors=True)
    until(lambda: client.get("key") is None)
    client.set("key", "new")
    assert _client(directory).get("key") == b"new"


@pytest.mark.parametrize("kind", ["below a file", "read-only"])
def test_an_impossible_directory_is_named_in_the_error(tmp_path: Path, kind: str) -> None:
    (tmp_path / "file").touch()
    place = "/proc/quoit" if kind == "read-only" else f"{tmp_path}/file/data"
    with pytest.raises(DirectoryUnusable, match=f"directory {place} cannot be used: "):
        quoit.connect(f"file:{place}").ping()

    async def ping() -> None:
        await quoit.connect_async(f"file:{place}").ping()

    with pytest.raises(DirectoryUnusable, match=f"directory {place} cannot be used: "):
        asyncio.run(ping())


@pytest.mark.parametrize("kind", ["nfs4", "cifs", "fuse.sshfs", "ext4", "fuse.lxcfs"])
def test_a_directory_on_a_network_file_system_is_refused(
    tmp_path: Path, directory: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    device = tmp_path.stat().st_dev
    mounts = tmp_path / "mountinfo"
    place = f"{os.major(device)}:{os.minor(device)}"
    mounts.write_text(
        "21 1 0:19 / /proc rw - nfs elsewhere rw\n"
        f"22 1 {place} / /shared\\040files rw shared:1 - {kind} host:/files rw\n"
    )
    monkeypatch.setattr("quoit.runtime.directory.MOUNTS", mounts)
    if kind in ("ext4", "fuse.lxcfs"):
        assert _client(directory).ping()
        return
    with pytest.raises(DirectoryUnusable, match=f"network file system .{kind}.; .*quoit serve"):
        _client(directory).ping()


@pytest.mark.slow
def test_a_path_may_be_longer_than_a_sockets_address(directory: Path) -> None:
    place = directory / ("long" * 40)
    client = _client(place)
    assert client.incr("visits") == 1
    assert _client(place).incr("visits") == 2
    _kill(_server(client))


@pytest.mark.slow
def test_a_server_that_ends_because_it_is_idle_loses_no_client(directory: Path) -> None:
    servers = set()
    written = 0
    end = time.monotonic() + PATIENCE_S
    while len(servers) < 3:
        assert time.monotonic() < end
        with quoit.connect(f"file:{directory}?idle_s=0") as client:
            written += 1
            assert client.incr("visits") == written
            servers.add(_server(client))
        # Sometimes the server has ended, sometimes it is ending.
        time.sleep(written % 25 / 100)


@pytest.mark.slow
def test_the_next_server_recognizes_writes_from_its_first_connection_on(directory: Path) -> None:
    """Otherwise a write that was under way when the last one was killed has an unknown outcome."""

    def is_counted() -> bool:
        with quoit.connect(f"file:{directory}?idle_s=1") as client:
            connection = client.connection_pool.get_connection()
            known: bool = connection.numbers.known
            connection.disconnect()
            return known

    until(is_counted)
    _kill(_server(_client(directory)))
    assert is_counted()


@pytest.mark.slow
def test_short_visits_keep_a_server_alive(directory: Path) -> None:
    def stays_for_all_visits() -> bool:
        servers = set()
        for _ in range(25):
            with quoit.connect(f"file:{directory}?idle_s=1") as client:
                servers.add(_server(client))
            time.sleep(0.1)
        return len(servers) == 1

    # On a busy machine, a visit may come too late. A server that overlooks visits would end in every attempt.
    until(stays_for_all_visits, "a server that stays")


@pytest.mark.slow
def test_a_server_of_another_version_serves_until_it_ends(directory: Path) -> None:
    program = (
        "import sys; from pathlib import Path; import quoit.base.version; "
        "quoit.base.version.VERSION = '0.0.1'; from quoit.client.directory_server import main; "
        "main(Path(sys.argv[1]), 1000)"
    )
    server = subprocess.Popen([sys.executable, "-c", program, str(directory)])
    until((directory / "sock").exists)
    client = _client(directory)
    assert client.info("server")["quoit_version"] == "0.0.1"
    client.set("key", "value")
    server.kill()
    server.wait()
    assert client.get("key") == b"value"
    assert client.info("server")["quoit_version"] == quoit.__version__


@pytest.mark.slow
def test_a_directory_in_an_unknown_format_is_left_alone(directory: Path) -> None:
    directory.mkdir()
    identity = '{"identity": {"format": 1000}}'
    (directory / "node.json").write_text(identity)
    with pytest.raises(DirectoryUnusable, match="has format 1000"):
        _client(directory).ping()
    assert (directory / "node.json").read_text() == identity


@pytest.mark.slow
def test_the_directory_of_a_clusters_node_needs_quoit_serve(directory: Path) -> None:
    nodes = tuple(PeerAddress(number, f"n{number}", "127.0.0.1", 1, 2, 3) for number in (1, 2))
    config = NodeConfig(node_id=1, cluster_id="local", nodes=nodes)
    write_view(RealDisk(str(directory)), view_of(config, nodes))
    with pytest.raises(DirectoryUnusable, match=f"quoit serve --data-dir {directory}"):
        _client(directory).ping()


@pytest.mark.slow
def test_quoit_serve_takes_over_the_directory_and_its_clients(directory: Path) -> None:
    client = _client(directory)
    client.set("key", "value")
    resp, admin, peer = choose(1, 0)[0]
    serving = subprocess.Popen(
        [
            sys.executable, "-m", "quoit", "serve", "--data-dir", str(directory), "--resp-port", str(resp),
            "--admin-port", str(admin), "--peer-port", str(peer), "--password", "secret",
        ]
    )  # fmt: skip
    try:
        until(lambda: _server(client) == serving.pid)
        assert client.get("key") == b"value"
        remote = client_at(resp, password="secret")
        sure(remote.ping)
        assert remote.incr("visits") == 1
    finally:
        serving.terminate()
        serving.wait(PATIENCE_S)
    assert client.incr("visits") == 2


@pytest.mark.slow
def test_a_client_that_has_gone_takes_nothing(directory: Path) -> None:
    async def main() -> None:
        db = quoit.connect_async(f"file:{directory}")
        task = asyncio.create_task(db.blpop(["q"], 0))
        while not any(client["cmd"] == "blpop" for client in await db.client_list()):
            await asyncio.sleep(0.01)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        while any(client["cmd"] == "blpop" for client in await db.client_list()):
            await asyncio.sleep(0.01)
        assert await db.rpush("q", "a") == 1
        assert await db.lpop("q") == b"a"
        await db.aclose()

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


@pytest.mark.slow
def test_a_client_that_has_blocked_signals_starts_a_server_that_can_be_ended(
    directory: Path,
) -> None:
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    try:
        server = _server(_client(directory))
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    os.kill(server, signal.SIGTERM)
    until(lambda: has_ended(server))


@pytest.mark.slow
def test_a_program_that_contains_python_can_start_the_server(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In uWSGI, for example, `sys.executable` is uWSGI."""
    monkeypatch.setattr(sys, "executable", shutil.which("true"))
    assert _client(directory).set("k", "v") is True


@pytest.mark.slow
def test_a_server_that_does_not_start_costs_no_more_than_the_limit(directory: Path) -> None:
    directory.mkdir()
    other = StartLock(directory)  # Another client is starting the server, and makes no progress.
    assert other.take()
    with pytest.raises(DirectoryUnusable, match=r"within 0\.2 seconds; the command was not run"):
        quoit.connect(f"file:{directory}?wait=0.2").get("k")
    other.close()


@pytest.mark.slow
def test_a_place_of_backups_does_not_become_an_empty_store(directory: Path) -> None:
    directory.mkdir()
    names = ["at-1798251509390000", "store"]
    for name in names:
        (directory / name).touch()
    with pytest.raises(DirectoryUnusable, match="quoit backup restore"):
        _client(directory).dbsize()
    assert sorted(os.listdir(directory)) == names


@pytest.mark.slow
def test_a_store_with_backups_in_its_directory_opens(directory: Path) -> None:
    _client(directory).set("a", 1)
    for name in ("at-1798251509390000", "store"):
        (directory / name).touch()
    _kill(server_of(directory))
    assert _client(directory).exists("a")


@pytest.mark.slow
def test_the_command_line_reads_and_writes_the_keys_of_a_directory(directory, capsys):
    url = f"file:{directory}"
    assert dispatch(["kv", "put", "colour", "green", "--url", url]) == 0
    assert _client(directory).get("colour") == b"green"
    capsys.readouterr()
    assert dispatch(["kv", "scan", "--url", url]) == 0
    assert capsys.readouterr().out == "colour\n"


@pytest.mark.slow
@pytest.mark.parametrize("command", ["get", "del"])
def test_a_missing_store_does_not_pass_for_a_missing_key(directory, capsys, command):
    assert dispatch(["kv", command, "colour", "--url", f"file:{directory}"]) == 4
    assert "there is no store in" in capsys.readouterr().err


@pytest.mark.slow
def test_the_command_line_gives_advice_for_a_key_that_it_cannot_show(directory, capsys):
    _client(directory).rpush("jobs", "a")
    assert dispatch(["kv", "get", "jobs", "--url", f"file:{directory}"]) == 1
    assert "TYPE shows what the key holds" in capsys.readouterr().err


def test_commands_that_give_up_do_not_start_one_server_each(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The servers would slow each other down, so that more and more commands would give up."""
    popen = subprocess.Popen
    pipes: list[int] = []

    def start_slowly(words: Any, *, stdout: int, **options: Any) -> Any:
        pipes.append(os.dup(stdout))  # A server keeps the pipe open until it serves.
        return popen(["true"])

    async def give_up() -> None:
        command = asyncio.ensure_future(quoit.connect_async(f"file:{directory}").ping())
        for _ in range(10):
            await asyncio.sleep(0)
        command.cancel()
        await asyncio.wait([command])

    monkeypatch.setattr(subprocess, "Popen", start_slowly)
    monkeypatch.setattr("quoit.client.directory._PAUSE_S", 0)
    for _ in range(3):
        asyncio.run(give_up())
    assert len(pipes) == 1
    os.close(pipes.pop())
    asyncio.run(give_up())
    assert len(pipes) == 1, "a server that has ended is replaced"
    os.close(pipes.pop())


@pytest.mark.slow
def test_a_module_of_the_program_does_not_replace_a_standard_one_in_the_server(
    directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server imports standard modules that a client does not need."""
    for name in ("resource", "pickle"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('the server has run the program')")
    monkeypatch.syspath_prepend(tmp_path)
    assert _client(directory).ping()


@pytest.mark.slow
def test_a_synchronous_client_does_not_wait_for_a_task_of_its_own_thread(directory: Path) -> None:
    """That task cannot go on, so it must have started the server if it has the right to do so."""

    async def main() -> None:
        async with quoit.connect_async(f"file:{directory}") as client:
            command = asyncio.ensure_future(client.ping())
            while not (directory / "start").exists():
                await asyncio.sleep(0)
            assert (directory / "server.log").exists()
            assert _client(directory).ping() and await command

    asyncio.run(main())


@pytest.mark.slow
def test_a_folder_that_would_pass_for_a_damaged_engine_is_kept(directory: Path) -> None:
    (directory / "data").mkdir(parents=True)
    for name in ("2024.log", "7.sst"):
        (directory / "data" / name).write_text("mine")
    assert _client(directory).set("a", 1)
    assert sorted(os.listdir(directory / "data.before-quoit-1")) == ["2024.log", "7.sst"]
    assert not list(directory.glob("*damage*"))


@pytest.mark.slow
def test_other_users_cannot_read_the_tables_in_a_folder_that_existed(directory: Path) -> None:
    data = directory / "data"
    before = os.umask(0o022)
    try:
        data.mkdir(parents=True)
        assert _client(directory).set("a", 1)
    finally:
        os.umask(before)
    with take_over(directory) as lock:
        lock.release()
    assert list(data.glob("*.sst"))
    assert [one.name for one in data.iterdir() if one.stat().st_mode & 0o077] == []


def test_only_a_log_that_quoit_has_begun_is_replaced(tmp_path: Path) -> None:
    """A program that opens `file:.` may have a server.log of its own."""
    much = b"line\n" * 300_000
    own, foreign = tmp_path / "own", tmp_path / "foreign"
    with open_log(own) as log:
        log.write(much)
    foreign.write_bytes(much)
    for path in (own, foreign):
        open_log(path).close()
    assert own.stat().st_size < 100 and foreign.stat().st_size == len(much)


_EVENT = (
    '{"seconds": 2.5, "event": "%s", "level": "warning", "timestamp": "2026-01-02T03:04:05.678Z"}\n'
)
_CRASH = (
    "Traceback (most recent call last):\n"
    '  File "<frozen runpy>", line 198, in _run_module_as_main\n'
    '  File "<frozen runpy>", line 88, in _run_code\n'
    '  File "/lib/%s/__main__.py", line 24, in <module>\n'
)


@pytest.mark.parametrize(
    ("start", "is_ours"),
    [
        (_EVENT % "was_frozen", True),
        (_CRASH % "quoit/client", True),
        ("the server stopped itself: the disk has failed\n", True),
        (_EVENT % "user_unknown", False),
        (_CRASH % "shop", False),
    ],
)
def test_the_log_of_an_older_release_is_recognized_by_its_start(
    tmp_path: Path, start: str, is_ours: bool
) -> None:
    path = tmp_path / "server.log"
    path.write_text(start + _EVENT % "slow_disk" * 20_000)
    open_log(path).close()
    assert (path.stat().st_size < 100) == is_ours


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
def test_root_starts_the_server_as_the_owner_and_else_as_itself(directory, monkeypatch) -> None:
    with contextlib.closing(_client(directory)) as client:
        client.set("key", "v")
        server = _server(client)
    _kill(server)
    until(lambda: has_ended(server))
    made = [directory / "server.log", directory / "start"]
    for path in made:  # A restored store has neither.
        path.unlink()
    for path in (directory, *directory.rglob("*")):
        os.chown(path, 1234, 5678)
    directory.parent.chmod(0o700)  # So the owner's server fails.
    starts, start = [], subprocess.Popen
    monkeypatch.setattr(
        subprocess, "Popen", lambda words, **how: starts.append(how) or start(words, **how)
    )
    with contextlib.closing(_client(directory)) as client:
        assert client.get("key") == b"v"
    assert [(how.get("user"), how.get("group")) for how in starts] == [(1234, 5678), (None, None)]
    assert list(starts[0]["env"]) == ["PYTHONPATH"]
    assert [path.stat().st_uid for path in made] == [1234, 1234]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_an_owner_without_an_account_gets_a_list_of_groups(tmp_path, monkeypatch) -> None:
    """gevent's Popen ignores an empty list, so the server would keep root's groups."""
    for name in ("log", "data"):
        (tmp_path / name).mkdir()
    (tmp_path / "node.json").touch()
    os.chown(tmp_path / "node.json", 1234, 5678)
    monkeypatch.setattr(pwd, "getpwuid", Mock(side_effect=KeyError))
    monkeypatch.setattr(subprocess, "Popen", start := Mock(side_effect=PermissionError))
    with pytest.raises(DirectoryUnusable):
        _client(tmp_path).ping()
    assert start.call_args_list[0].kwargs["extra_groups"] == (5678,)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_the_owners_server_has_the_owners_groups_and_not_roots(tmp_path, monkeypatch) -> None:
    for name in ("log", "data"):
        (tmp_path / name).mkdir()
    (tmp_path / "node.json").touch()
    os.chown(tmp_path / "node.json", 1234, 0)  # As after `chown -R USER`.
    account = pwd.struct_passwd(("shop", "x", 1234, 5678, "", "/", ""))
    monkeypatch.setattr(pwd, "getpwuid", {1234: account}.__getitem__)
    monkeypatch.setattr(os, "getgrouplist", lambda name, group: [group, 33])
    monkeypatch.setattr(subprocess, "Popen", start := Mock(side_effect=PermissionError))
    with pytest.raises(DirectoryUnusable):
        _client(tmp_path).ping()
    how = start.call_args_list[0].kwargs
    assert (how["user"], how["group"], how["extra_groups"]) == (1234, 5678, (5678, 33))


def test_the_errors_of_a_connection_name_its_directory(tmp_path: Path) -> None:
    db = quoit.connect(f"file:{tmp_path}")
    connection: Any = db.connection_pool.make_connection()
    assert connection._host_error() == str(tmp_path)


@pytest.mark.slow
def test_a_server_starts_although_python_prints_something(
    directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "sitecustomize.py").write_text("print('tracing is on', flush=True)")
    # Some systems have such a module in their standard library.
    monkeypatch.setattr(
        "quoit.client.directory._module_path", lambda: os.pathsep.join([str(tmp_path), *sys.path])
    )
    assert _client(directory).ping()
    other = tmp_path / "other"
    other.mkdir()
    (other / "workers.json").touch()
    with pytest.raises(DirectoryUnusable, match="cannot be used: it belongs to"):
        _client(other).ping()


@pytest.mark.slow
def test_a_server_starts_although_the_module_path_has_an_unset_variable(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(sys, "path", [*sys.path, None])
        assert _client(directory).ping()


def test_the_error_has_the_reason_of_a_server_of_an_older_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    python = tmp_path / "python"
    python.write_text("#!/bin/sh\nprintf 'a newer release has sealed it'")
    python.chmod(0o700)
    monkeypatch.setattr("quoit.client.directory._interpreter", lambda: str(python))
    with pytest.raises(DirectoryUnusable, match="a newer release has sealed it"):
        _client(tmp_path / "store").ping()


@pytest.mark.slow
def test_a_deleted_socket_keeps_new_clients_out_until_the_server_has_ended(directory: Path) -> None:
    client = _client(directory)
    server = _server(client)
    try:
        (directory / "sock").unlink()
        with pytest.raises(DirectoryUnusable, match="the command was not run"):
            _client(directory, wait=2).incr("n")
        assert (client.incr("n"), _server(client)) == (1, server)
    finally:
        _kill(server)
    assert _client(directory).get("n") == b"1"


@pytest.mark.slow
def test_a_stopped_loop_keeps_the_start_lock_until_its_task_is_cancelled(directory: Path) -> None:
    async def begin() -> None:
        while not (directory / "start").exists():
            await asyncio.sleep(0)

    with asyncio.Runner() as runner:
        command = runner.get_loop().create_task(quoit.connect_async(f"file:{directory}").incr("n"))
        runner.run(begin())
        assert _client(directory).incr("n") == 1
        server = server_of(directory)
        _kill(server)
        until(lambda: has_ended(server))
        with contextlib.closing(StartLock(directory)) as lock:
            assert not lock.take()
        with pytest.raises(redis.ConnectionError):
            _client(directory, wait=0.2).incr("n")
    assert command.cancelled()
    assert _client(directory).get("n") == b"1"


FAILS_TO_FLUSH = """
import sys
from pathlib import Path
from quoit.base.errors import DiskFault
from quoit.client.directory_server import main
from quoit.node.node import Node
from quoit.runtime.upkeep import Upkeep

def close(*_):
    raise DiskFault("a flush failed: Disk quota exceeded")

if sys.argv[2] == "flush":
    Upkeep.close = close
else:
    Node.begin_stop = close
sys.exit(main(Path(sys.argv[1]), 1000))
"""


@pytest.mark.slow
@pytest.mark.parametrize("step", ["flush", "turn"])
def test_a_server_logs_an_error_of_its_last_steps(directory: Path, step: str) -> None:
    command = [sys.executable, "-c", FAILS_TO_FLUSH, str(directory), step]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as server:
        try:
            until((directory / "sock").exists)
            client = _client(directory)
            client.set("key", "value")
        finally:
            server.terminate()
        assert b"Disk quota exceeded" in server.stderr.read()
    assert server.returncode == 1
    assert client.get("key") == b"value"


@pytest.mark.parametrize(
    "url",
    [
        "file://data?password=secret",
        "file://ada:secret@/srv/data",
        "file:?password=secret",
        "file:data?path=other&password=secret",
    ],
)
def test_a_wrong_address_is_refused_without_showing_its_password(url: str) -> None:
    with pytest.raises(ValueError, match="does not name a directory") as raised:
        quoit.connect(url)
    assert "secret" not in str(raised.value)
