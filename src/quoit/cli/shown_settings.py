"""The settings of a running node as its admin port shows them: with their sources, and without secrets."""

import os
import re
from collections.abc import Collection

from quoit.cli.config import ServeConfig
from quoit.runtime.described import Described, described, keep_source

__all__ = ["shown_settings"]

_SECRET = re.compile(r"(.*_)?(key|secret|password|token|command)")
"""A rule instead of a list, so that it also covers the next secret. A command may contain one."""

keep_source(ServeConfig)


def shown_settings(
    settings: ServeConfig, flags: Collection[str], given: Collection[str]
) -> list[Described]:
    """`flags` are the names of the settings on the command line, and `given` those from any source."""
    found = described(settings)
    for one in found:
        if one.name in flags:
            one.source = "flag"
        elif one.name in given:
            # Kubernetes sets variables such as QUOIT_ADMIN_PORT to a URL. The node ignores those.
            text = os.environ.get(f"QUOIT_{one.name.upper()}")
            is_used = text is not None and not (one.name.endswith("_port") and "://" in text)
            one.source = "environment" if is_used else "file"
        else:
            one.source = "default" if one.value == one.default else "automatic"
        if _SECRET.fullmatch(one.name) or (one.name == "join" and "@" in one.value):
            one.value = "" if one.source == "default" else "(hidden)"
        elif isinstance(one.value, str):
            one.value = one.value.encode("utf-8", "replace").decode()  # A path need not be UTF-8.
    return found
