"""`quoit version`: which build is installed."""

import json
import sys

from quoit.base.version import VERSION

__all__ = ["show_version"]


def show_version(as_json: bool) -> int:
    """Print the version, and the commit if it is known. Scripts compare the plain text, so only a terminal
    gets the commit in it."""
    commit = _commit() if as_json or sys.stdout.isatty() else None
    if as_json:
        print(json.dumps({"version": VERSION} | ({"commit": commit} if commit else {})))
    elif commit:
        print(f"quoit {VERSION}, commit {commit[:8]}")
    else:
        print(f"quoit {VERSION}")
    return 0


def _commit() -> str | None:
    """What the installer recorded if it took quoit from a repository's URL (PEP 610)."""
    from importlib import metadata

    try:
        origin = json.loads(metadata.distribution("quoit").read_text("direct_url.json") or "{}")
        return str(origin["vcs_info"]["commit_id"])
    except (metadata.PackageNotFoundError, OSError, ValueError, LookupError, TypeError):
        return None
