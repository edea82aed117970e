"""A local function that refers to itself is a reference cycle. A node collects those only once a minute, so
each would keep its command's arguments for that long."""

import ast
from pathlib import Path

import pytest

import quoit

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def recursive_closures(source):
    """The local functions that name themselves, directly or through others of the same function."""
    found = set()
    for outer in (node for node in ast.walk(ast.parse(source)) if isinstance(node, FUNCTIONS)):
        inner = [one for one in ast.walk(outer) if isinstance(one, FUNCTIONS) and one is not outer]
        names = {
            one.name: {node.id for node in ast.walk(one) if isinstance(node, ast.Name)}
            for one in inner
        }
        for name, reached in names.items():
            for _ in names:
                reached = reached.union(*(names[one] for one in reached if one in names))
            if name in reached:
                found.add(name)
    return found


def test_the_check_finds_direct_and_indirect_cycles():
    source = """
def outer():
    def wait(): later(wait)
    def ping(): pong()
    def pong(): ping()
    def start(): wait()
"""
    assert recursive_closures(source) == {"wait", "ping", "pong"}


@pytest.mark.slow
def test_no_local_function_refers_to_itself():
    found = {
        f"{path.name}: {name}"
        for path in Path(quoit.__file__).parent.rglob("*.py")
        for name in recursive_closures(path.read_text(encoding="utf-8"))
    }
    assert not found
