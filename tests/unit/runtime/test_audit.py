"""The audit log: its chain, its bounds, bad disks, and what the check notices."""

import errno
import json
import os
import shutil
from concurrent.futures import Executor

import pytest

from quoit.runtime.audit import Audit, NotAudited
from quoit.runtime.audit_check import AuditCheck
from quoit.runtime.disk import RealDisk
from tests.known_limits import beyond, limit


class AtOnce(Executor):
    def submit(self, work, /, *args):
        work(*args)


class Log(Audit):
    """A log with a clock that the test sets."""

    def __init__(self, directory, file_bytes=1 << 20):
        self.now_ms = 1_800_000_000_000
        super().__init__(directory, directory.name, lambda: self.now_ms, file_bytes)

    def lines(self):
        return [line for name in self.files() for line in self.read(name).splitlines()]

    def events(self):
        return [json.loads(line) for line in self.lines()]

    def fill(self, lines, by="ada"):
        for number in range(lines):
            self.record("acl.setuser", by, user=f"u{number}")
        return self

    def rewrite(self, change, file=-1):
        path = self.place / self.files()[file]
        path.write_bytes(b"".join(change(path.read_bytes().splitlines(True))))


def problems(*logs):
    check = AuditCheck()
    for number, log in enumerate(logs, 1):
        check.witnesses_of(f"n{number}", log.lines())
        check.add(number, f"n{number}", log.lines())
    return check.problems()


@pytest.mark.parametrize(
    ("change", "found"),
    [
        (lambda lines: [one.replace(b"u2", b"u7") for one in lines], "line 3 was changed"),
        (lambda lines: [one.replace(b"u0", b"u7") for one in lines], "line 1 was changed"),
        (lambda lines: lines[:2] + lines[3:], "line 4 follows line 2"),
        (lambda lines: lines[:2] + lines[1:], "line 2 follows line 2"),
        (lambda lines: lines[2:], "lines 1 to 2 are missing"),
        (lambda lines: [*lines, b"\xff[\n"], "the line after line 5 cannot be read"),
    ],
)
def test_the_check_finds_a_broken_chain(tmp_path, change, found):
    log = Log(tmp_path / "n1").fill(5)
    assert not problems(log)
    log.rewrite(change)
    assert problems(log) == [f"n1: {found}"]


def test_only_a_witness_notices_a_log_that_was_cut_short_or_made_anew(tmp_path):
    log, peer = Log(tmp_path / "n1").fill(5), Log(tmp_path / "n2")
    for _ in range(2):
        peer.witness(1, log.head)
        peer.tick(AtOnce())
    assert len(peer.lines()) == 1
    assert peer.head[0] == Log(tmp_path / "n2").head[0] == 0
    assert not problems(log, peer)
    log.rewrite(lambda lines: lines[:-1])
    assert not problems(log)
    assert problems(log, peer) == ["n1: line 5 is missing, says n2"]
    shutil.rmtree(log.place)
    forged = Log(tmp_path / "n1").fill(6, "bob")
    assert problems(forged, peer) == ["n1: line 5 was replaced, says n2"]


def test_the_chain_goes_on_after_a_line_that_was_torn_anywhere(tmp_path):
    log = Log(tmp_path / "n1").fill(2)
    path = log.place / log.files()[0]
    whole = path.read_bytes()
    for size in (*range(0, len(whole), 13), len(whole) - 1):
        path.write_bytes(whole[:size] + bytes(size % 2 * 500))
        again = Log(tmp_path / "n1").fill(1)
        assert len(again.lines()) == whole[:size].count(b"\n") + 1
        assert path.read_bytes().endswith(b"\n")
        assert not problems(again)


@pytest.mark.parametrize(
    "lost_page", [1, beyond("a line of which a power cut has left only the end looks damaged", 0)]
)
def test_the_check_passes_after_a_power_cut_took_one_page_of_an_unsynced_line(tmp_path, lost_page):
    log = Log(tmp_path / "n1").fill(2)
    path = log.place / log.files()[0]
    synced = path.stat().st_size
    log.record("acl.setuser", "ada", rules="x" * 4096)
    content = bytearray(path.read_bytes())
    begin, end = [(synced, 4096), (4096, len(content))][lost_page]
    content[begin:end] = bytes(end - begin)
    path.write_bytes(content)
    assert not problems(Log(tmp_path / "n1").fill(1))


def test_rotation_bounds_the_size_and_keeps_the_chain(tmp_path):
    for _ in range(6):
        log = Log(tmp_path / "n1", 400).fill(7)
        assert not problems(log)
    assert len(log.files()) == 8
    first = log.events()[0]["n"]
    assert first > 1
    log.rewrite(lambda lines: [lines[0].replace(b'"by":"', b'"by":"x'), *lines[1:]], 0)
    assert problems(log) == [f"n1: line {first} was changed"]
    (log.place / log.files()[0]).unlink()
    assert problems(log) == [f"n1: lines {first} to {log.events()[0]['n'] - 1} are missing"]


@pytest.mark.parametrize("written", [3, 42])
def test_the_check_finds_a_line_that_was_put_before_the_first(tmp_path, written):
    log = Log(tmp_path / "n1", 400).fill(written)
    events = log.events()
    follows = [event["follows"] for event in events if "follows" in event] or ["0" * 32]
    number = events[0]["n"] - 1
    forged = events[0] | {"n": number, "by": "eve", "hash": follows[-1]}
    log.rewrite(lambda old: [json.dumps(forged, separators=(",", ":")).encode(), b"\n", *old], 0)
    assert problems(log) == [f"n1: line {number} was changed"]


def test_a_file_that_cannot_be_deleted_leaves_no_gap_and_goes_later(tmp_path, monkeypatch):
    log = Log(tmp_path / "n1", 400).fill(1)
    (stuck,), remove = log.files(), RealDisk.remove

    def remove_others(disk, name):
        if name == stuck:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        remove(disk, name)

    with monkeypatch.context() as patch:
        patch.setattr(RealDisk, "remove", remove_others)
        assert not problems(log.fill(40))
    assert not problems(log.fill(4))
    assert len(log.files()) == 8


def test_an_oldest_file_that_cannot_be_read_refuses_no_change_and_goes_later(tmp_path, monkeypatch):
    log = Log(tmp_path / "n1", 400).fill(1)
    (bad,), read = log.files(), log.read

    def read_others(name):
        if name == bad:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(name)

    monkeypatch.setattr(log, "read", read_others)
    assert not problems(log.fill(40))
    assert len(log.files()) == 8


def test_a_full_disk_refuses_records_and_keeps_sums_for_later(tmp_path, monkeypatch):
    log, write = Log(tmp_path / "n1").fill(1), os.pwrite

    def half(fd, data, offset):
        write(fd, data[: len(data) // 2], offset)
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", half)
        with pytest.raises(NotAudited, match=r"^AUDIT cannot be written on node n1 \(No space"):
            log.record("flushall", "ada")
        log.count("denied", "bob")
        log.now_ms += 60_000
        log.tick(AtOnce())
    assert log.head[0] == 1
    log.now_ms += 60_000
    log.tick(AtOnce())
    assert [event["what"] for event in log.events()] == ["acl.setuser", "denied"]
    assert not problems(log)


def test_frequent_events_become_a_bounded_number_of_lines_per_minute(tmp_path):
    log = Log(tmp_path / "n1")
    for number in range(1000):
        log.count("denied", "bob", command=b"get")
        log.count("auth.failed", f"guess{number}" + "x" * 1000, rules=["a"])
    log.tick(AtOnce())
    assert not log.lines()
    log.now_ms += 60_000
    log.tick(AtOnce())
    events = log.events()
    assert len(events) == 34
    assert (events[0]["command"], events[0]["times"]) == ("get", 1000)
    assert sum(event["times"] for event in events) == 2000
    assert max(map(len, log.lines())) < 250
    log.count("denied", "bob")
    log.close()
    assert len(log.lines()) == 35


def test_failed_logins_do_not_hide_who_has_flushed(tmp_path):
    log = Log(tmp_path / "n1")
    for number in range(100):
        log.count("login.failed", "unknown", address=f"10.0.0.{number}")
    log.count("flushall", "ada", address="10.0.1.1")
    log.close()
    assert ("flushall", "ada") in [(event["what"], event["by"]) for event in log.events()]


def test_facts_can_neither_carry_a_password_nor_fake_a_line(tmp_path):
    log = Log(tmp_path / "n1")
    log.record("x", 'a\n,"hash":"\udcff', password="hunter2", n=7, node="n9", hash="0", key=b"\xff")
    (event,) = log.events()
    assert (event["n"], event["node"], event["node_"]) == (1, "n1", "n9")
    assert "hunter2" not in str(event)
    assert not problems(log)


def test_a_closed_log_leaves_the_files_to_the_next_process(tmp_path):
    old = Log(tmp_path).fill(1)
    old.close()
    new = Log(tmp_path).fill(2)
    with pytest.raises(NotAudited, match="is stopping"):
        old.fill(1)
    assert len(new.lines()) == 3


def test_a_file_that_was_moved_away_for_a_while_fits_into_the_chain_again(tmp_path):
    log = Log(tmp_path).fill(100)
    path = log.place / log.files()[-1]
    path.rename(tmp_path / "away")
    assert problems(log.fill(1))
    (tmp_path / "away").rename(path)
    assert len(log.fill(1).lines()) == 102
    assert not problems(log)


def test_emptying_the_newest_file_again_and_again_deletes_no_older_one(tmp_path):
    log = Log(tmp_path, file_bytes=1000).fill(30)
    oldest = log.files()[0]
    for _ in range(10):
        log.rewrite(lambda lines: [])
        log.fill(1)
    assert log.files()[0] == oldest


@limit("a damaged last line break looks like an interrupted write")
def test_a_damaged_last_line_break_does_not_silently_cost_its_line(tmp_path):
    Log(tmp_path).fill(2).rewrite(lambda lines: [lines[0], lines[1][:-1] + b"\x0b"])
    log = Log(tmp_path).fill(1)
    assert len(log.lines()) == 3 or problems(log)


def test_a_damaged_number_in_the_last_line_costs_no_later_lines(tmp_path):
    log = Log(tmp_path, file_bytes=1000).fill(35)
    log.rewrite(lambda lines: [one.replace(b'"n":35', b'"n":15') for one in lines])
    for _ in range(4):
        Log(tmp_path, file_bytes=1000).fill(3, by="bob")
    assert [one["by"] for one in log.events()] == ["ada"] * 35 + ["bob"] * 12


def test_a_number_that_is_too_low_does_not_empty_a_full_file(tmp_path):
    log = Log(tmp_path, file_bytes=1).fill(3)
    log.rewrite(lambda lines: [one.replace(b'"n":3', b'"n":2') for one in lines])
    Log(tmp_path, file_bytes=1).fill(1, by="bob")
    assert [one["by"] for one in log.events()] == ["ada"] * 3 + ["bob"]


def test_the_numbers_go_on_if_the_only_file_has_no_valid_line(tmp_path):
    log = Log(tmp_path, file_bytes=1000).fill(35)
    for name in log.files()[:-1]:
        (log.place / name).unlink()
    log.rewrite(lambda lines: [])
    Log(tmp_path, file_bytes=1000).fill(12)
    Log(tmp_path, file_bytes=1000).fill(1)
    numbers = [one["n"] for one in log.events()]
    assert numbers == list(range(numbers[0], numbers[0] + 13))


@pytest.mark.parametrize("lines", [3, 35])
def test_a_file_that_is_put_back_just_after_a_start_keeps_its_lines(tmp_path, lines):
    log = Log(tmp_path, file_bytes=1000).fill(lines)
    path = log.place / log.files()[-1]
    path.rename(tmp_path / "away")
    log = Log(tmp_path, file_bytes=1000)
    (tmp_path / "away").rename(path)
    log.fill(1, by="bob")
    assert [one["by"] for one in log.events()] == ["ada"] * lines + ["bob"]
    assert not problems(log)


def test_lines_that_are_put_back_into_an_empty_file_just_after_a_start_stay(tmp_path):
    log = Log(tmp_path).fill(3)
    lines = log.lines()
    log.rewrite(lambda _: [])
    log = Log(tmp_path)
    log.rewrite(lambda _: [line + b"\n" for line in lines])
    assert len(log.fill(1).lines()) == 4
    assert not problems(log)


@pytest.mark.parametrize(
    "seconds", [60, beyond("a node that is killed loses the sums of its last minute", 59)]
)
def test_a_flush_stays_in_the_log_of_a_node_that_is_killed_later(tmp_path, seconds):
    killed = Log(tmp_path / "n1")
    killed.count("flushall", "ada")
    for _ in range(seconds + 1):
        killed.tick(AtOnce())
        killed.now_ms += 1000
    assert [event["what"] for event in Log(tmp_path / "n1").events()] == ["flushall"]
