"""`quoit serve --workers N`: the supervisor of a machine's workers. Each worker is an ordinary node in its
own process.

A worker stops when its standard input ends. That is a pipe which only the supervisor holds, so the workers
also stop when the supervisor is killed. Signals would not work as well: systemd and terminals send them to
the workers, too, and a second signal ends a node at once.
"""

import asyncio
import contextlib
import os
import signal
import sys
import time
import warnings
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import structlog

from quoit.base.errors import QuoitError
from quoit.cli.banner import machine_banner
from quoit.cli.config import JOINER, WORKER, ServeConfig
from quoit.cli.interpreter import python
from quoit.cli.join import is_removed, is_shut_out
from quoit.cli.listening import known_cluster
from quoit.cli.logs import configure_logging
from quoit.cli.ready import NOTIFY, remove_ready_file, say_ready, say_stopping
from quoit.cli.securing import Protection
from quoit.cli.shared import CONNECT, FAILED, OK
from quoit.cli.worker_settings import Worker, remember_workers
from quoit.runtime.disk import survived
from quoit.runtime.output import Output, write_now
from quoit.runtime.paths import may_exist
from quoit.runtime.process import ignore_hangup, sigquit_blocked

__all__ = ["marked", "run_workers"]

BACKOFF_FIRST_S = 0.5
BACKOFF_MAX_S = 10.0
STEADY_S = 30.0
"""After a worker has run this long, the delay before its next restart is short again."""
STOP_S = 20.0
"""The supervisor kills workers that have not stopped after this time. Workers end by themselves sooner."""
KILLED_S = 5.0
"""How long the supervisor then waits for them. The kernel ends no process that waits for a disk."""
_POLL_S = 0.05
_NOT_ADDED = "see its error above; the other workers go on, and the next start tries again"
_NOT_YET = "see its error above; the other workers go on, and this one will try again"
_DATA_GONE = "the directories of all workers were deleted or moved, so they are not started again"

logger = structlog.get_logger("quoit")


def run_workers(
    workers: list[Worker], settings: ServeConfig, protection: Protection | None = None
) -> int:
    """Run the workers until a signal, and return the exit code. `settings` are those of the machine."""
    output = configure_logging(settings)
    ignore_hangup()
    number = workers[0].config.node_id
    settings = msgspec.structs.replace(settings, node_id=number and number - workers[0].place)
    try:
        remember_workers(settings)
    except (QuoitError, OSError) as error:
        write_now(sys.stderr, f"quoit: the workers could not start: {error}\n")
        return FAILED
    return asyncio.run(_Supervisor(workers, settings, output, protection).run())


def marked(name: str, line: bytes) -> bytes:
    """Add the worker's name to a line of its output. JSON remains JSON."""
    if line.startswith(b'{"'):
        return b'{"worker": %s, %s\n' % (msgspec.json.encode(name), line[1:])
    return b"%s | %s\n" % (name.encode(), line)


class _Process:
    """The process of a worker, which may be restarted.

    up        set as soon as the worker has started once
    begins    whether the process has not started to serve clients so far
    has_started  whether the latest process began to serve clients before it was asked to stop
    wait_s    the delay before the restart after the next crash
    shut_out  whether the cluster had removed or refused the worker when it last ended, or it could not be
              added; the machine does without it then
    has_data  whether the worker had run before the supervisor started
    has_served  whether it has served clients since then, so that it must have data now
    was_emptied  whether these have vanished, and it has not become ready with its new directory since
    is_kept   whether it runs, or will be started again
    is_late   whether it has failed to join, and has not started since
    number    its number when the supervisor started; 0 if it had none, or if that could not be read
    """

    def __init__(self, worker: Worker, output: Output) -> None:
        self.worker = worker
        self.output = output
        self.name = worker.name
        self.ready_file = Path(worker.config.ready_file)
        self.process: Process | None = None
        self.up = asyncio.Event()
        self.begins = False
        self.has_started = False
        self.wait_s = BACKOFF_FIRST_S
        self.shut_out = False
        self.is_kept = True
        self.is_late = False
        self.has_served = self.was_emptied = False
        self.has_data = may_exist(Path(worker.config.data_dir, "node.json"))
        self.number = worker.config.node_id
        with contextlib.suppress(QuoitError, OSError):  # The worker reports that.
            if not self.number and (view := known_cluster(worker.config.data_dir)):
                self.number = view.own

    @property
    def may_found(self) -> bool:
        """Whether the worker may start without data and without `join`. One that has had data never may,
        because the other founders can have lost theirs, too. So a store can be created only if no founder had
        data when the machine started, and empty_directory.py checks that start."""
        worker = self.worker
        return worker.is_new and not (worker.is_joiner or self.has_data or self.has_served)

    async def run(self, log_format: str) -> int:
        """Start the worker, wait until it ends, and return its exit code, which is negative after a
        signal."""
        self.has_started = False
        # A killed worker leaves its file behind, and the new one is not ready yet.
        self.ready_file.unlink(missing_ok=True)
        environment = {key: value for key, value in os.environ.items() if key != NOTIFY}
        environment[WORKER] = "1" if self.may_found else JOINER
        with sigquit_blocked():
            process = await asyncio.create_subprocess_exec(
                *python(), "-m", "quoit", "serve", *self.worker.words, "--log-format", log_format,
                stdin=PIPE, stdout=PIPE, stderr=PIPE, env=environment,
                # Ctrl-C then reaches only the supervisor, which asks the workers to stop.
                start_new_session=True,
            )  # fmt: skip
        self.process = process
        self.begins = True
        try:
            await asyncio.gather(
                _lines(process.stdout, self._started),
                _lines(process.stderr, self._say),
            )
            return await process.wait()
        finally:
            self.process = None

    def _started(self, line: bytes) -> None:
        self.has_started = self.has_started or self.begins
        self.begins = False
        self.has_served = True
        if self.is_late:
            self.shut_out = self.is_late = False
        self.up.set()

    def _say(self, line: bytes) -> None:
        # The reader of standard error may have stopped, and the supervisor must not wait for it.
        self.output.write(marked(self.name, line).decode(errors="replace"))

    @property
    def ready(self) -> bool:
        """Whether the worker can serve clients."""
        return self.process is not None and self.ready_file.exists()

    def ask_to_stop(self) -> None:
        """Let the worker hand over its leaderships and end."""
        if self.process is None or self.process.stdin is None:
            return
        self.process.stdin.close()
        if self.begins:
            # It looks at its standard input only when it has loaded its program, which takes long on a busy
            # machine. A signal ends it at once until then, and means the same afterwards.
            self.begins = False
            with contextlib.suppress(ProcessLookupError):
                self.process.terminate()

    def kill(self) -> None:
        if self.process is not None:
            with contextlib.suppress(ProcessLookupError):
                self.process.kill()


async def _lines(stream: asyncio.StreamReader | None, take: Callable[[bytes], None]) -> None:
    rest = b""
    while stream is not None and (data := await stream.read(65_536)):
        *lines, rest = (rest + data).split(b"\n")
        for line in lines:
            take(line)
    if rest:
        take(rest)


@contextlib.contextmanager
def _watching_without_threads() -> Iterator[None]:
    """Let asyncio wait for processes through descriptors, as it does by itself from Python 3.12. Otherwise it
    starts a thread after each process, and loses track of that process if the system allows no thread."""
    if sys.version_info >= (3, 12) or not _has_pidfd():
        yield
        return
    watcher = asyncio.PidfdChildWatcher()
    watcher.attach_loop(asyncio.get_running_loop())
    asyncio.set_child_watcher(watcher)
    try:
        yield
    finally:
        # asyncio warns of a worker that could not be killed, but standard error may be on the hanging disk.
        with warnings.catch_warnings(action="ignore"):
            asyncio.set_child_watcher(None)  # type: ignore[arg-type]


def _has_pidfd() -> bool:
    try:
        os.close(os.pidfd_open(os.getpid()))
    except (AttributeError, OSError):  # Linux has them from 5.3, and a container may forbid them.
        return False
    return True


class _Supervisor:
    """Runs all workers of the machine.

    asked  the number of signals to stop; the second one ends everything at once
    code   the exit code
    stdout  takes the banner. Its thread starts before the workers, which may use up all that are allowed
    """

    def __init__(
        self,
        workers: list[Worker],
        settings: ServeConfig,
        output: Output,
        protection: Protection | None = None,
    ) -> None:
        self.protection = protection
        self.settings = settings
        self.processes = [_Process(worker, output) for worker in workers]
        for process in self.processes:
            process.shut_out = self._is_shut_out(process)
        self.asked = 0
        self.code = OK
        self.stdout = Output(sys.stdout)
        self.stop = asyncio.Event()
        self.log_format = settings.log_format
        if self.log_format == "auto":
            # The supervisor must decide this, because the output of workers is a pipe.
            self.log_format = "text" if sys.stderr.isatty() else "json"

    async def run(self) -> int:
        """Run the workers until they should stop, and return the exit code."""
        with _watching_without_threads():
            return await self._run()

    async def _run(self) -> int:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_signal)
        loop.add_signal_handler(signal.SIGQUIT, self._pass_on, signal.SIGQUIT)
        # The parent may have ignored this signal. The kernel would then discard the workers' exit codes.
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        remove_ready_file(self.settings.ready_file)  # A killed supervisor leaves it behind.
        keeping = asyncio.gather(*(self._keep(process) for process in self.processes))
        greeting = loop.create_task(self._greet())
        stopping = loop.create_task(self._stop_all())
        await asyncio.wait((keeping, stopping), return_when=asyncio.FIRST_COMPLETED)
        if stopping.done():
            await stopping
            await asyncio.wait((keeping,), timeout=KILLED_S)
        if keeping.done():
            await keeping
        greeting.cancel()
        stopping.cancel()
        say_stopping(self.settings.ready_file)
        return self.code

    def _on_signal(self) -> None:
        self.asked += 1
        self.stop.set()
        if self.asked > 1:
            self.code = FAILED
            for process in self.processes:
                process.kill()

    def _pass_on(self, number: int) -> None:
        for process in self.processes:
            if process.process is not None:
                with contextlib.suppress(ProcessLookupError):
                    process.process.send_signal(number)

    def _is_shut_out(self, process: _Process) -> bool:
        machine = [one.worker.config.data_dir for one in self.processes]
        config = process.worker.config
        is_gone = process.was_emptied and not config.join and is_removed(process.number, machine)
        return is_gone or is_shut_out(config.data_dir, machine)

    @property
    def _members(self) -> list[_Process]:
        """The workers that were not removed or refused, and have not failed to join."""
        return [process for process in self.processes if not process.shut_out]

    @property
    def _needed(self) -> list[_Process]:
        """The workers for which the machine goes on. Without members, these are the removed ones that have
        not failed yet, because the cluster may have taken one of them back."""
        return self._members or [one for one in self.processes if one.is_kept and not one.is_late]

    def _is_being_added(self, process: _Process) -> bool:
        """Whether the worker has yet to join, and other workers of this machine already have data."""
        joins = bool(self.settings.join) and not (process.has_data or process.up.is_set())
        return joins and any(other.has_data for other in self._members)

    def _are_up(self) -> bool:
        return all(process.up.is_set() for process in self._members)

    def _has_lost_data(self) -> bool:
        """Whether the directories of all workers have vanished, so that none of them can go on."""
        with contextlib.suppress(OSError):  # The worker reports that.
            has_data = False
            for one in self.processes:
                if not may_exist(Path(one.worker.config.data_dir, "node.json")):
                    one.was_emptied = one.has_served
                elif one.ready or not one.was_emptied:
                    has_data = True
            return any(one.has_served for one in self.processes) and not has_data
        return False

    def _may_start(self, process: _Process) -> bool:
        """Whether the supervisor goes on. Ends it if all data have vanished."""
        if not self.stop.is_set() and self._has_lost_data():
            logger.error("worker_not_started", worker=process.name, reason=_DATA_GONE)
            self._end(FAILED)
        return not self.stop.is_set()

    async def _watch_restart(self, process: _Process) -> None:
        """Look at the directories until the worker is ready. A slow deletion goes on while it loads its
        program, and nobody could tell afterwards that its directory is a new one."""
        with contextlib.suppress(OSError):  # The worker reports that.
            while self._may_start(process):
                if process.ready:
                    process.was_emptied = False
                    return
                await asyncio.sleep(_POLL_S)

    async def _run_once(self, process: _Process) -> int:
        if not process.has_served:
            return await process.run(self.log_format)
        watching = asyncio.create_task(self._watch_restart(process))
        try:
            return await process.run(self.log_format)
        finally:
            watching.cancel()

    async def _keep(self, process: _Process) -> None:
        """Run a worker and restart it after each crash, until the supervisor stops."""
        # A removed worker asks the running nodes whether `quoit node recommission` has taken it back.
        while process.shut_out and not self._are_up() and not self.stop.is_set():
            await asyncio.sleep(_POLL_S)
        while self._may_start(process):
            began = time.monotonic()
            try:
                code = await self._run_once(process)
                how = _how(code)
            except (OSError, RuntimeError) as error:
                # The machine has too little memory, or too many processes or threads. The other workers must
                # go on.
                code, how = FAILED, f"it could not be started: {error}"
                if not process.up.is_set():
                    logger.error("worker_not_started", worker=process.name, reason=str(error))
            if self.stop.is_set():
                # systemd sends SIGTERM to the workers, too. One that has almost ended does not catch it.
                if self.code == OK and process.has_started and code not in (OK, -signal.SIGTERM):
                    logger.error("worker_crashed", worker=process.name, how=how)
                    self.code = FAILED
                break
            process.shut_out = self._is_shut_out(process)
            has_others = any(other is not process for other in self._needed)
            if code == OK or (process.shut_out and has_others):
                logger.warning("worker_stopped", worker=process.name)
                break
            if code > 0 and (process.is_late or self._is_being_added(process)):
                process.shut_out = process.is_late = True
                if await self._may_join_later(process, code):
                    continue
                break
            if code > 0 and (process.shut_out or not process.up.is_set()):
                # The worker has printed the reason, and a restart would fail in the same way.
                self._end(code)
                break
            if time.monotonic() - began >= STEADY_S:
                process.wait_s = BACKOFF_FIRST_S
            logger.error(
                "worker_crashed", worker=process.name, how=how, restart_in_s=process.wait_s
            )
            await self._pause(process)
        process.is_kept = False

    async def _may_join_later(self, process: _Process, code: int) -> bool:
        """Report a failed join, and wait for the next attempt if there is one. A refusal is final: the worker
        would otherwise join as soon as somebody decommissions the node whose name it wants."""
        reason = _NOT_YET if code == CONNECT else _NOT_ADDED
        logger.error("worker_not_started", worker=process.name, reason=reason)
        if code != CONNECT:
            return False
        await self._pause(process)
        return any(other.is_kept for other in self._members)

    async def _pause(self, process: _Process) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.stop.wait(), process.wait_s)
        process.wait_s = min(2 * process.wait_s, BACKOFF_MAX_S)

    def _end(self, code: int) -> None:
        if not self.stop.is_set():
            self.code = code
            self.stop.set()

    async def _stop_all(self) -> None:
        await self.stop.wait()
        say_stopping(self.settings.ready_file)
        deadline = time.monotonic() + STOP_S
        while time.monotonic() < deadline:
            # Repeat this, because a worker may have been starting just now.
            for process in self.processes:
                process.ask_to_stop()
            await asyncio.sleep(_POLL_S)
        for process in self.processes:
            if process.process is not None:
                logger.error("worker_killed", worker=process.name, reason="it did not stop in time")
                self.code = self.code or FAILED
                process.kill()

    async def _greet(self) -> None:
        def awaited() -> list[_Process]:
            return self._needed or self.processes

        while not all(process.up.is_set() for process in awaited()):
            await asyncio.sleep(_POLL_S)
        try:
            self._show_banner(awaited())
        except (QuoitError, OSError) as error:  # The workers serve clients all the same.
            logger.warning("no_banner", reason=survived(error))
        while not all(process.ready for process in awaited()):
            await asyncio.sleep(_POLL_S)
        if self.stop.is_set():
            return  # Nothing would take the announcement back until the last worker has ended.
        logger.info("ready", workers=[process.name for process in awaited()])
        say_ready(self.settings.ready_file)

    def _show_banner(self, processes: list[_Process]) -> None:
        configs = [_as_known(process.worker.config) for process in processes]
        view = known_cluster(configs[0].data_dir)
        if view is not None:
            text = machine_banner(view, configs, self.settings, self.protection)
            self.stdout.write(text + "\n")


def _as_known(config: ServeConfig) -> ServeConfig:
    """The worker's settings with the number and name that it got from the cluster, if it has joined one."""
    view = known_cluster(config.data_dir)
    own = next((node for node in view.nodes if node.id == view.own), None) if view else None
    if own is None:
        return config
    return msgspec.structs.replace(config, node_id=own.id, name=own.name)


def _how(code: int) -> str:
    if code >= 0:
        return f"exit code {code}"
    try:
        return f"killed by {signal.Signals(-code).name}"
    except ValueError:
        return f"killed by signal {-code}"
