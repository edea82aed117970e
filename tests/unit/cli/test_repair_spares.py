"""`quoit repair` opens the engine, which begins a new manifest. A checked copy may then rest for months."""

import json
from contextlib import closing

import pytest
import structlog

from quoit.cli.main import dispatch
from quoit.runtime.spares import SparedEngine, mend
from tests.unit.cli.test_repair_later_writes import with_gap


@pytest.mark.parametrize(("flags", "code"), [([], 5), (["--read-data"], 5), (["--accept-loss"], 0)])
def test_a_damaged_manifest_can_still_be_mended_after_a_repair(tmp_path, flags, code):
    with_gap(tmp_path)
    data = tmp_path / "data"
    with closing(SparedEngine(str(data))) as engine:
        engine.write([([], {b"key": b"value"})])
        engine.flush()
    assert dispatch(["repair", str(tmp_path), *flags]) == code
    manifest = data / (data / "CURRENT").read_text().strip()
    manifest.write_bytes(b"\xff" * manifest.stat().st_size)
    assert mend(data) == [manifest.name]
    with closing(SparedEngine(str(data))) as engine:
        assert engine.get(b"key") == b"value"


def test_a_disk_without_room_for_the_copies_does_not_spoil_the_json(tmp_path, capsys, monkeypatch):
    with_gap(tmp_path)
    # Outside the tests, this is the logger of a command that has configured none.
    monkeypatch.setattr(
        "quoit.runtime.spares.logger", structlog.wrap_logger(structlog.PrintLogger())
    )
    monkeypatch.setattr("quoit.runtime.spares._ROOM_BYTES", 1 << 62)
    assert dispatch(["repair", str(tmp_path), "--accept-loss", "--json"]) == 0
    out, err = capsys.readouterr()
    assert json.loads(out)["kind"] == "Repair"
    assert "no_spare_copies" in err
