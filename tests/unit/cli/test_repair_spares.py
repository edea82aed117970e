"""`quoit repair` opens the engine, which begins a new manifest. A checked copy may then rest for months."""

from contextlib import closing

import pytest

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
