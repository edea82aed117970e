"""The background server of a directory that the processes of a machine share.

The first client starts it (directory.py, __main__.py). It ends when it has had no clients for a while.
"""

import asyncio
import contextlib
import logging
import os
import re
import signal
import sys
import time
from pathlib import Path
from typing import TextIO, cast

import msgspec
import structlog

from quoit.base.errors import BadRequest, DiskFault, EngineDamaged, QuoitError
from quoit.base.slots import META_SHARD
from quoit.client.server_log import REASON_MARK
from quoit.gateways.resp.gateway import RespGateway, settings_of_process
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.audit import OptionalAudit
from quoit.runtime.chronicle_files import has_chronicle
from quoit.runtime.directory import DirectoryLock, connected_socket
from quoit.runtime.disk import PatientDisk
from quoit.runtime.driver import Driver
from quoit.runtime.foreign_data import keep_foreign_data
from quoit.runtime.memory import share_one_heap, started
from quoit.runtime.nodes_file import config_of, read_view
from quoit.runtime.options import NodeOptions
from quoit.runtime.output import Output
from quoit.runtime.password_mark import had_password
from quoit.runtime.paths import exists, is_file
from quoit.runtime.process import run_process, start_again
from quoit.runtime.sealed_directory import advice_for_copy, is_sealed
from quoit.runtime.threads import NO_THREADS, got_no_thread
from quoit.wire.handshake import PROTOCOL

__all__ = ["log_to", "main"]

_STDOUT = 1
_IDLE_POLL_S = 0.1
_LEVEL_S = 10.0
"""How long to wait until the node knows the level at which its directory is sealed."""
_FIRST_S = 10.0
"""The server waits at least this long for its first client."""
_LEADER_POLL_S = 0.001
_LOCK_POLL_S = 0.01
_LOCK_S = 20.0
_NO = ("", "0", "false", "no", "off")


def main(directory: Path, idle_s: float) -> int:
    """Serve the directory until it has had no clients for `idle_s` seconds, and return the exit code. If no
    server can run, write the reason to standard output, which the client that started this process reads."""
    share_one_heap()
    output = log_to(sys.stderr)
    try:
        lock = _lock(directory)
        if lock is not None:
            options = _options(directory)
            keep_foreign_data(directory, lambda text: output.write(f"{text}\n"))
            run_process(_serve(options, lock, idle_s, output))
    except (QuoitError, OSError) as error:
        _tell_client(str(error))
        return 1
    except RuntimeError as error:
        if not got_no_thread(error):
            raise
        _tell_client(NO_THREADS)
        return 1
    finally:
        output.finish()
    return 0


def _tell_client(reason: str) -> None:
    with contextlib.suppress(OSError):
        os.write(_STDOUT, REASON_MARK + reason.encode(errors="backslashreplace"))


def log_to(stream: TextIO) -> Output:
    """Log to `stream`, which is a file in the directory. So the disk may be full, and the server goes on
    then. Call `finish` of the result before the process ends."""
    output = Output(stream)
    structlog.configure(
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            structlog.processors.JSONRenderer(),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
        logger_factory=structlog.WriteLoggerFactory(cast(TextIO, output)),
    )
    return output


def _lock(directory: Path) -> DirectoryLock | None:
    """Lock the directory, after waiting for a server that is ending. Returns None if another process serves
    the directory. Raises BadRequest if one holds the lock without serving."""
    if is_sealed(directory):
        if advice_for_copy(directory):
            raise BadRequest(f"it is a copy whose files are not encrypted; use {directory}/sealed")
        raise BadRequest(
            f"it is encrypted; start its node with the key, and use {directory}/sealed"
        )
    end = time.monotonic() + _LOCK_S
    while True:
        try:
            return DirectoryLock(directory, yields=True)
        except BadRequest:
            with contextlib.suppress(OSError):
                connected_socket(directory).close()
                return None
        if time.monotonic() > end:
            raise BadRequest(
                "another process has locked it but does not serve it; it may be an older version of quoit, "
                "or run on another machine; stop that process"
            )
        time.sleep(_LOCK_POLL_S)


def _options(directory: Path) -> NodeOptions:
    """The options of the node to which the directory belongs, or of a new node like that of a plain `quoit
    serve`. The node listens on no port, so this raises BadRequest if it has peers."""
    own = PeerAddress(1, "n1")
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(own,))
    # After a failed read, the copy would count, and it may lack the peers.
    view = read_view(PatientDisk(str(directory)))
    if view is not None:
        if len(view.nodes) > 1:
            # A worker that is started by hand lacks the password and the secret of its machine.
            _refuse_worker(directory)
            raise BadRequest(
                "it belongs to a node of a cluster; start that node, and clients can use the directory: "
                f"quoit serve --data-dir {directory}"
            )
        config = config_of(view, view.nodes[0])
    elif exists(directory / "workers.json"):
        raise BadRequest("it belongs to `quoit serve --workers`; connect to the workers' ports")
    else:
        # The worker would take a new store for its own, and serve it in place of the cluster's data.
        _refuse_worker(directory)
    # Nobody can undo a seal, so an unclear value holds the level.
    holds_level = os.environ.get("QUOIT_HOLD_LEVEL", "").strip().lower() not in _NO
    # A new directory has no older release to go back to.
    if holds_level and exists(directory / "node.json"):
        config = msgspec.structs.replace(config, hold_level=True)
    return NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0)


def _refuse_worker(directory: Path) -> None:
    """Raise BadRequest if this is the directory of a worker."""
    if _is_of_a_worker(directory) or _is_of_a_worker(directory.resolve()):
        raise BadRequest(
            "it belongs to a worker of `quoit serve --workers` that does not run; connect to the other "
            "workers' ports, or restart that command"
        )


def _is_of_a_worker(directory: Path) -> bool:
    """Whether `quoit serve --workers` uses this directory. A program may have a workers.json of its own."""
    file = directory.parent / "workers.json"
    if not (re.fullmatch(r"worker-\d+", directory.name) and is_file(file)):
        return False
    return file.read_bytes().startswith(b'{"node_id":')


async def _serve(options: NodeOptions, lock: DirectoryLock, idle_s: float, output: Output) -> None:
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    driver = Driver(options)
    gateway = RespGateway(settings_of_process())
    gateway.events.later = asyncio.get_running_loop().call_later
    try:
        await driver.start(lock)
    except EngineDamaged:
        if driver.heals:
            output.finish()
            start_again()
        raise
    # Old data can name a peer that has left.
    driver.member.unserved.ignores_peers = True
    replicas = driver.node.replicas
    while len(driver.node.serving) < len(replicas) and not (stop.is_set() or driver.failed.done()):
        if _needs_peers(driver):
            raise BadRequest(
                "its data are damaged or incomplete, and no other node can repair them; restore a copy "
                "of the directory"
            )
        if driver.member.unserved.text:
            raise BadRequest(driver.member.unserved.text)
        await asyncio.sleep(_LEADER_POLL_S)
    if stop.is_set():
        await driver.stop()
        return
    # A client whose last server was killed may send a write again, which only this level recognizes.
    # A new store waits for the newest one, or the change feed would lack its first writes.
    levels, until_s = driver.member.levels, time.monotonic() + _LEVEL_S
    is_empty = not any(one.state.seq for one in replicas.values() if one.id != META_SHARD)
    is_new = is_empty and levels.since_us(driver.clock.now_us()) >= options.node.way_back_us
    will_rise = is_new and not options.node.hold_level
    while driver.member.commands.level < (PROTOCOL if will_rise else levels.sealed):
        if stop.is_set() or driver.failed.done() or time.monotonic() > until_s:
            break
        await asyncio.sleep(_LEADER_POLL_S)
    # This server may end before it could measure the age of any receipt.
    for replica in replicas.values():
        replica.receipts.forgetting.trust_wall_clock(driver.clock.wall_ms(), driver.clock.now_us())
    gateway.access.logins.lacks_password = had_password(lock.place)
    if has_chronicle(lock.place) or os.path.isdir(driver.audit.place):
        gateway.access.logins.audit = OptionalAudit(driver.audit)
        driver.member.commands.flushing = gateway.access.note_flush
    await driver.serve_directory(gateway)
    _leave_client()
    started()
    busy_s, received = time.monotonic(), 0
    while not (stop.is_set() or driver.failed.done()):
        if gateway.clients or gateway.connections_received != received:
            busy_s, received = time.monotonic(), gateway.connections_received
        elif not _has_work(driver) and time.monotonic() - busy_s >= max(
            idle_s, 0 if gateway.connections_received else _FIRST_S
        ):
            break
        await asyncio.sleep(_IDLE_POLL_S)
    if driver.failed.done():
        output.write(f"the server stopped itself: {driver.failed.result()}\n")
        output.finish()
        # The node's state in memory may be wrong, so do not shut down in the usual way.
        os._exit(1)
    # This closes the socket at once. A client that has just connected still waits for the reply to its HELLO,
    # so it has not sent a write and can safely try again.
    try:
        await driver.stop()
    except (QuoitError, OSError) as error:
        # No client reads the standard output any more.
        output.write(f"the server could not end cleanly: {error}\n")
        raise
    if driver.failed.done():
        raise DiskFault(driver.failed.result())  # The driver has logged it.


def _needs_peers(driver: Driver) -> bool:
    """Whether a replica waits for a leader to repair it. That of a merged shard does not count, because the
    node removes it. Without record.json, the node knows of merges only once the meta shard serves."""
    replicas = driver.node.replicas
    waiting = [one.id for one in replicas.values() if one.core.damaged or one.core.incomplete]
    if META_SHARD in replicas and META_SHARD not in driver.node.serving:
        return META_SHARD in waiting
    return not all(map(driver.member.cluster.state.has_ended, waiting))


def _has_work(driver: Driver) -> bool:
    """Whether a server without clients must stay. The pending commands include the pushes that put back what
    was popped for a client that has gone (node/services/returning.py)."""
    return driver.erasure.is_running or driver.node.pending > 0


def _leave_client() -> None:
    """Close the pipe to the client that started this process."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, _STDOUT)
    os.close(nowhere)
