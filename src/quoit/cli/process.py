"""The process of one node. It connects the node's runtime with the gateways, and runs until a signal or a
failure."""

import asyncio
import contextlib
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import structlog

from quoit.base.errors import DiskFault, QuoitError
from quoit.cli.arrival import find_others, say_if_spare, warn_of_one_copy
from quoit.cli.auto_join import explain_failure, find_refusal, replaces_lost_disk
from quoit.cli.banner import banner
from quoit.cli.config import WORKER, ServeConfig
from quoit.cli.empty_directory import check_no_file_store, check_still_there
from quoit.cli.logs import configure_logging
from quoit.cli.ready import remove_ready_file, say_ready, say_stopping
from quoit.cli.refusal import laid_out
from quoit.cli.securing import Protection, has_weak_password
from quoit.cli.shared import FAILED, OK
from quoit.cli.stop_wait import wait_while_needed
from quoit.gateways.admin.health import LEADERS_CHECK, READS_CHECK, RECORD_CHECK, readiness
from quoit.gateways.admin.log_in import setting_is_ignored
from quoit.gateways.admin.server import serve_admin
from quoit.gateways.resp.gateway import RespGateway, settings_of_process
from quoit.runtime.directory import take_over
from quoit.runtime.driver import REMOVED_HELP, Driver
from quoit.runtime.memory import share_one_heap, started
from quoit.runtime.nodes_file import view_of
from quoit.runtime.options import NodeOptions
from quoit.runtime.output import Output
from quoit.runtime.password_mark import mark_password
from quoit.runtime.ports import Sockets
from quoit.runtime.process import (
    ignore_hangup,
    run_process,
    show_stacks_on_sigquit,
    sigquit_blocked,
    start_again,
)
from quoit.runtime.threads import NO_THREADS, got_no_thread

__all__ = ["run_node"]

GRACE_S = 5.0
"""How long a stopping node may take to hand over its leaderships and answer its clients."""
OWNER_GONE_S = 10.0
"""How long a stopping worker may then take to close its storage."""
FOUNDERS_S = 3.0
"""How long a new node waits for the others before it says so, and how often it looks."""
READY_POLL_S = 0.02
_FIRST_RECORD_MS = 3_000
"""How long after its start a node that has joined is not ready without the cluster's record."""
_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)

logger = structlog.get_logger("quoit")


def run_node(
    options: NodeOptions, settings: ServeConfig, sockets: Sockets, protection: Protection
) -> int:
    """Run the node until a signal or a failure, and return the exit code. `sockets` are its ports that are
    already open."""
    share_one_heap()
    output = configure_logging(settings)
    if protection.on_command_line:
        logger.warning(
            "password_on_command_line",
            meaning="every account of this machine can see it with ps",
            help="use --password-file FILE or QUOIT_PASSWORD_FILE",
        )
    ignore_hangup()
    show_stacks_on_sigquit()
    return run_process(_Process(options, settings, sockets, output).run(protection))


class _Process:
    """The state of the process.

    asked    the number of signals to stop; the second one ends the process at once
    caught   whether such a signal has come, even if the event loop has not run since
    staying  waits after the first signal while others need this node; a signal that ends it does not count
    """

    def __init__(
        self, options: NodeOptions, settings: ServeConfig, sockets: Sockets, output: Output
    ) -> None:
        self.settings = settings
        self.output = output
        self.expects_data = options.expects_data
        self.allows_file_store = options.allows_file_store
        self.driver = Driver(options, sockets)
        self.driver.explain = partial(explain_failure, settings)
        self.asked = 0
        self.caught = False
        self.stop = asyncio.Event()
        self.staying: asyncio.Task[None] | None = None

    async def run(self, protection: Protection) -> int:
        """Start the node, serve clients until it should stop, and return the exit code."""
        loop = asyncio.get_running_loop()
        for number in _STOP_SIGNALS:
            loop.add_signal_handler(number, self._on_signal)
            signal.signal(number, partial(self._catch, signal.getsignal(number)))
            signal.siginterrupt(number, False)  # As the event loop had set it.
        if WORKER in os.environ:
            threading.Thread(target=self._end_with_owner, args=(loop,), daemon=True).start()
        loop.set_exception_handler(self._on_exception)
        stdout = Output(sys.stdout)
        try:
            admin = await self._start(protection)
        except (QuoitError, OSError) as error:
            # Returning would wait for the threads of the half-started node. Ending at once is safe, because
            # the node has served nobody and its log can recover from a crash.
            self._end(f"the node could not start: {error}", lambda: self.driver.heals)
        except RuntimeError as error:
            if not got_no_thread(error):
                raise
            self._end(f"the node could not start: {NO_THREADS}", lambda: False)
        member = self.driver.member
        view = view_of(member.config, member.peers.nodes.values())
        text = banner(view, self.settings, protection, plain=self.driver.encryption.plain)
        stdout.write(text + "\n")
        started()
        ready = loop.create_task(self._announce())
        seeking = loop.create_task(self._find_others())
        doubting = loop.create_task(self._fail_if_replaced())
        asked = loop.create_task(self.stop.wait())
        ends: list[asyncio.Future[Any]] = [asked, self.driver.failed, self.driver.removed]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        if asked.done() and self.settings.stop_wait_s and WORKER not in os.environ:
            self.staying = loop.create_task(
                wait_while_needed(member.status, self.settings.stop_wait_s)
            )
            await asyncio.wait([self.staying, *ends[1:]], return_when=asyncio.FIRST_COMPLETED)
            self.staying.cancel()
        ready.cancel()
        seeking.cancel()
        doubting.cancel()
        self._end_if_failed()
        say_stopping(self.settings.ready_file)
        if self.driver.removed.done():
            advice = REMOVED_HELP.format(node=self.driver.node.config.node_id)
            self.output.write(f"quoit: {advice}\n")
        stopping = loop.create_task(self.driver.stop(GRACE_S))
        ends = [stopping, self.driver.failed]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        self._end_if_failed()
        try:
            await stopping
        except DiskFault as error:
            reason = self.driver.directory.named(str(error))
            self._end(f"the node could not stop cleanly: {reason}", lambda: False)
        with contextlib.suppress(Exception):
            await admin.cleanup()
        return OK

    def _end_if_failed(self) -> None:
        """End the process at once if the node has failed. Its state in memory may be wrong, so it must not
        hand over or flush anything."""
        if self.driver.failed.done():
            remove_ready_file(self.settings.ready_file)
            self._end(
                f"the node stopped itself: {self.driver.failed.result()}",
                lambda: self.driver.heals or replaces_lost_disk(self.settings),
            )

    def _end(self, text: str, heals: Callable[[], bool]) -> NoReturn:
        """Write `text` after all other messages, and end the process at once. It starts again if that `heals`
        the failure, unless it was asked to stop."""
        self.output.write(f"quoit: {laid_out(text)}\n")
        self.output.finish()
        # The next run would not hear of a signal that this one catches from now on.
        for number in _STOP_SIGNALS:
            signal.signal(number, signal.SIG_DFL)
        with contextlib.suppress(QuoitError, OSError):  # The disk may have failed.
            if not self.caught and not self.stop.is_set() and heals():
                with sigquit_blocked():
                    start_again()
        os._exit(FAILED)

    async def _start(self, protection: Protection) -> Any:
        settings = self.settings
        gateway = RespGateway(settings_of_process(settings.password, settings.resp_port))
        gateway.events.later = asyncio.get_running_loop().call_later
        host = settings.listen or settings.host
        # Check before the lock, too, because taking it would create the directory.
        self._check_data(Path(settings.data_dir))
        with take_over(Path(settings.data_dir)) as lock:
            self._check_data(lock.place)
            protection.check_unchanged()
            remove_ready_file(settings.ready_file)  # A killed node leaves it behind.
            await self.driver.start(lock)
            mark_password(lock.place, has_one=bool(settings.password))
            self.driver.member.meter.follow(gateway.traffic)
            self.driver.chronicler.start(lock.place)
            gateway.access.follow(self.driver.member.users)
            gateway.access.logins.audit = self.driver.audit
            self.driver.member.commands.flushing = gateway.access.note_flush
            await self.driver.serve_clients(gateway, host, settings.resp_port)
            if settings.cluster_port:
                await self.driver.serve_clients(gateway, host, settings.cluster_port, cluster=True)
            try:
                await self.driver.serve_directory(gateway)
            except OSError as error:
                logger.warning(
                    "no_directory_socket",
                    reason=str(error),
                    meaning="`file:` clients cannot connect",
                )
        if settings.password and gateway.access.logins.is_open:
            logger.warning(
                "password_not_needed",
                meaning="the user default has the rule nopass, which overrules this node's password",
                help="give it a password with: quoit user password default",
            )
        elif await setting_is_ignored(gateway.access.logins):
            protection.password_ignored = True
            logger.warning(
                "password_ignored",
                meaning="the user default was changed; the password of this node's settings no longer works",
                help="a forgotten one is replaced with: quoit user password default --data-dir DIR",
            )
        elif has_weak_password(settings):
            logger.warning(
                "password_weak",
                meaning="the password was made from only the first word of the secret, so it may be guessed",
                help="replace it with: quoit user password default; then repeat that with --drop-old",
            )
        return await serve_admin(
            self.driver, settings.admin_host, settings.admin_port, settings.password,
            self.driver.sockets.get(settings.admin_port, ()), gateway.keepalive,
            self.driver.encryption, self.driver.audit, gateway.access.logins,
            lambda: gateway.connect(self.driver), stalls=self.driver.stalls,
        )  # fmt: skip

    def _check_data(self, place: Path) -> None:
        if self.expects_data:
            check_still_there(self.settings, place)
        if not self.allows_file_store:
            check_no_file_store(self.settings, place)

    def _catch(self, loops_handler: Any, number: int, frame: object) -> None:
        self.caught = True
        loops_handler(number, frame)

    def _on_signal(self) -> None:
        if self.staying is not None and self.staying.cancel():
            return
        self.asked += 1
        self.stop.set()
        if self.asked > 1:
            os._exit(FAILED)

    def _end_with_owner(self, loop: asyncio.AbstractEventLoop) -> None:
        """Stop this worker when its standard input ends, which means that the supervisor wants it to stop or
        is gone. This runs in a thread, so that it also ends a worker whose event loop hangs."""
        while os.read(0, 1):
            pass
        with contextlib.suppress(RuntimeError):  # The loop has ended.
            loop.call_soon_threadsafe(self.stop.set)
        time.sleep(GRACE_S + OWNER_GONE_S)
        os._exit(FAILED)

    def _on_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Log an exception that nobody caught. It concerns a single connection, which the event loop closes.
        The driver catches exceptions in the node and stops it."""
        logger.error("uncaught", what=context.get("message"), exc_info=context.get("exception"))

    async def _find_others(self) -> None:
        if self.settings.join:
            await find_others(self.driver, self.settings.join)
            await warn_of_one_copy(self.driver.member)
            if self.driver.sockets:  # Only a new node has open sockets.
                await say_if_spare(self.driver)

    async def _fail_if_replaced(self) -> None:
        """Stop a founder with an empty directory if its number has had another one. Its next start joins."""
        member = self.driver.member
        if self.settings.auto_join and member.config.node_id in member.config.founders:
            directory = member.directories()[member.config.node_id]
            refusal = await find_refusal(
                self.settings, directory, lambda: bool(member.cluster.state.nodes)
            )
            if refusal is not None:
                self.driver.connections.peer_refuses(*refusal)

    async def _announce(self) -> None:
        """Wait until the node can serve clients, and announce it. Log which nodes a new cluster waits for."""
        told: list[str] = []
        look_s = time.monotonic() + FOUNDERS_S
        while not self._serves_data():
            await asyncio.sleep(READY_POLL_S)
            if time.monotonic() < look_s:
                continue
            look_s = time.monotonic() + FOUNDERS_S
            missing = self.driver.member.status().missing_founders
            if missing and missing != told:
                told = missing
                logger.warning(
                    "waits_for_nodes",
                    nodes=missing,
                    meaning="a new cluster begins when all of its nodes have met",
                )
        logger.info(
            "ready", node=self.driver.member.config.own.name, resp_port=self.settings.resp_port
        )
        say_ready(self.settings.ready_file)
        others = [peer.name for peer in self.driver.member.status().peers if peer.cluster_port]
        if others and not self.settings.cluster_port:
            logger.warning(
                "no_cluster_port",
                nodes_with_one=others,
                meaning="clients of Redis Cluster may count keys twice; start this node with --cluster-port",
            )

    def _serves_data(self) -> bool:
        member = self.driver.member
        status, founders = member.status(), member.config.founders
        has_joined = bool(founders) and status.node_id not in founders
        # The record brings the cluster's level, and its leader may connect later than those of the shards.
        if has_joined and not member.cluster.state.nodes and status.uptime_ms < _FIRST_RECORD_MS:
            return False
        checks = readiness(status, False)
        # systemd stops a node that does not become ready in time. A node that restarts while the cluster's
        # record has no leader can still serve clients, so it must not wait for that leader.
        checks.pop(RECORD_CHECK)
        # Nor must it wait for the voter whose absence has stopped write-all's reads. No restart would help.
        checks.pop(READS_CHECK)
        # Nor must a write-all voter wait for a majority. It names no leader without one, but answers reads.
        checks[LEADERS_CHECK] = all(shard.leader or shard.self_elected for shard in status.shards)
        return all(checks.values())
