"""Assertions that stay active in production. Python's own `assert` is removed by `python -O`."""

from quoit.base.errors import InvariantViolated

__all__ = ["invariant", "violation"]


def invariant(condition: object, message: str, **facts: object) -> None:
    """Raise InvariantViolated with `facts` unless `condition` holds. A violation stops the node."""
    if not condition:
        raise violation(message, **facts)


def violation(message: str, **facts: object) -> InvariantViolated:
    """The error for a broken invariant. Code that runs for every write tests the condition itself and raises
    this, because a call with `facts` costs more than the test."""
    detail = ", ".join(f"{name}={value!r}" for name, value in facts.items())
    return InvariantViolated(f"{message} ({detail})" if detail else message)
