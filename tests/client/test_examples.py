"""The examples print what the documentation says."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.slow
def test_the_page_about_repeated_writes_shows_what_its_example_prints() -> None:
    page = (ROOT / "docs/how-to/errors.md").read_text()
    shown = page.partition("$ python examples/repeated_writes.py\n")[2].partition("```")[0]
    ran = subprocess.run(
        [sys.executable, ROOT / "examples/repeated_writes.py"],
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    assert ran.stdout == shown
