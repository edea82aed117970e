"""Reads an engine through links in a temporary directory.

Even for reading, rocksdict writes its settings into the folder and loads RocksDB's file of options. That file
has no checksum, and a changed bit in it can crash the process.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.runtime.manifest import check_manifest
from quoit.runtime.paths import matching
from quoit.storage.engine import RocksEngine

__all__ = ["linked_engine", "named_after"]


@contextmanager
def linked_engine(data: Path) -> Iterator[RocksEngine]:
    """The engine in `data`, for reading. Raises OSError if the links cannot be made."""
    check_manifest(data)  # This needs the spare copies, which get no links.
    with TemporaryDirectory(prefix="quoit-") as name, named_after(data, links := Path(name)):
        for pattern in ("CURRENT", "MANIFEST-*", "*.sst"):
            for path in matching(data, pattern):
                (links / path.name).symlink_to(path.absolute())
        with closing(RocksEngine(name, read_only=True)) as engine:
            yield engine


@contextmanager
def named_after(data: Path, links: Path) -> Iterator[None]:
    """Put `data` into errors that name `links`, which would not show whose table is damaged."""
    try:
        yield
    except (EngineDamaged, DiskFault) as error:
        error.args = (str(error).replace(str(links), str(data)),)
        raise
