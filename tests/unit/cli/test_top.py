"""What `quoit top` shows on narrow and wide terminals."""

from typing import Any

import pytest

from quoit.cli.top import table

TEXT = "All 1024 shards have a leader; 8 of 9 nodes live; you can lose 1 more node. n9 is dead."


def busy(number: int, state: str = "● live") -> dict[str, Any]:
    return {
        "node": f"n{number}", "state": state, "leads": 113, "replicas": 341, "writes": 123_456,
        "reads": 654_321, "forwards": 234_567, "log_bytes": 123_456_789, "syncs": 12_345,
        "pending": 1_234, "behind": 1_234, "lag_ms": 123.4, "health": 0,
    }  # fmt: skip


@pytest.mark.parametrize("state", ["● live", "○ not connected", "✕ dead, returned"])
def test_nine_busy_nodes_fit_into_80_columns(state: str) -> None:
    rows = [*map(busy, range(1, 9)), {"node": "n9", "state": state}]
    lines = table(TEXT, rows, 80)
    assert max(map(len, lines)) <= 80
    assert len(lines) <= 24
    shown = "\n".join(lines)
    for words in (
        "writes/s",
        "reads/s",
        "log/s",
        "lag ms",
        "123,456",
        "654,321",
        "123.5 MB",
        state,
    ):
        assert words in shown


def test_a_wide_terminal_shows_every_column() -> None:
    head = table("All is well.", [busy(1)], 120)[1]
    assert head.split()[-5:] == ["pending", "behind", "lag", "ms", "doubt"]
    assert "replicas" in head and "syncs/s" in head


def test_numbers_end_below_their_heads() -> None:
    head, first, second = table("All is well.", [busy(1), {**busy(2), "writes": 7}], 80)[1:]
    end = head.index("writes/s") + len("writes/s")
    assert first[:end].endswith(" 123,456") and second[:end].endswith("  7")


def test_each_sentence_of_long_advice_begins_a_line() -> None:
    sentences = [f"Bring back n{number} with the same data." for number in range(9)]
    assert table(" ".join(sentences), [busy(1)], 80)[:9] == sentences
