"""How `quoit backup restore --at` reads a time without a date or an offset."""

import sys
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from quoit.cli import backup
from quoit.cli.moments import local_time, parse_moment


@pytest.mark.parametrize(
    ("now", "at", "meant"),
    [
        ("2026-12-17 12:00", "10:15", "2026-12-17 10:15"),
        ("2026-12-17 12:00", "9:05:30.25", "2026-12-17 09:05:30.25"),
        ("2026-12-17 00:10", "23:50", "2026-12-17 23:50"),
        ("2026-12-17 23:30Z", "10:15Z", "2026-12-17 10:15Z"),
        ("2026-12-17 23:30Z", "01:15+02:00", "2026-12-18 01:15+02:00"),
    ],
)
def test_a_time_of_day_is_one_of_today_in_its_zone(
    now: str,
    at: str,
    meant: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(time, "time", datetime.fromisoformat(now).timestamp)
    moment = parse_moment(meant, False)
    assert parse_moment(at, False) == moment
    assert f"means today: {local_time(moment)}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("now", "at", "meant"),
    [
        ("2026-12-17 12:00:07", "yesterday", "2026-12-16 12:00:07"),
        pytest.param(
            "2026-12-17 12:00",
            "yesterday 24:00",
            "2026-12-17 00:00",
            marks=pytest.mark.skipif(sys.version_info < (3, 14), reason="older ones refuse 24:00"),
        ),
        ("2027-01-01 00:10", "Yesterday 23:50", "2026-12-31 23:50"),
        ("2026-12-17 23:30Z", "yesterday 1:15+02:00", "2026-12-17 01:15+02:00"),
    ],
)
def test_yesterday_is_the_day_before_today_in_its_zone(now, at, meant, monkeypatch, capsys):
    monkeypatch.setattr(time, "time", datetime.fromisoformat(now).timestamp)
    moment = parse_moment(meant, False)
    assert parse_moment(at, False) == moment
    assert f"--at {at} means {local_time(moment)}" in capsys.readouterr().err


@pytest.mark.parametrize(
    "at", ["25:00", "10:61", "10:15pm", "10:15-20", "10", "yesterday 25:00", "yesterday 10"]
)
def test_a_doubtful_time_of_day_is_refused_with_a_form_that_works(
    at: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert backup.main(["restore", str(tmp_path), str(tmp_path / "then"), "--at", at]) == 2
    assert "--at 10:15 (today)" in capsys.readouterr().err


@pytest.fixture
def central_europe(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("central_europe")
@pytest.mark.parametrize(
    ("now", "at", "is_doubtful"),
    [
        ("2026-10-25 12:00", "2026-10-25 02:30", True),
        ("2026-10-25 12:00", "02:30", True),
        ("2026-10-26 12:00", "yesterday 02:30", True),
        ("2026-03-29 12:00", "2026-03-29 02:30", True),
        ("2026-10-25 12:00", "2026-10-25 02:30+01:00", False),
        ("2026-10-25 12:00", "02:30+01:00", False),
        ("2026-10-25 12:00", "2026-10-25 03:00", False),
    ],
)
def test_a_local_time_that_the_clocks_repeat_or_skip_gets_a_warning(
    now, at, is_doubtful, monkeypatch, capsys
):
    monkeypatch.setattr(time, "time", datetime.fromisoformat(now).timestamp)
    moment = parse_moment(at, False)
    warning = capsys.readouterr().err.partition("warning")[2]
    assert bool(warning) == is_doubtful
    assert not warning or all(one in warning for one in (local_time(moment), "+01:00", "+02:00"))
