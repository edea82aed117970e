"""A window of the browser, with the steps that the tests share."""

import os
import re
import shlex
from pathlib import Path

import pytest

from tests.real.nodes import PATIENCE_S

_AUDIT = """async () => (await axe.run()).violations.flatMap(
    (rule) => rule.nodes.map((node) => `${rule.id}: ${node.html.slice(0, 150)} ${node.failureSummary}`))"""
_DRAWN = "() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"


class Window:
    """faults  errors of scripts, refusals by the security policy, and requests to other machines"""

    def __init__(self, page):
        self.page = page
        self.faults = []
        page.set_default_timeout(PATIENCE_S * 1000)
        page.on("pageerror", lambda error: self.faults.append(error.stack))
        page.on("console", self._message)
        page.on("request", self._request)

    def _message(self, message):
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.faults.append(message.text)

    def _request(self, request):
        if not request.url.startswith("http://127.0.0.1:"):
            self.faults.append(request.url)

    def open(self, node, view=""):
        self.page.goto(f"http://{node['admin']}/#/{view}")

    def says(self, pattern, where="h1"):
        """Wait until an element has this text, and return all of its text."""
        try:
            return self.page.locator(where, has_text=re.compile(pattern)).first.inner_text()
        except Exception as error:
            shown = self.page.inner_text("body")[:600]
            raise AssertionError(f"no {pattern!r} in {shown!r}; {self.faults}") from error

    def button(self, name):
        return self.page.get_by_role("button", name=name, exact=True)

    def press(self, *keys):
        for key in keys:
            self.page.keyboard.press(key)
            self.page.evaluate(_DRAWN)

    def tab_to(self, name):
        """Press Tab until the control with this name has the focus."""
        for _ in range(80):
            self.press("Tab")
            if (
                self.page.evaluate(
                    "document.activeElement.ariaLabel ?? document.activeElement.innerText"
                )
                == name
            ):
                return
        pytest.fail(f"Tab does not reach {name}")

    def commands(self):
        return [shlex.split(text) for text in self.page.locator(".command code").all_inner_texts()]

    def inspect(self, name):
        """In both themes and on a phone, nothing is too wide and axe-core finds nothing. With SCREENSHOTS,
        keep the pictures."""
        page = self.page
        axe = os.environ.get("AXE") or pytest.skip("`make console-test` installs axe-core")
        if not page.evaluate("'axe' in window"):
            page.evaluate(Path(axe).read_text() + ";0")
        for width, height, theme in (
            (360, 740, "dark"),
            (1600, 1000, "dark"),
            (1600, 1000, "light"),
        ):
            page.set_viewport_size({"width": width, "height": height})
            page.emulate_media(color_scheme=theme)
            page.evaluate(_DRAWN)
            if folder := os.environ.get("SCREENSHOTS"):
                page.screenshot(path=Path(folder) / f"{name}-{width}-{theme}.png")
            problems = page.evaluate(_AUDIT)
            if page.evaluate("document.documentElement.scrollWidth") > width:
                problems.append("the page is too wide")
            self.faults += [f"{name}, {width}, {theme}: {problem}" for problem in problems]
        assert not re.search(
            r"\b(undefined|null|NaN|false|Infinity)\b|\[object", page.inner_text("body")
        )
