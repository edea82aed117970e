"""The error for a misspelled option says which options exist. A few options are ignored instead."""

from pathlib import Path
from typing import Any

import pytest

from quoit.client import AsyncPool, Pool


@pytest.mark.parametrize("pool", [Pool, AsyncPool])
@pytest.mark.parametrize("url", ["memory:", "file:{}", "redis://127.0.0.1"])
def test_an_unknown_option_is_explained(pool: Any, url: str, tmp_path: Path) -> None:
    with pytest.raises(TypeError, match=r"'idle'.*address.*idle_s"):
        pool.from_url(f"{url.format(tmp_path)}?idle=1").make_connection()


@pytest.mark.parametrize("pool", [Pool, AsyncPool])
@pytest.mark.parametrize("option", ["wait", "idle_s", "max_age"])
def test_a_time_with_a_unit_is_explained(pool: Any, option: str, tmp_path: Path) -> None:
    with pytest.raises(ValueError, match=f"{option} must be a number of seconds.*'3s'"):
        pool.from_url(f"file:{tmp_path}?{option}=3s").make_connection()


@pytest.mark.parametrize("pool", [Pool, AsyncPool])
@pytest.mark.parametrize("value", ["-1", "nan"])
def test_an_impossible_time_limit_is_not_blamed_on_the_nodes(pool: Any, value: str) -> None:
    with pytest.raises(ValueError, match="wait must be a number of seconds, 0 or more"):
        pool.from_url(f"redis://127.0.0.1?wait={value}").make_connection()


@pytest.mark.parametrize("pool", [Pool, AsyncPool])
@pytest.mark.parametrize("query", ["", "?port=7389"])
def test_options_do_not_change_the_host_or_the_port(pool: Any, query: str) -> None:
    """This is a documented difference from `redis.from_url`, which would use the port."""
    made = pool.from_url(f"redis://127.0.0.1{query}", host="127.0.0.2", port=7389).make_connection()
    assert list(made.hosts) == [(made.host, made.port)] == [("127.0.0.1", 7379)]


@pytest.mark.parametrize("pool", [Pool, AsyncPool])
@pytest.mark.parametrize(
    ("url", "option"), [("memory:shop", "name"), ("file:{}/shop", "directory")]
)
def test_an_option_that_replaces_the_store_of_the_address_gets_a_warning(
    pool: Any, url: str, option: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    url = url.format(tmp_path)
    assert pool.from_url(f"{url}?{option}=other").connection_kwargs[option] == "other"
    assert pool.from_url(url, **{option: "other"}).connection_kwargs[option] == "other"
    assert caplog.text.count(f"the option {option} replaces the store") == 2


@pytest.mark.parametrize("url", ["memory:?name=shop", "memory:shop?name=shop"])
def test_an_option_may_name_a_store_in_memory_if_the_address_names_no_other(url, caplog):
    assert Pool.from_url(url).connection_kwargs["name"] == "shop"
    assert not caplog.text
