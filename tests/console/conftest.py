"""One browser for all tests, and a new window for each."""

import shutil

import pytest

from tests.console.window import Window
from tests.real.nodes import patience, unused_ports

__all__ = ["patience", "unused_ports"]

FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking"]


@pytest.fixture(scope="package")
def browser(unused_ports):
    api = pytest.importorskip(
        "playwright.sync_api", reason="`make console-test` installs Playwright"
    )
    chromium = shutil.which("chromium") or pytest.skip("there is no chromium on the PATH")
    with api.sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=chromium, args=FLAGS)


@pytest.fixture
def window(browser, patience):
    """At the end, no script has failed, the policy has refused nothing, and only nodes were asked."""
    with browser.new_context(
        viewport={"width": 1600, "height": 1000}, reduced_motion="reduce"
    ) as context:
        found = Window(context.new_page())
        yield found
        assert found.faults == []
