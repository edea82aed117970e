"""The programs in examples/ do what their docstrings say."""

import os
import runpy
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
from fastapi.testclient import TestClient

import quoit

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> TestClient:
    monkeypatch.setenv("STORE", f"memory:{request.node.name}")
    return TestClient(runpy.run_path(str(EXAMPLES / "shop.py"))["app"])


def test_the_shop_counts_its_visitors(shop: TestClient) -> None:
    assert [shop.get("/").json()["visits"] for _ in range(3)] == [1, 2, 3]


def test_the_shop_sells_only_to_people_with_a_session(shop: TestClient) -> None:
    shop.put("/stock", params={"pieces": 1})
    assert shop.post("/buy").status_code == 401
    shop.post("/login", params={"name": "Ada"})
    assert shop.post("/buy").json() == "Sold to Ada"


def test_the_shop_sells_each_piece_once(shop: TestClient) -> None:
    shop.put("/stock", params={"pieces": 3})
    shop.post("/login", params={"name": "Ada"})
    with ThreadPoolExecutor(8) as customers:
        answers = list(customers.map(lambda _: shop.post("/buy").status_code, range(8)))
    assert sorted(answers) == [200] * 3 + [409] * 5
    assert shop.get("/").json()["left"] == 0


@pytest.mark.long
def test_a_job_runs_once_across_ten_processes(tmp_path: Path) -> None:
    url = f"file:{tmp_path / 'data'}?idle_s=1"
    done = subprocess.run(
        [sys.executable, EXAMPLES / "run_once.py", url],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    assert done.stdout == "1 of 10 processes did the job\n"
    assert quoit.connect(url).get("reports") == b"1"


@pytest.mark.slow
def test_the_suite_that_kills_the_database_passes() -> None:
    plugins = ["-p", "quoit.client.testing", "-p", "no:cacheprovider"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, "-c", os.devnull, EXAMPLES / "test_orders.py"],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=subprocess.PIPE,
        text=True,
    )
    assert "2 passed" in done.stdout, done.stdout


def test_the_shop_refuses_a_stock_below_zero(shop: TestClient) -> None:
    assert shop.put("/stock", params={"pieces": -1}).status_code == 422
    shop.post("/login", params={"name": "Ada"})
    assert shop.post("/buy").status_code == 409


def test_a_sale_does_not_overwrite_a_delivery(
    shop: TestClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit.connect(os.environ["STORE"])
    db.set("shelf", "the lock of a sale that has read a stock of 3")

    def end_sale(seconds: float = 0) -> None:
        if db.delete("shelf"):
            db.set("stock", 2)

    # Only the lock's pauses may end the sale, and not those of other threads.
    monkeypatch.setattr(
        "redis.lock.mod_time", SimpleNamespace(sleep=end_sale, monotonic=time.monotonic)
    )
    shop.put("/stock", params={"pieces": 100})
    end_sale()
    assert db.get("stock") == b"100"
