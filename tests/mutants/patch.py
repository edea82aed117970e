"""What a mutant is, and how its bug gets into the code.

A mutant replaces one piece of text in the source of one function. `applied` compiles the changed source in
the function's module and swaps the function's code object, so that every reference to the function runs the
bug, including references in tables. At the end of the `with` block the original code is back.
"""

import ast
import importlib
import inspect
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from types import FunctionType
from typing import Any

import msgspec

from quoit.base.check import invariant

__all__ = ["Mutant", "applied"]


class Mutant(msgspec.Struct, frozen=True, kw_only=True):
    """One deliberate bug, and the runs in which it should show.

    module    the module of the function that is changed
    function  the function's qualified name in its module
    old       the text that is replaced. It occurs once in the function's source, which is dedented first
    new       the text that replaces it
    checks    the checks that are expected to fail. Any other one is as good
    scenario  the scenario to run. If it is empty, runs are drawn from seeds instead
    test      the test that must fail, if the order of events is too rare for the simulator. It runs instead
    nodes     the size of the cluster in runs that are drawn
    focus     their focus, if they have one
    options   options that replace the drawn ones, or those of the scenario: a fault that never happens cannot
              expose anything
    redis_py_before  the first release of redis-py with which the mutant does no harm, if there is one
    """

    id: str
    what: str
    module: str
    function: str
    old: str
    new: str
    checks: str
    scenario: str = ""
    test: str = ""
    nodes: int = 3
    focus: str = ""
    options: dict[str, Any] = {}
    redis_py_before: tuple[int, ...] = ()


@contextmanager
def applied(mutant: Mutant) -> Iterator[None]:
    """Put the mutant's bug into the code for the duration of a `with` block."""
    function = _find(mutant)
    source = textwrap.dedent(inspect.getsource(function))
    count = source.count(mutant.old)
    invariant(count == 1, "a mutant's snippet occurs once", id=mutant.id, count=count)
    module = importlib.import_module(mutant.module)
    scope: dict[str, Any] = dict(vars(module))
    tree = ast.parse(source.replace(mutant.old, mutant.new))
    # The decorator of a command would put the changed function into the table of commands.
    tree.body[0].decorator_list = []  # type: ignore[attr-defined]
    exec(compile(tree, f"<mutant {mutant.id}>", "exec"), scope)
    changed = scope[function.__name__]
    original = function.__code__
    function.__code__ = changed.__code__
    try:
        yield
    finally:
        function.__code__ = original


def _find(mutant: Mutant) -> FunctionType:
    found: Any = importlib.import_module(mutant.module)
    for part in mutant.function.split("."):
        found = inspect.getattr_static(found, part)
    if isinstance(found, staticmethod | classmethod):
        found = found.__func__
    elif isinstance(found, property):
        found = found.fget
    invariant(isinstance(found, FunctionType), "a mutant patches a function", id=mutant.id)
    return inspect.unwrap(found)  # type: ignore[no-any-return]
