"""Keeps the servers of tests on loopback addresses."""

import os
from collections.abc import Mapping


def on_loopback(environment: Mapping[str, str]) -> dict[str, str]:
    """The environment for a Python program that must not listen on all addresses, whatever it is told."""
    paths = (environment.get("PYTHONPATH"), os.path.dirname(__file__))
    return {**environment, "PYTHONPATH": os.pathsep.join(filter(None, paths))}
