"""The meanings of settings come from source files, which an installation replaces under a running node."""

import importlib.util
import sys

import pytest

from quoit.runtime.described import field_docs, keep_source

SOURCE = '''
class Other:
    size: int = 0
    "Another size."

class Settings:
    size: int = 0
    """In
    bytes."""
'''


@pytest.fixture
def installed(tmp_path, monkeypatch):
    """A source file, and the class of settings that was imported from it."""
    path = tmp_path / "installed.py"
    path.write_text(SOURCE)
    spec = importlib.util.spec_from_file_location("installed", path)
    module = importlib.util.module_from_spec(spec)
    monkeypatch.setitem(sys.modules, "installed", module)
    spec.loader.exec_module(module)
    return path, module.Settings


def test_the_meanings_stay_those_of_the_running_release(installed):
    path, settings = installed
    keep_source(settings)
    path.write_text("\n\n" + SOURCE.replace("bytes", "megabytes"))
    assert field_docs(settings) == {"size": "In bytes."}


def test_a_program_without_its_source_has_no_meanings(installed):
    path, settings = installed
    path.unlink()
    keep_source(settings)
    assert field_docs(settings) == {}
