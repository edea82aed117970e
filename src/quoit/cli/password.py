"""The user and the password with which commands log in to nodes."""

import os
from pathlib import Path

from quoit.base.addresses import without_password
from quoit.cli.pipes import remembering_pipes
from quoit.runtime.paths import expanded

__all__ = ["HOW_TO_GIVE", "password_from_environment", "user_from_environment", "without_password"]

HOW_TO_GIVE = "set QUOIT_PASSWORD_FILE or QUOIT_PASSWORD"


@remembering_pipes
def _read(path: str) -> str:
    return Path(path).read_text()


def password_from_environment() -> str:
    """The password from the file that QUOIT_PASSWORD_FILE names, or else from QUOIT_PASSWORD; "" if neither
    is set. Raises PermissionError if the file cannot be read."""
    path = os.environ.get("QUOIT_PASSWORD_FILE")
    if not path:
        return os.environ.get("QUOIT_PASSWORD", "")
    try:
        return _read(expanded(path)).strip()
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not text"
        raise PermissionError(f"cannot read QUOIT_PASSWORD_FILE {path}: {reason}") from None


def user_from_environment() -> str:
    """The user that QUOIT_USER names, or `default`."""
    return os.environ.get("QUOIT_USER") or "default"
