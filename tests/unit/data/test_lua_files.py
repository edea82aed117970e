"""When the interpreter reads its Lua files."""

import pkgutil
import runpy

from quoit.data.scripts import interpreter


def missing(package, name):
    raise FileNotFoundError(name)


def test_a_program_that_was_bundled_without_the_files_can_import_the_commands(monkeypatch):
    monkeypatch.setattr(pkgutil, "get_data", missing)
    assert "Interpreter" in runpy.run_path(interpreter.__file__)


def test_the_first_script_does_not_need_the_installed_files(monkeypatch):
    read, installed = pkgutil.get_data, True
    monkeypatch.setattr(pkgutil, "get_data", lambda *args: (read if installed else missing)(*args))
    module = runpy.run_path(interpreter.__file__)
    installed = False
    module["Interpreter"]().define(b"name", b"return 1")
