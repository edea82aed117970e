"""What can go wrong in a copy."""

from quoit.base.errors import QuoitError

__all__ = ["Denied", "Refused", "TooLarge", "Unreachable", "Unsuitable"]


class Unsuitable(QuoitError):
    """This copy must not or cannot begin."""


class Unreachable(QuoitError):
    """A store does not answer, or cannot serve requests now."""


class Denied(QuoitError):
    """A store does not accept the password, or the user lacks a right."""


class Refused(QuoitError):
    """A store has answered with an error."""


class TooLarge(Refused):
    """A node of quoit cannot pass on so large a reply from the shard's leader."""
