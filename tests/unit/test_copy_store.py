"""The connections of `quoit copy`."""

from quoit.copying.store import Store


def test_a_copy_reads_current_data_even_if_the_address_allows_old_ones():
    options = Store("redis://one:1,two:1?max_age=5&wait=3", "source")._pool(0).connection_kwargs
    assert "max_age" not in options and "wait" in options
