"""The formats in which the shell of `quoit sql` prints rows."""

import csv
import io

import pytest

from quoit.cli.main import dispatch

pytest.importorskip("apsw")


@pytest.fixture
def printed(quoit_memory, capsys):
    def run(*lines):
        assert dispatch(["sql", "shop", *lines, "--url", quoit_memory.url]) == 0
        return capsys.readouterr().out

    return run


@pytest.mark.parametrize("separator", [",", ";", "|"])
@pytest.mark.parametrize("value", ["a;b|c,d", "two\nlines", "end\r", '"Ada', ""])
@pytest.mark.parametrize("count", [1, 2])
def test_csv_can_be_read_back_with_any_separator(printed, separator, value, count):
    query = "select " + ", ".join([f"'{value}' as [x;y]"] * count)
    output = printed(".mode csv", f".separator {separator}", ".header on", query)
    rows = csv.reader(io.StringIO(output, newline=""), delimiter=separator)
    assert list(rows) == [["x;y"] * count, [value] * count]


def test_the_separator_of_csv_may_have_several_characters(printed):
    output = printed(".mode csv", ".separator ||", "select 1, null, 'a|', 'b'")
    assert output == '1||||"a|"||b\n'
