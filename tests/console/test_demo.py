"""The console at the end of `quoit demo`."""

import os
import re
import subprocess

import pytest

from tests.real.nodes import PATIENCE_S, demo_command

pytestmark = [pytest.mark.long, pytest.mark.real]


def test_the_buttons_break_and_mend_nodes_even_if_none_is_left(window, tmp_path):
    with subprocess.Popen(
        [*demo_command(), "--seconds", "0.5", "--console"], stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE, text=True, env={**os.environ, "TMPDIR": str(tmp_path)},
    ) as demo:  # fmt: skip
        try:
            line = next(line for line in demo.stdout if "#link=" in line)
            window.page.goto(re.search(r"http://\S+", line)[0])
            for harm, cure in (("Cut off", "Reconnect"), ("Pause", "Resume")):
                window.says("3 of 3 nodes are live", ".head")
                window.button(f"{harm} n3").click()
                window.says("n3 does not answer", ".head")
                window.button(f"{cure} n3").click()
            assert "link=" not in window.page.url
            window.inspect("demo")
            for name in ("n1", "n2", "n3"):
                window.button(f"Kill {name}").click()
                window.button(f"Start {name}").wait_for()
            window.says("does not answer", ".banner")
            window.button("Start n2").click()
            window.says("n1 and n3 do not answer", ".head")
        finally:
            demo.terminate()  # Programs in the background of a shell ignore SIGINT.
            demo.communicate(timeout=PATIENCE_S)
