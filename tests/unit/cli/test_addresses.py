"""Commands understand the address of a store as programs do."""

from collections.abc import Iterator
from unittest.mock import Mock

import pytest

from quoit.cli import clients
from quoit.cli.clients import connect_carefully, connect_url


@pytest.fixture(autouse=True)
def open_ports(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """The ports that accept connections. Nothing really connects."""
    ports: list[int] = []
    monkeypatch.setattr(clients, "_accepts", lambda host, port: port in ports)
    monkeypatch.setattr(clients, "_needs_tls", lambda host, port: False)
    monkeypatch.setattr(clients, "known", Mock(authorities=str))
    yield ports


@pytest.mark.parametrize(
    ("url", "ports", "chosen"),
    [
        ("redis://both", [6379, 7379], 7379),
        ("redis://:a%3A1@neither/2?db=2", [], 7379),
        ("redis://[::5]/0", [7379], 7379),
        ("redis://other", [6379], 6379),
        ("redis://named:6379", [6379, 7379], 6379),
        ("redis://:6380", [7379], 6380),
    ],
)
def test_a_host_without_a_port_means_quoit_before_redis(
    url: str, ports: list[int], chosen: int, open_ports: list[int],
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    open_ports += ports
    for _ in range(2):
        assert connect_url(url).connection_pool.connection_kwargs["port"] == chosen
    assert capsys.readouterr().err.count("6379") == (url == "redis://other")


@pytest.mark.parametrize("store", ["redis://one:1,two:1/3", "file:unused"])
def test_long_work_ignores_the_options_of_programs(store: str) -> None:
    pool = connect_carefully(f"{store}?decode_responses=1&db=3&max_age=5").connection_pool
    options = pool.connection_kwargs
    assert options["db"] == 3 and not {"decode_responses", "max_age"} & set(options)
