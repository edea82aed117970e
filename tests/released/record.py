"""Records what a released commit offers and stores: `python -m tests.released.record COMMIT`.

    COMMIT/offered.json  everything public (offered.py)
    COMMIT/encoded.json  examples of what it sends and stores (encoded.py)
    COMMIT/raft.tar.xz   a data directory whose node was killed (write_directory.py)
    COMMIT/raft.json     what this commit itself finds in a copy of it (contents.py)
    COMMIT/paxos.*       the same with the other protocol

This needs the history of the repository. The tests only read the files.
"""

import json
import os
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

__all__ = ["HERE", "PROTOCOLS", "RECORDED", "unpack"]

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
RECORDED = sorted(path.parent.name for path in HERE.glob("*/offered.json"))
"""The released commits that are recorded."""
PROTOCOLS = ("raft", "paxos")
LEFT_OUT = ("data/LOG", "server.log", "sock")
"""What nobody reads, and what may describe the machine."""


def record(commit: str) -> None:
    """Write the files of a commit."""
    into = HERE / commit
    if into.exists():
        sys.exit(f"{commit} is recorded already, and what users have does not change either")
    into.mkdir()
    # The last server may still be writing its files.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        code = Path(name, "code")
        code.mkdir()
        archive = ["git", "archive", commit, "src", "scripts", "tests"]
        files = subprocess.run(archive, cwd=ROOT, check=True, capture_output=True).stdout
        subprocess.run(["tar", "-x", "-C", code], input=files, check=True)
        _write_json(into / "offered.json", _run(code, "offered.py"))
        _write_json(into / "encoded.json", _run(code, "encoded.py", "show"))
        for protocol in PROTOCOLS:
            _record_directory(code, into, protocol, Path(name))


def _record_directory(code: Path, into: Path, protocol: str, work: Path) -> None:
    data = work / protocol
    data.mkdir()
    _run(code, "write_directory.py", str(data), protocol)
    _pack(data, into / f"{protocol}.tar.xz")
    copy = unpack(into.name, protocol, work / "copies")
    _write_json(into / f"{protocol}.json", _run(code, "contents.py", f"file:{copy}?idle_s=0"))


def _run(code: Path, script: str, *arguments: str) -> bytes:
    """The output of a script of this folder that runs with the released code."""
    environment = os.environ | {"PYTHONPATH": f"{code / 'src'}:{code}"}
    command = [sys.executable, "-P", str(HERE / script), *arguments]
    return subprocess.run(
        command, cwd=code, env=environment, check=True, stdout=subprocess.PIPE
    ).stdout


def _write_json(path: Path, output: bytes) -> None:
    """Write one line for each name, so that people can read the file."""
    found: dict[str, Any] = json.loads(output)
    lines = [f"{json.dumps(name)}: {_lines(value)}" for name, value in found.items()]
    path.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def _lines(value: Any) -> str:
    if not isinstance(value, dict) or not value:
        return json.dumps(value)
    inner = [f" {json.dumps(name)}: {json.dumps(one)}" for name, one in value.items()]
    return "{\n" + ",\n".join(inner) + "\n}"


def _pack(data: Path, archive: Path) -> None:
    def cleaned(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        return None if entry.name.startswith(tuple(f"data/{one}" for one in LEFT_OUT)) else entry

    with tarfile.open(archive, "w:xz") as tar:
        tar.add(data, "data", filter=cleaned)


def unpack(commit: str, protocol: str, into: Path) -> Path:
    """A new copy of a directory that a commit has written."""
    with tarfile.open(HERE / commit / f"{protocol}.tar.xz") as tar:
        # The Python of Debian 12 has no filters.
        tar.extraction_filter = getattr(tarfile, "data_filter", None)
        tar.extractall(into / protocol)
    return into / protocol / "data"


if __name__ == "__main__":
    record(sys.argv[1])
