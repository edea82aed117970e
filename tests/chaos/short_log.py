"""`python -P -m tests.chaos.short_log DIRECTORY IDLE_S`: the server of a directory, which here removes
entries from its log early. The engine then has the only copy of most data, as in stores with gigabytes."""

import sys
from pathlib import Path

import msgspec

from quoit.client.directory_server import main
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from quoit.runtime.ports import Sockets

_begin = Driver.__init__


def _short(driver: Driver, options: NodeOptions, sockets: Sockets | None = None) -> None:
    options.node = msgspec.structs.replace(
        options.node, flush_log_bytes=100_000, log_tail_entries=10, log_tail_bytes=1_000_000
    )
    _begin(driver, options, sockets)


if __name__ == "__main__":
    Driver.__init__ = _short  # type: ignore[method-assign, assignment]
    sys.exit(main(Path(sys.argv[1]), float(sys.argv[2])))
