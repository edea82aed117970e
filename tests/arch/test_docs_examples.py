"""`make docs-test` runs the examples of the pages. These tests hold the rules by which it judges them."""

import importlib.util
from pathlib import Path
from types import ModuleType

import pytest

ROOT = Path(__file__).resolve().parents[2]


def _load() -> ModuleType:
    spec = importlib.util.spec_from_file_location("docs_test", ROOT / "scripts" / "docs_test.py")
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


docs_test = _load()


@pytest.mark.parametrize(
    ("shown", "came"),
    [
        ("n1  redis://127.0.0.1:7379/0   pid 12", "n2  redis://127.0.0.1:17100/0 pid 31415"),
        ("2,679 writes, paused 0.35 s", "90 writes, paused 1 s"),
        ("n1  live  leads 0", "n1  live  leads -"),
        ("trace 35776dae37bf3b7a2413ab9875065429", "trace 983b63b3687965fa887472de6540a8de"),
        ("done  6/6  7.1 MB  12 s ago", "done  2/2  900 B  1 s ago"),
        ("200", "200"),
    ],
)
def test_numbers_may_differ_beside_words(shown: str, came: str) -> None:
    assert docs_test.agree([shown], [came])


@pytest.mark.parametrize(
    ("shown", "came"),
    [
        ("n1 is back", "n1 is gone"),
        ("n1 is back", "n1 is back!"),
        ("200", "412"),
        ("Ada", "Eve"),
        ("n1 killed", ""),
    ],
)
def test_other_words_or_another_bare_value_do_not_agree(shown: str, came: str) -> None:
    assert not docs_test.agree([shown], [came])


def test_dots_stand_for_any_number_of_lines() -> None:
    assert docs_test.agree(["first", "...", "last"], ["first", "last"])
    assert docs_test.agree(["first", "...", "last"], ["first", "a", "b", "last"])
    assert docs_test.agree(["first", "..."], ["first", "a", "b"])
    assert not docs_test.agree(["first", "...", "last"], ["first", "a", "b"])
    assert not docs_test.agree(["first"], ["first", "a"])


def test_every_comment_for_the_runner_is_understood() -> None:
    for name in docs_test.PAGES:
        for path in ROOT.glob(name):
            for block in docs_test.blocks(path.read_text()):
                if block.language == "console" and "skip" not in block.notes:
                    assert list(docs_test.commands(block)), f"{path}:{block.line}"


def test_a_false_example_is_found_and_its_processes_are_stopped(tmp_path: Path) -> None:
    path = tmp_path / "page.md"
    # A built-in command, because a process shows no environment while it loads another program.
    waiting = "mkfifo pipe; read -t 600 <>pipe &"
    path.write_text(f"```console\n$ {waiting}\n$ echo hello world\nhello there\n```\n")
    place = tmp_path / "place"
    place.mkdir()
    page = docs_test.Page(path, place)
    with pytest.raises(docs_test.Wrong, match=r"^3: `echo hello world`"):
        page.run()
    assert page.processes()
    page.stop()
    assert not page.processes()
