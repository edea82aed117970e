"""Each file operation of a whole start of `quoit serve` fails in turn, and then the disk works again. Either
the start stops with an error and the next one is unharmed, or it ends as it does without the fault.

This covers the main thread from the first look at the directory until clients can connect. For a damaged
directory, see tests/unit/runtime/test_each_failed_operation.py."""

import asyncio
import builtins
import errno
import inspect
import io
import os
import shutil
import sys
import threading
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from quoit.base.errors import QuoitError
from quoit.cli import process, serve
from quoit.cli.credentials import Credentials, known
from quoit.cli.listening import PORTS, close_all
from quoit.cli.ports import choose
from quoit.runtime import opening, pem
from quoit.runtime.authority import fingerprint_of
from quoit.runtime.certificates import Certificates
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import read_view, write_view
from quoit.runtime.record_file import read_record, write_record
from quoit.runtime.upgraded_file import write_upgraded
from quoit.storage.identity import seal
from quoit.storage.peer_marks import PeerMark, PeerMarks, write_peer_marks
from quoit.wire.handshake import PROTOCOL
from tests.unit.runtime.test_driver import Client, until
from tests.unit.runtime.test_each_failed_operation import CALLS, hurry

UPGRADED_MS = 1_600_000_000_000
STEADY = ("node.json", "nodes.json", "erased.json", "secret", "password", "has-password")
"""The files whose content after a start does not depend on time or chance."""


class Fault:
    """seen     the operations so far. Each is a call, its file, and the lines of quoit that have led to it
    targets  the operations that have yet to fail, once each
    code     their error number
    opened   the descriptors that were opened
    """

    def __init__(self, targets=(), code=0):
        self.seen = {}
        self.targets = set(targets)
        self.code = code
        self.opened = set()

    @contextmanager
    def active(self):
        with pytest.MonkeyPatch.context() as patch:
            for owner, name in [(io, "open"), (builtins, "open"), *((os, one) for one in CALLS)]:
                patch.setattr(owner, name, partial(self._call, name, getattr(owner, name)))
            yield

    def _call(self, name, real, file, *args, **named):
        if threading.current_thread() is not threading.main_thread():
            return real(file, *args, **named)
        lines, frame = [], sys._getframe()
        while (frame := frame.f_back) and frame.f_code is not start.__code__:
            if frame.f_globals.get("__name__", "").startswith("quoit."):
                lines.append(f"{frame.f_code.co_name}:{frame.f_lineno}")
        last = "" if isinstance(file, int) else os.path.basename(file).strip("0123456789")
        operation = (name, last, *lines)
        if lines:
            self.seen[operation] = None
        if operation in self.targets:
            self.targets.remove(operation)
            raise OSError(self.code, os.strerror(self.code), last)
        result = real(file, *args, **named)
        if isinstance(result, int) and name == "open":
            self.opened.add(result)
        return result


def start(place, flags, fault, then):
    """The result of `then` for the started node, or None if the start has stopped with an error."""
    prepared = []

    async def run(options, settings, sockets, protection):
        node = process._Process(options, settings, sockets, Mock())
        try:
            with fault.active():
                await node._start(protection)
        except (QuoitError, OSError):
            return None
        else:
            return None if node.driver.failed.done() else await then(node)
        finally:
            await end(node.driver)
            close_all(sockets)

    vars(known).update(vars(Credentials()))
    try:
        with pytest.MonkeyPatch.context() as patch, fault.active():
            patch.setattr(process, "run_node", lambda *given: prepared.extend(given))
            serve.serve(data_dir=str(place), **flags)
        return asyncio.run(run(*prepared)) if prepared else None
    finally:
        # A start that fails leaves its files open, because the process ends.
        for fd in fault.opened:
            with suppress(OSError):
                if Path(os.readlink(f"/proc/self/fd/{fd}")).is_relative_to(place):
                    os.close(fd)


async def end(driver):
    """Release what the node has, however far its start has come, and write nothing more."""
    driver.runner.ended = True
    if driver._watch is not None:
        driver._watch.cancel()
    for port in driver.client_servers:
        port.close()
    for part in ("pulse", "encryption", "connections", "log_writer", "chronicler"):
        if hasattr(driver, part) and inspect.isawaitable(stopped := getattr(driver, part).stop()):
            await stopped
    for executor in (driver._executor, driver._noter, driver._reader):
        executor.shutdown()
    for part in ("log", "engine"):
        with suppress(AttributeError):
            getattr(driver.directory, part).close()


async def state(node):
    driver = node.driver
    directory, place = driver.directory, Path(node.settings.data_dir)
    driver.audit.record("test", "test")
    lines = b"".join(map(driver.audit.read, driver.audit.files())).splitlines()
    return {
        **msgspec.structs.asdict(node.settings),
        **msgspec.structs.asdict(driver.options.node),
        "upgraded_us": directory.upgraded_ms,
        "options": (driver.options.tls, driver.options.secured, driver.options.expects_data),
        "record": driver.member.cluster.state,
        "peers": driver.member.links.guard.marks_to_save(),
        "known": directory.log._known,
        "damage": (directory.lost, driver.member.mended, driver.member.rebuilding),
        "history": (
            directory.log.old.wanted_ms,
            [one.number for one in directory.log.old.segments],
        ),
        "erased": driver.erasure.begun_ms,
        "audit": (driver.audit.head[0], len(lines), lines[:-1]),
        "data": list(directory.engine.scan(b"", b"\xff")),
        "entries": directory.log.last_indexes()[0],
        "authorities": list(map(fingerprint_of, pem.certificates(pem.read(f"{place}/ca.pem"), ""))),
        **{name: (place / name).exists() and (place / name).read_bytes() for name in STEADY},
    }


async def work(node):
    """Write enough for the history, and leave a line in the audit log and some entries in the log."""
    driver = node.driver
    client, disk = Client(driver), driver.member.disk
    await client.insist("SET", "old", "1")
    driver.member.retention.want()
    await until(lambda: disk.log.old._bytes_max and driver.member.cluster.state.nodes)
    await driver.erasure._erase()
    await client.insist("SET", "new", "1")
    driver.audit.record("test", "test")
    driver.notes.record()
    return True


def fill(place, flags):
    """Give the directory every kind of file. The copies are outdated, as after a crash between two renames,
    so a start that takes one for the file ends in another state."""
    place.mkdir()
    (place / "secret").write_text("s" * 32)
    (place / "password").write_text("p" * 32)
    disk = RealDisk(str(place))

    async def unsealed(node):
        return (place / "node.json").read_bytes()

    copy = start(place, flags, Fault(), unsealed)
    assert start(place, flags, Fault(), work)
    assert list(place.glob("log/*.old"))
    seal(disk, PROTOCOL)
    (place / "node.json.copy").write_bytes(copy)
    view, record = read_view(disk), read_record(disk)
    copy = (place / "nodes.json").read_bytes()
    write_view(
        disk,
        msgspec.structs.replace(
            view, nodes=(msgspec.structs.replace(view.nodes[0], name="renamed"),)
        ),
    )
    (place / "nodes.json.copy").write_bytes(copy)
    copy = (place / "record.json").read_bytes()
    write_record(disk, msgspec.structs.replace(record, version=record.version + 1))
    (place / "record.json.copy").write_bytes(copy)
    write_peer_marks(disk, PeerMarks({2: PeerMark(1, 1, 1)}))
    write_upgraded(disk, UPGRADED_MS, (place / "lock").stat().st_mtime_ns)
    (place / "has-password").unlink()
    (place / "sock").unlink(missing_ok=True)


def content(place):
    return {
        path.relative_to(place): (path.stat().st_mtime_ns, path.read_bytes())
        for path in place.rglob("*")
        if path.is_file()
    }


def is_within(operation, function):
    return any(line.startswith(f"{function}:") for line in operation[2:])


def as_after_a_crash(operation, found, expected):
    """What may differ after a start that has stopped at this operation, as it would after a crash there."""
    allowed = {
        # The lock has its new time, but upgraded.json lacks it, so the wait for the next level begins anew.
        "upgraded_us": is_within(operation, "_upgraded_us"),
        # The log has a new segment, but the file `unheard` does not name it, so all records count.
        "known": is_within(operation, "_begin") and found["known"] > expected["known"],
        # The node has elected itself once more.
        "entries": found["entries"] == expected["entries"] + 1,
    }
    return {name for name, may_differ in allowed.items() if may_differ}


@pytest.mark.slow
def test_no_failed_operation_changes_the_result_of_a_start(tmp_path, monkeypatch):
    def outcome(fault):
        """Whether the start has stopped, and the state after it or after the next one."""
        if content(place) != untouched:
            shutil.rmtree(place)
            shutil.copytree(original, place)
        targets = frozenset(fault.targets)
        if found := start(place, flags, fault, state):
            return False, found
        if content(place) == untouched:
            return True, expected
        if (left := (targets, frozenset(content(place)))) not in next_starts:
            next_starts[left] = start(place, flags, Fault(), state) or {}
        return True, next_starts[left]

    hurry(monkeypatch)
    monkeypatch.setattr(process, "serve_admin", AsyncMock())
    monkeypatch.setattr(Certificates, "_context", Mock())
    monkeypatch.setattr(opening, "check_threads", Mock())
    for name, value in vars(known).items():
        monkeypatch.setattr(known, name, value)
    original, place = tmp_path / "original", tmp_path / "n1"
    flags = dict(zip(PORTS, choose(1, 0)[0], strict=True))
    fill(place, flags)
    shutil.copytree(place, original)
    untouched, next_starts = content(original), {}
    _, expected = outcome(watch := Fault())
    assert (expected["upgraded_us"], expected["sealed"], expected["name"]) == (
        UPGRADED_MS,
        PROTOCOL,
        "renamed",
    )
    harmed = []

    def check(operation, code):
        """Returns whether the start has gone on."""
        has_stopped, found = outcome(fault := Fault([operation], code))
        assert not fault.targets
        changed = {name for name in expected if found.get(name) != expected[name]}
        if has_stopped and found:
            changed -= as_after_a_crash(operation, found, expected)
        if changed:
            harmed.append(f"{errno.errorcode[code]} in {' '.join(operation)}: {sorted(changed)}")
        return not has_stopped

    def check_together(operations, code):
        """To save time, equal calls fail in the same start. If that has any effect, each gets its own."""
        for call in sorted({one[0] for one in operations}):
            group = [one for one in operations if one[0] == call]
            if outcome(fault := Fault(group, code)) != (False, expected) or fault.targets:
                for one in group:
                    check(one, code)

    repeated = [one for one in watch.seen if is_within(one, "patiently")]
    survived = []
    for one in watch.seen:
        if one not in repeated:
            if check(one, errno.EIO):
                survived.append(one)
            else:
                check(one, errno.ENOMEM)
    check_together(repeated, errno.EIO)
    check_together(repeated, errno.ENOMEM)
    check_together(survived, errno.ENOMEM)
    assert not harmed, "\n".join(harmed)
