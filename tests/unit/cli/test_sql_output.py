"""The formats in which the shell of `quoit sql` prints rows."""

import base64
import csv
import io
import json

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


def test_a_column_is_as_wide_as_its_longest_value(printed):
    query = "select 1 n, 'a' s union all select 1234567890123, null"
    assert printed(".mode column", ".header on", query, "select 1 n").splitlines() == [
        "n              s         ",
        "-------------  ----------",
        "1              a         ",
        "1234567890123            ",
        "n         ",
        "----------",
        "1         ",
    ]


def test_only_a_chosen_width_cuts_a_value(printed):
    query = "select 'abcd', 1234567890123 n, 1, 1234567890123 n"
    output = printed(".mode columns", ".width 2 0 -3", query)
    assert output == "ab  1234567890123    1  1234567890123\n"


def test_one_long_text_does_not_widen_all_rows(printed):
    query = "select hex(zeroblob(5000)) x union all select 1"
    assert printed(".mode column", query).splitlines() == ["0" * 10000, "1".ljust(80)]


def test_a_table_shows_dots_for_spaces_and_other_alphabets_unless_told_otherwise(printed):
    assert "Zo..M" in printed(".mode table", "select 'Zoë M' x")
    assert "Zoë M" in printed(".mode table --string-sanitize 0", "select 'Zoë M' x")


def test_a_list_keeps_the_separator_of_csv(printed):
    assert printed(".mode csv", ".mode list", "select 1, 2") == "1,2\n"


@pytest.mark.parametrize("mode", ["json", "jsonl"])
@pytest.mark.parametrize("length", [0, 57, 58, 256])
def test_json_with_a_blob_can_be_read_back(printed, mode, length):
    blob = bytes(range(length))
    found = json.loads(printed(f".mode {mode}", f"select x'{blob.hex()}' b, 'a\nb' t"))
    row = {"b": base64.b64encode(blob).decode(), "t": "a\nb"}
    assert found == ([row] if mode == "json" else row)


@pytest.mark.parametrize("spelling", [r"\t", r"\\t", r'"\t"', r"'\t'"])
def test_a_tab_as_the_separator_needs_no_quotes(printed, spelling):
    assert printed(f".separator {spelling}", "select 'at', 'to'") == "at\tto\n"


def test_other_texts_of_commands_may_have_escapes_without_quotes(printed):
    assert printed(r".print a\nb\ c", r".nullvalue \t", "select null") == "a\nb c\n\t\n"


def test_an_octal_escape_is_only_text(printed):
    """docs/reference/cli.md states this limit."""
    assert printed(r".separator \037", "select 1, 2") == "10372\n"
    assert printed(".separator '\037'", r".nullvalue '\\N'", "select 1, null") == "1\037\\N\n"


def test_an_insert_names_no_columns(printed):
    """docs/reference/cli.md states this limit."""
    assert printed(".header on", ".mode insert t", "select 1 b") == "INSERT INTO t VALUES(1);\n"


def test_on_a_terminal_the_default_mode_cuts_values_even_in_a_file(printed, tmp_path, monkeypatch):
    """docs/reference/cli.md states this limit."""
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    file, query = tmp_path / "out", "select printf('%.5000c', 'x') a"
    printed(f".output {file}", query)
    assert 0 < file.read_bytes().count(b"x") <= 4096
    printed(f".output {file}", ".mode list", query)
    assert file.read_bytes().count(b"x") == 5000
