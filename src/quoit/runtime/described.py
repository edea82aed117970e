"""Settings with their defaults and meanings, for the admin API and the reference."""

import ast
import inspect
import re
import sys
from functools import cache
from typing import Any

import msgspec

__all__ = ["Described", "described", "field_docs", "keep_source"]


class Described(msgspec.Struct):
    """A setting.

    value   For a secret, only whether it is set: `(hidden)` or empty.
    text    What it means.
    type    bool, int, float, str or list.
    source  For a setting of the node: flag, environment, file, default, or automatic if the node has chosen
            or found it. Otherwise null.
    """

    name: str
    value: Any
    default: Any
    text: str
    type: str
    source: str | None = None


@cache
def keep_source(struct: type) -> str:
    """The source of the class's module at the first call, or "" if there is none. A node calls this at its
    start, because another release may be installed before somebody asks for `field_docs`."""
    try:
        return inspect.getsource(sys.modules[struct.__module__])
    except (OSError, TypeError):  # A bundled program's modules may have no files at all.
        return ""


@cache
def field_docs(struct: type) -> dict[str, str]:
    """Field -> the docstring under it, in one line. Empty if the program was installed without its source."""
    module = ast.parse(keep_source(struct))
    bodies = {one.name: one.body for one in module.body if isinstance(one, ast.ClassDef)}
    found: dict[str, str] = {}
    last = ""
    for one in bodies.get(struct.__name__, []):
        if isinstance(one, ast.AnnAssign) and isinstance(one.target, ast.Name):
            last = one.target.id
            found[last] = ""
        elif last and isinstance(one, ast.Expr) and isinstance(one.value, ast.Constant):
            found[last] = " ".join(str(one.value.value).split())
    return found


def described(settings: msgspec.Struct) -> list[Described]:
    """Each field of `settings`, whose class has a default for all of them."""
    kind: type = type(settings)
    docs, defaults = field_docs(kind), msgspec.structs.asdict(kind())
    return [
        Described(
            name, getattr(settings, name), default,
            re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", docs.get(name, "")), type(default).__name__,
        )
        for name, default in defaults.items()
    ]  # fmt: skip
