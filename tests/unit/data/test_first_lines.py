"""Redis allows quotes in the first line of a script or library."""

import pytest
from tests.known_limits import beyond

_WHOLE = "Only the value of an option may be in quotes."


@pytest.mark.parametrize("option", ['flags="no-writes"', beyond(_WHOLE, '"flags=no-writes"')])
def test_the_flags_of_a_script_may_be_in_quotes(shard, option):
    assert shard.run("EVAL_RO", f"#!lua {option}\nreturn 1", 0) == b":1\r\n"


@pytest.mark.parametrize("option", ["name='shop'", beyond(_WHOLE, "'name=shop'")])
def test_the_name_of_a_library_may_be_in_quotes(shard, option):
    source = f"#!lua {option}\nredis.register_function('f', function() end)"
    assert shard.run("FUNCTION", "LOAD", source) == b"$4\r\nshop\r\n"
