"""The chronicle is bounded, and survives damage to its files."""

import os
import zlib
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from quoit.base import limits
from quoit.cluster.chronicle import Chronicle, Sample, Scene
from quoit.cluster.narrator import Event
from quoit.cluster.overview import frame_of
from quoit.runtime.chronicle_files import ChronicleFiles
from tests.unit.cluster.large import large_member


@pytest.fixture
def files(tmp_path: Path) -> Iterator[ChronicleFiles]:
    directory = os.open(tmp_path, os.O_RDONLY)
    yield ChronicleFiles(directory)
    os.close(directory)


def note(number: int, kind: str = "note") -> Event:
    return Event(number, kind, "info", f"event {number}", id=number)


def ids(chronicle: Chronicle) -> list[int]:
    return [event.id for event in chronicle.events_after(0)]


def test_a_changed_byte_costs_only_its_record(files: ChronicleFiles, tmp_path: Path) -> None:
    files.append([note(1), note(2), note(3)])
    path = tmp_path / "chronicle" / "events"
    whole = path.read_bytes()
    for at in range(len(whole)):
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 0x41]) + whole[at + 1 :])
        hit = 1 + 3 * at // len(whole)
        assert files.read().events_after(0) == [note(one) for one in (1, 2, 3) if one != hit]


def test_records_after_a_torn_one_are_read(files: ChronicleFiles, tmp_path: Path) -> None:
    files.append([note(1), note(2)])
    path = tmp_path / "chronicle" / "events"
    os.truncate(path, path.stat().st_size - 9)
    files.append([note(3)])
    assert ids(files.read()) == [1, 3]


def test_a_file_that_cannot_be_used_does_not_affect_the_others(
    files: ChronicleFiles, tmp_path: Path
) -> None:
    (tmp_path / "chronicle" / "events").mkdir(parents=True)
    with pytest.raises(IsADirectoryError):
        files.append([note(1), note(2, "leader")])
    assert ids(files.read()) == [2]


def test_the_files_keep_the_newest_records_within_their_limit(
    files: ChronicleFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CHRONICLE_FILE_BYTES_MAX", 1000)
    for number in range(1, 101):
        files.append([note(number)])
    assert sum(path.stat().st_size for path in (tmp_path / "chronicle").iterdir()) <= 2000
    kept = ids(files.read())
    assert len(kept) >= 10 and kept == list(range(kept[0], 101))


def test_many_changes_of_leaders_displace_no_other_event() -> None:
    chronicle = Chronicle()
    chronicle.add(note(1))
    for number in range(2, limits.CHRONICLE_LEADERS_MAX + 3):
        chronicle.add(note(number, "leader"))
    assert ids(chronicle)[:2] == [1, 3]


def test_the_oldest_scenes_make_room_unless_there_are_some_in_the_future(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scenes = [Scene(t, b"", zlib.compress(b"%d" % t)) for t in (10, 20, 30, 40, 25)]
    monkeypatch.setattr(limits, "CHRONICLE_SCENE_BYTES_MAX", 3 * scenes[0].size)
    chronicle = Chronicle()
    for scene in scenes:
        chronicle.add(scene)
    assert [chronicle.status_at(t) for t in (19, 24, 29, 50)] == [None, b"20", b"25", b"30"]


def test_samples_in_the_future_make_room_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHRONICLE_SAMPLES_MAX", 3)
    chronicle = Chronicle()
    for t in (1, 2, 5, 6, 3, 4):
        chronicle.add(Sample(t, 1, t, 0, None, None, 0, 0))
    assert chronicle.curves(0, 6, 1).writes == [None, 2, 3, 4, None, None]


def test_the_history_outlasts_a_clock_that_is_set_back_for_a_while(files: ChronicleFiles) -> None:
    for t in (1010, 1020, 10, 1030):
        files.append(
            [Sample(t, 10, t, 0, None, None, 0, 0), Scene(t, b"", zlib.compress(b"%d" % t))]
        )
    chronicle = files.read()
    assert chronicle.curves(1000, 1030, 10).writes == [1010, 1020, 1030]
    assert [chronicle.status_at(t) for t in (15, 1015, 1035)] == [b"10", b"1010", b"1030"]


def test_restless_minutes_do_not_displace_the_hours_before_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    times = [*range(0, 10_000, 100), *range(10_000, 10_300)]
    scenes = [Scene(t, b"", zlib.compress(b"%05d" % t)) for t in times]
    monkeypatch.setattr(limits, "CHRONICLE_SCENE_BYTES_MAX", 40 * scenes[-1].size)
    chronicle = Chronicle()
    for scene in scenes:
        chronicle.add(scene)
    assert len({chronicle.status_at(t) for t in times}) <= 40
    assert chronicle.oldest == 0
    assert 6000 < int(chronicle.status_at(8000)) <= 8000


def test_a_scene_does_not_keep_descriptions_of_damage() -> None:
    member = large_member(4, 1)
    member.rebuilding = "the record of user:ada is damaged"
    frame, chronicle = frame_of(member, member.status()), Chronicle()
    chronicle.add(Scene.of(frame, member.status()))
    assert chronicle.frame_at(frame.t) == frame
    assert (
        msgspec.json.decode(chronicle.status_at(frame.t))["rebuilding"]
        == "the node's log has the details"
    )


def test_curves_have_means_worst_values_and_gaps() -> None:
    chronicle = Chronicle()
    chronicle.add(Sample(109, 9, 100, 0, 1, 2, 0, 0))
    chronicle.add(Sample(110, 1, 200, 0, 1, 50, 3, 1))
    chronicle.add(Sample(140, 20, 7, 0, None, None, 0, 0))
    curves = chronicle.curves(100, 150, 10)
    assert curves.writes == [110, None, 7, 7, None]
    assert curves.p99 == [50, None, None, None, None]
    assert curves.lost == [3, None, 0, 0, None]
    assert len(chronicle.curves(0, 1e12, 1).t) == limits.CHRONICLE_POINTS_MAX
