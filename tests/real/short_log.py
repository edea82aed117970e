"""`quoit` with nodes that flush and forget their log early, and cache nothing: a small test then reaches
what else takes gigabytes. Run as `python -m tests.real.short_log serve ...`."""

import msgspec

from quoit.cli.main import run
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
    Driver.__init__ = _short  # type: ignore[method-assign]
    run()
