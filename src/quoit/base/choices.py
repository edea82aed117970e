"""Names the values that a field may have. msgspec's errors leave them out."""

import re
from typing import Literal, get_args, get_origin, get_type_hints

__all__ = ["wanted_choices"]


def wanted_choices(shape: type, error: Exception) -> tuple[str, str] | None:
    """The field of the struct `shape` that msgspec has refused with `error`, and its values as `a, b or c`.
    None unless the error is about a field with a fixed set of values."""
    place = re.search(r" - at `\$\.(\w+)`\Z", str(error))
    if place is None or place[1] not in getattr(shape, "__struct_fields__", ()):
        return None
    kind = get_type_hints(shape)[place[1]]
    if kind is bool:
        return place[1], "true or false"
    if get_origin(kind) is not Literal:
        return None
    return place[1], " or ".join(", ".join(map(str, get_args(kind))).rsplit(", ", 1))
