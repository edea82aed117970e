"""The documentation points at things that exist."""

import json
import re
from pathlib import Path

import pytest

from quoit.cli.main import COMMANDS
from tests.upgrade.releases import RELEASED

ROOT = Path(__file__).resolve().parents[2]
PAGES = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")])
LINK = re.compile(r"\]\(([^)\s]+)\)|(?:src|srcset)=\"([^\"]+)\"")
PATH = re.compile(r"`((?:src|docs|tests|benchmarks|scripts)/[A-Za-z0-9_./-]*)`")
MADE_BY_COMMANDS = ("docs/images/", "benchmarks/results/")
"""Written by `make bench`; a checkout may not have them yet."""


def _text(page: Path) -> str:
    return page.read_text(encoding="utf-8")


def _name(page: Path) -> str:
    return str(page.relative_to(ROOT))


def _made(target: Path) -> bool:
    return str(target.relative_to(ROOT)).startswith(MADE_BY_COMMANDS)


def test_relative_links_lead_somewhere() -> None:
    missing = []
    for page in PAGES:
        prose = re.sub(r"```.*?```", "", _text(page), flags=re.DOTALL)
        for first, second in LINK.findall(prose):
            link = (first or second).partition("#")[0]
            if not link or re.match(r"[a-z]+:", link):
                continue
            target = (page.parent / link).resolve()
            if not target.exists() and not _made(target):
                missing.append(f"{_name(page)}: {link}")
    assert missing == []


def _headings(page: Path) -> set[str]:
    """The names under which GitHub links to the page's headings."""
    prose = re.sub(r"```.*?```", "", _text(page), flags=re.DOTALL)
    return {
        re.sub(r"[^\w -]", "", re.sub(r"\]\([^)]*\)", "", title)).strip().lower().replace(" ", "-")
        for title in re.findall(r"^#+ (.*)$", prose, re.MULTILINE)
    }


def test_links_to_headings_lead_to_one() -> None:
    missing = []
    for page in PAGES:
        prose = re.sub(r"```.*?```", "", _text(page), flags=re.DOTALL)
        for link, _ in LINK.findall(prose):
            path, _, heading = link.partition("#")
            target = (page.parent / path).resolve() if path else page
            if heading and target.suffix == ".md" and heading not in _headings(target):
                missing.append(f"{_name(page)}: {link}")
    assert missing == []


def test_paths_of_the_repository_exist() -> None:
    missing = [
        f"{_name(page)}: {path}"
        for page in PAGES
        for path in PATH.findall(_text(page))
        if not (ROOT / path).exists() and not _made(ROOT / path)
    ]
    assert missing == []


def test_systemd_units_can_be_enabled() -> None:
    units = [
        unit
        for page in PAGES
        for unit in re.findall(r"```ini\n(.*?)```", _text(page), re.DOTALL)
        if "[Service]" in unit
    ]
    for unit in [*units, _text(ROOT / "deploy" / "quoit.service")]:
        assert re.search(r"^\[Install\]\nWantedBy=\S+$", unit, re.MULTILINE), unit


def test_documents_that_the_source_names_exist() -> None:
    known = {page.name for page in PAGES} | {"page.md", "xxhash_spec.md"}  # of tests, of xxHash
    for folder in ("src", "tests", "benchmarks", "scripts"):
        for path in (ROOT / folder).rglob("*.py"):
            # The pattern is slow, and few lines can match.
            text = "\n".join(line for line in _text(path).splitlines() if ".md" in line)
            assert set(re.findall(r"([\w-]+(?:\.[\w-]+)*\.md)\b", text)) <= known, path


def test_commands_that_are_named_exist() -> None:
    for page in PAGES:
        assert set(re.findall(r"`quoit ([a-z]+)", _text(page))) <= set(COMMANDS), page


def test_every_page_has_one_title() -> None:
    for page in PAGES:
        assert _text(page).startswith("# "), page


def test_pages_for_users_can_be_reached_from_the_readme() -> None:
    seen: set[Path] = set()
    waiting = [ROOT / "README.md"]
    while waiting:
        page = waiting.pop()
        if page in seen or not page.exists() or page.suffix != ".md":
            continue
        seen.add(page)
        for first, _ in LINK.findall(_text(page)):
            if not re.match(r"[a-z]+:", first):
                waiting.append((page.parent / first.partition("#")[0]).resolve())
    for kind in ("tutorial", "how-to", "explanation"):
        assert set((ROOT / "docs" / kind).glob("*.md")) - seen == set()


def test_invariants_point_at_code() -> None:
    section = _text(ROOT / "docs" / "architecture.md").partition("\n## Invariants\n")[2]
    rows = re.findall(r"^\| (.*) \| (.*) \|$", section.partition("\n## ")[0], re.MULTILINE)
    assert len(rows) > 10
    for invariant, place in rows[1:]:
        assert "`src/quoit/" in place or place == "the same", invariant


def test_the_readme_begins_with_the_commands_that_ci_runs() -> None:
    """A new user needs no others, so CI must run them on a clean checkout."""
    first = re.findall(r"^\$ make (\w+)", _text(ROOT / "README.md"), re.MULTILINE)
    assert first[:2] == ["demo", "test"]
    for name in first:
        assert re.search(rf"^{name}:", _text(ROOT / "Makefile"), re.MULTILINE), name
    assert "\nmake test\n" in _text(ROOT / ".ci" / "run")


def _common(page: Path) -> dict[str, list[str]]:
    """What a translation of a page keeps: code without its comments, links, and figures."""
    text = _text(page)
    prose = re.sub(r"```.*?```", "", text, flags=re.DOTALL)
    links = {first or second for first, second in LINK.findall(prose)}
    return {
        "code": re.findall(r"```.*?```", re.sub(r" +# .*", "", text), re.DOTALL),
        "links": sorted(links - {"README.md", "README.zh-CN.md"}),
        "figures": sorted(re.findall(r"\d+\.\d+", prose)),
    }


def test_the_chinese_readme_has_the_code_links_and_figures_of_the_english_one() -> None:
    english, chinese = ROOT / "README.md", ROOT / "README.zh-CN.md"
    assert _common(chinese) == _common(english)
    assert "(README.zh-CN.md)" in _text(english)
    assert "(README.md)" in _text(chinese)


def test_figures_are_those_of_the_run_that_the_readme_names() -> None:
    """After `make bench`, write the new commit into the README. This test then says which figures are new."""
    results = ROOT / "benchmarks" / "results" / "latest.json"
    run = json.loads(_text(results)) if results.exists() else {"commit": "none"}
    readme = _text(ROOT / "README.md")
    if f"(commit {run['commit'].rstrip('+')})" not in readme:
        pytest.skip("the newest run on this machine is another one")
    speed = {
        way: {row: each["rate"] for row, each in rows.items()} for way, rows in run["rows"].items()
    }
    for other in ("etcd-leader", "redis", "single-redis"):
        ratios = [
            f"{speed['quoit-leader'][row] / speed[other][row]:.2g}"
            for row in ("set-64", "get-64", "set-64x16", "set-1")
        ]
        assert f" | {' | '.join(ratios)} |\n" in readme, other
    figures = _text(ROOT / "docs" / "reference" / "benchmarks.md").partition("\n## Figures\n")[2]
    measured = [goal for goal in run["goals"] if goal["value"] is not None]
    assert [goal for goal in measured if f" {goal['value']:g}" not in figures] == []


def test_the_tables_of_early_builds_begin_with_the_newest_release() -> None:
    """Readers are told to stop at the first row that does not apply."""
    page = _text(ROOT / "docs" / "how-to" / "upgrade-from-an-early-build.md")
    for section in page.split("\n## ")[1:]:
        builds = re.findall(r"^\| ([0-9a-f]{7,}) \|", section, re.MULTILINE)
        assert builds
        assert builds == sorted(builds, key=RELEASED.index, reverse=True)
