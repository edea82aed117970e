"""Finding the command, the rules that hold for all of them, and the time it takes to say a version."""

import io
import json
import os
import re
import subprocess
import sys
import types
from importlib import import_module

import pytest
import typer

from quoit import __version__
from quoit.cli import main
from quoit.cli.completion import main as completion


@pytest.fixture
def seen(monkeypatch: pytest.MonkeyPatch) -> list[list[str]]:
    """Command lines that reached the command `fake`."""
    lines: list[list[str]] = []
    module = types.ModuleType("fake_command")

    def run(argv: list[str]) -> int:
        lines.append(argv)
        return 5

    module.main = run  # type: ignore[attr-defined]
    monkeypatch.setitem(sys.modules, "fake_command", module)
    monkeypatch.setitem(main.COMMANDS, "fake", ("fake_command", "a command"))
    return lines


def test_help_fits_on_a_screen_and_names_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    for argv in ([], ["--help"], ["-h"], ["help"]):
        assert main.dispatch(argv) == 0
        text = capsys.readouterr().out
        assert len(text.splitlines()) <= 36
        for name in main.COMMANDS:
            assert f"  {name} " in text


def test_version(capsys: pytest.CaptureFixture[str]) -> None:
    for argv in (["version"], ["--version"], ["-V"]):
        assert main.dispatch(argv) == 0
        assert capsys.readouterr().out == f"quoit {__version__}\n"
    for argv in (["--json", "version"], ["version", "--json"]):
        assert main.dispatch(argv) == 0
        assert json.loads(capsys.readouterr().out) == {"version": __version__}


def test_a_misspelt_command_is_a_usage_error_with_the_nearest_one(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main.dispatch(["stauts"]) == 2
    streams = capsys.readouterr()
    assert "Did you mean 'status'?" in streams.err
    assert streams.out == ""


def test_the_rest_goes_to_the_command_and_its_code_comes_back(seen: list[list[str]]) -> None:
    assert main.dispatch(["fake", "a", "--b"]) == 5
    assert seen == [["a", "--b"]]


@pytest.mark.parametrize(
    ("argv", "rest"),
    [
        (["--json", "fake", "a"], ["a", "--json"]),
        (["--json", "fake", "a", "--json"], ["a", "--json"]),
        (["--json", "fake", "put", "--", "-k", "v"], ["put", "--json", "--", "-k", "v"]),
        (["fake", "fake", "--", "--json"], ["fake", "--", "--json"]),
    ],
)
def test_json_is_taken_before_the_command_too(
    seen: list[list[str]], argv: list[str], rest: list[str]
) -> None:
    main.dispatch(argv)
    assert seen == [rest]


def test_an_interrupt_is_130(seen: list[list[str]], monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(argv: list[str]) -> int:
        raise KeyboardInterrupt

    monkeypatch.setattr(sys.modules["fake_command"], "main", interrupted)
    assert main.dispatch(["fake"]) == 130


@pytest.mark.parametrize("name", [name for name, (module, _) in main.COMMANDS.items() if module])
def test_every_command_has_help(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    if name == "completion":
        assert main.dispatch([name]) == 2
    elif name == "sim":
        with pytest.raises(SystemExit):
            main.dispatch([name, "--help"])
    else:
        assert main.dispatch([name, "--help"]) == 0
        assert "Usage: quoit" in capsys.readouterr().out


@pytest.mark.parametrize("as_json", [False, True])
def test_wrong_usage_is_2_and_says_so_on_standard_error(
    as_json: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = ["kv", "get", *(["--json"] if as_json else [])]
    assert main.dispatch(argv) == 2
    streams = capsys.readouterr()
    assert streams.out == ""
    assert "KEY" in streams.err.upper()
    if as_json:
        assert json.loads(streams.err)["error"]["code"] == "USAGE"


def test_the_version_does_not_load_what_it_does_not_need() -> None:
    code = (
        "import sys; from quoit.cli.main import dispatch; dispatch(['version']);"
        "print(sorted({'typer', 'click', 'rich', 'redis', 'aiohttp', 'asyncio'} & set(sys.modules)))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "[]"


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_names_every_command(shell: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert completion([shell]) == 0
    script = capsys.readouterr().out
    for name in main.COMMANDS:
        assert name in script
    if shell == "bash":
        probe = (
            f"{script}\nCOMP_WORDS=(quoit kv g); COMP_CWORD=2; _quoit; echo ${{COMPREPLY[@]}}\n"
            "COMP_WORDS=(quoit ser); COMP_CWORD=1; _quoit; echo ${COMPREPLY[@]}"
        )
        done = subprocess.run(["bash", "-c", probe], capture_output=True, text=True, check=True)
        assert done.stdout.split() == ["get", "serve"]


def test_completion_names_every_subcommand(capsys: pytest.CaptureFixture[str]) -> None:
    assert completion(["fish"]) == 0
    offered = dict(re.findall(r"subcommand_from (\w+)' -a '(.*)'", capsys.readouterr().out))
    for name, (module, _) in main.COMMANDS.items():
        if module and (app := getattr(import_module(module), "app", None)):
            commands = getattr(typer.main.get_command(app), "commands", {})
            assert sorted(offered.get(name, "").split()) == sorted(commands), name


def test_closed_streams_are_opened_before_the_node_opens_its_files() -> None:
    """A file of the node with the number of standard error would receive the messages of libraries."""
    text = f"""
import os
for number in range(3):
    os.close(number)
os.execv({sys.executable!r}, [{sys.executable!r}, "-c", {_REPORT!r}])
"""
    reader, writer = os.pipe()
    environment = {**os.environ, "SAY": str(writer)}
    with open(reader) as said:
        subprocess.run([sys.executable, "-c", text], pass_fds=[writer], check=True, env=environment)
        os.close(writer)
        assert said.read() == "True True True"


_REPORT = """
import os, sys
from quoit.cli import main
main.dispatch = lambda words: 0
try:
    main.run()
except SystemExit:
    streams = sys.stdin, sys.stdout, sys.stderr
    said = " ".join(str(one is not None and one.fileno() == at) for at, one in enumerate(streams))
    os.write(int(os.environ["SAY"]), said.encode())
"""


def test_a_closed_pipe_does_not_hide_a_failure(
    seen: list[list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    def flush() -> None:
        raise BrokenPipeError

    monkeypatch.setattr(sys, "stdout", types.SimpleNamespace(flush=flush))
    assert main.dispatch(["fake"]) == 5


@pytest.mark.parametrize("word", ["--help", "--version"])
def test_help_and_version_end_quietly_in_a_closed_pipe(
    word: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Closed(io.StringIO):
        def write(self, text: str) -> int:
            raise BrokenPipeError

    monkeypatch.setattr(sys, "stdout", Closed())
    assert main.dispatch([word]) == 0
