"""Logging of server processes: text on a terminal, JSON elsewhere."""

import logging
import os
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, TextIO, cast

import structlog

from quoit.cli.config import ServeConfig
from quoit.runtime.output import Output

__all__ = ["configure_logging"]

_CLIENT_GONE = "socket.send() raised exception."
"""Without uvloop, asyncio logs this for each message to a client that has just reset its connection."""


def configure_logging(settings: ServeConfig) -> Output:
    """Log to standard error, in the format and from the level that the settings name. Call `finish` of the
    result before the process ends at once."""
    as_json = settings.log_format == "json" or (
        settings.log_format == "auto" and not sys.stderr.isatty()
    )
    renderer: Any = structlog.processors.JSONRenderer()
    if not as_json:
        renderer = structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty() and _colours())
    output = Output(sys.stderr)
    structlog.configure(
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            renderer,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(
            getattr(logging, settings.log_level.upper())
        ),
        logger_factory=structlog.WriteLoggerFactory(cast(TextIO, output)),
    )
    # asyncio and aiohttp would write to standard error in the event loop, which must not wait for that.
    logging.lastResort = logging.StreamHandler(output)
    logging.lastResort.setLevel(logging.WARNING)
    logging.lastResort.addFilter(lambda record: record.msg != _CLIENT_GONE)
    sys.unraisablehook = partial(_report_unraisable, sys.unraisablehook)
    return output


def _report_unraisable(report: Callable[[Any], object], lost: "sys.UnraisableHookArgs") -> None:
    """Pass the error on, unless a client has asked for a server name that is not ASCII. `ssl` reports that
    before it calls the node's callback, so anybody could fill the log with tracebacks."""
    trace = lost.exc_traceback
    in_handshake = trace is not None and trace.tb_frame.f_code.co_name == "do_handshake"
    if not (in_handshake and lost.exc_type is UnicodeDecodeError):
        report(lost)


def _colours() -> bool:
    return "NO_COLOR" not in os.environ and os.environ.get("TERM") != "dumb"
