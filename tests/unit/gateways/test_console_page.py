"""How a node serves the console's files. These tests need no browser."""

import asyncio
import gzip
import re
from importlib import resources

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from quoit.gateways.admin.page import add_page, compressed_files

TEXTS = {name: gzip.decompress(body).decode() for name, body in compressed_files().items()}


def get(*paths, encoding="gzip"):
    """The status, the headers and the bytes as they were sent, for each path."""

    async def run():
        app = web.Application()
        add_page(app)
        async with TestClient(TestServer(app), auto_decompress=False) as client:
            found = []
            for path in paths:
                response = await client.get(path, headers={"Accept-Encoding": encoding})
                found.append((response.status, response.headers, await response.read()))
            return found

    return asyncio.run(run())


def test_the_whole_console_is_sent_in_less_than_40_kb():
    answers = get(*(f"/console/{name}" for name in TEXTS))
    assert {(status, headers["Content-Encoding"]) for status, headers, _ in answers} == {
        (200, "gzip")
    }
    assert sum(len(body) for _, _, body in answers) < 40_000


def test_the_policy_allows_nothing_inline_and_nothing_from_elsewhere():
    ((_, headers, body),) = get("/", encoding="identity")
    assert body.startswith(b"<!doctype html>")
    assert headers["Content-Type"] == "text/html; charset=utf-8"
    policy = dict(part.split(" ", 1) for part in headers["Content-Security-Policy"].split("; "))
    assert policy.pop("require-trusted-types-for") == "'script'"
    assert policy["default-src"] == policy["frame-ancestors"] == "'none'"
    assert set(policy.values()) == {"'none'", "'self'"}


def test_only_the_files_of_the_console_are_served():
    answers = get("/console/page.py", "/console/..%2Fpage.py", "/console/", "/console/missing.js")
    assert [status for status, _, _ in answers] == [404] * 4


def test_the_files_name_only_each_other():
    everything = "".join(TEXTS.values())
    assert set(re.findall(r"(?:\./|/console/)(\w+\.\w+)", everything)) == set(TEXTS) - {
        "index.html"
    }
    assert set(re.findall(r"https?://[\w./]+", everything)) == {"http://www.w3.org/2000/svg"}


def test_the_renderer_is_small():
    assert TEXTS["render.js"].count("\n") < 200


def test_the_style_sheet_is_sent_with_its_quoted_texts_unchanged():
    source = (resources.files("quoit.gateways.admin") / "console" / "console.css").read_text()
    quoted = re.compile(r"'[^'\n]*'|\"[^\"\n]*\"")
    assert quoted.findall(TEXTS["console.css"]) == quoted.findall(source)
