"""A leader estimates the size of its shard every minute, and serves nobody meanwhile."""

import pytest

from quoit.data.keys import physical_key
from quoit.shard.sample import take_sample
from tests.unit.node.harness import Client, Cluster

LISTS = 20


def test_a_sample_reads_elements_whatever_their_size(monkeypatch):
    """placement.md states this limit."""
    client = Client(Cluster(size=1), 1)
    element = bytes(150_000)
    for number in range(LISTS):
        client.ask("RPUSH", f"l{number}", *[element] * 4)
    replica = client.node.serving[0]
    view, sizes = type(replica.view), []
    page = view.page
    monkeypatch.setattr(view, "page", lambda *args: sizes.append(len(page(*args))) or page(*args))
    sample = take_sample(replica, LISTS, 0)
    assert sum(sizes) > LISTS * len(element)
    assert sample.bytes_of(LISTS) == pytest.approx(LISTS * 4 * len(element), rel=0.01)


def test_a_list_with_large_elements_does_not_end_the_sample():
    client = Client(Cluster(size=1), 1)
    first = ""  # This key is in slot 0.
    client.ask("RPUSH", first, *[bytes(1_200_000)] * 4)
    for number in range(50):
        client.ask("SET", f"k{number}", "v")
    assert take_sample(client.node.serving[0], 51, 0).bytes_of(51) < 5_000_000


def estimate_with_another_database(client: Client, keys: int, value: bytes) -> int:
    """The estimated bytes of the shard after database 1 has got so many keys with this value."""
    client.session.db = 1
    client.ask("MSET", *[word for number in range(keys) for word in (f"k{number}", value)])
    replica = client.node.serving[0]
    total = replica.state.counts[0] + keys
    return take_sample(replica, total, 0).bytes_of(total)


def test_some_lists_with_large_elements_do_not_hide_the_next_database():
    client = Client(Cluster(size=1), 1)
    for number in range(10):
        client.ask("RPUSH", f"l{number}", *[bytes(150_000)] * 4)
    assert estimate_with_another_database(client, 190, b"v") == pytest.approx(6_000_000, rel=0.01)


@pytest.mark.parametrize(("first", "second"), [(2_000, 1), (1, 2_000)])
def test_each_database_has_its_own_sample(first, second):
    client = Client(Cluster(size=1), 1)
    client.ask("MSET", *[word for number in range(200) for word in (f"k{number}", bytes(first))])
    size = estimate_with_another_database(client, 800, bytes(second))
    assert size / 1_000 == pytest.approx(0.2 * first + 0.8 * second, abs=100)


def test_large_lists_of_one_slot_do_not_stand_for_the_lists_of_another_one():
    client = Client(Cluster(size=1), 1)
    client.ask("SET", "k", "v")
    for db, lists, element in ((1, 8, bytes(150_000)), (2, 50, bytes(1_000))):
        client.session.db = db
        for number in range(lists):
            client.ask("RPUSH", f"l{number}", *[element] * 4)
    assert take_sample(client.node.serving[0], 59, 0).bytes_of(59) < 5_500_000


def test_large_lists_do_not_stand_for_those_of_the_next_database():
    client = Client(Cluster(size=1), 1)
    for db, element in enumerate((bytes(150_000), bytes(1_000))):
        client.session.db = db
        for number in range(8):
            client.ask("RPUSH", f"l{number}", *[element] * 4)
    sample = take_sample(client.node.serving[0], 16, 0)
    assert sample.bytes_of(16) == pytest.approx(8 * 604_000, rel=0.01)


def test_a_large_value_of_another_database_does_not_stand_for_new_keys():
    client = Client(Cluster(size=1), 1)
    client.ask("MSET", *[word for number in range(300) for word in (f"k{number}", "v")])
    assert estimate_with_another_database(client, 1, bytes(1_000_000)) > 1_000_000
    assert take_sample(client.node.serving[0], 301, 0).bytes_of(3_000) < 1_200_000


def in_stored_order(db: int, keys: int) -> list[str]:
    names = [f"k{number}" for number in range(keys)]
    return sorted(names, key=lambda name: physical_key(db, name.encode()))


def test_many_keys_of_another_database_do_not_hide_a_long_queue():
    client = Client(Cluster(size=1), 1)
    for place, name in enumerate(in_stored_order(0, 30)):
        client.ask("RPUSH", name, *[bytes(1_000)] * (1_000 if place == 20 else 10))
    assert estimate_with_another_database(client, 1_000, b"v") > 1_000_000


def estimate_with_large_first_values(values: int, size: int) -> int:
    """The estimated bytes of a shard with 2,000 keys in database 0, and 200 in database 1."""
    client = Client(Cluster(size=1), 1)
    client.ask("MSET", *[word for number in range(2_000) for word in (f"k{number}", "v")])
    estimate_with_another_database(client, 200, b"v")
    for name in in_stored_order(1, 200)[:values]:
        client.ask("SET", name, bytes(size))
    return take_sample(client.node.serving[0], 2_200, 0).bytes_of(2_200)


def test_a_database_with_a_small_part_of_the_keys_gets_a_whole_sample():
    assert estimate_with_large_first_values(2, 500_000) < 1_200_000


def test_a_first_value_of_4_mib_does_not_stand_for_its_whole_database():
    assert estimate_with_large_first_values(1, 4 << 20) < 5 << 20


def test_a_database_with_few_keys_can_hide_a_long_queue():
    """placement.md states this limit."""
    client = Client(Cluster(size=1), 1)
    client.ask("MSET", *[word for number in range(300) for word in (f"k{number}", "v")])
    client.session.db = 1
    for place, name in enumerate(in_stored_order(1, 8)):
        client.ask("RPUSH", name, *[bytes(1_000)] * (1_000 if place == 7 else 10))
    assert take_sample(client.node.serving[0], 308, 0).bytes_of(308) < 200_000


def test_a_flushed_database_counts_until_the_next_sample():
    """placement.md states this limit."""
    client = Client(Cluster(size=1), 1)
    client.ask("SET", "k", "v")
    estimate_with_another_database(client, 100, bytes(1_000))
    sample = take_sample(client.node.serving[0], 101, 0)
    client.ask("FLUSHDB")
    assert sample.bytes_of(1) > 99_000
    assert take_sample(client.node.serving[0], 1, 0).bytes_of(1) < 100


def pages_and_bytes_of_sample(client: Client, monkeypatch) -> tuple[int, int]:
    """How many pages the sample of a shard with one key reads, and its estimate."""
    replica = client.node.serving[0]
    view, read = type(replica.view), []
    page = view.page
    monkeypatch.setattr(view, "page", lambda self, one: read.append(one) or page(self, one))
    monkeypatch.setattr(view, "page_each", lambda self, some: map(self.page, some))
    size = take_sample(replica, 1, 0).bytes_of(1)
    return len(read), size


def test_a_sample_reads_the_pending_entries_of_few_groups(monkeypatch):
    client = Client(Cluster(size=1), 1)
    for _ in range(100):
        client.ask("XADD", "s", "*", "f", "v")
    for count in map(str, range(1, 100, 2)):
        client.ask("XGROUP", "CREATE", "s", count, "0")
        client.ask("XREADGROUP", "GROUP", count, "c", "COUNT", count, "STREAMS", "s", ">")
    exact = int(client.ask("MEMORY", "USAGE", "s")[1:])
    pages, size = pages_and_bytes_of_sample(client, monkeypatch)
    assert pages < 250
    assert size == pytest.approx(exact, rel=0.1)


@pytest.mark.slow
def test_a_sample_reads_all_consumers_of_a_stream(monkeypatch):
    """placement.md states this limit."""
    client = Client(Cluster(size=1), 1)
    client.ask("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    for number in range(600):
        client.ask("XGROUP", "CREATECONSUMER", "s", "g", str(number))
    assert pages_and_bytes_of_sample(client, monkeypatch)[0] >= 50


def test_a_few_small_keys_do_not_hide_many_large_ones_with_tags():
    client = Client(Cluster(size=1), 1)
    for tenant in range(10):
        names = [f"{{tenant{tenant}}}{number}" for number in range(200)]
        client.ask("MSET", *[word for name in names for word in (name, bytes(1_000))])
    assert take_sample(client.node.serving[0], 2_000, 0).bytes_of(2_000) > 2_000_000
    client.ask("MSET", *[word for number in range(200) for word in (f"counter{number}", "1")])
    assert take_sample(client.node.serving[0], 2_200, 0).bytes_of(2_200) > 1_500_000


def test_the_zeros_of_sparse_bitmaps_do_not_count():
    """They are not stored, so they are no reason to split a shard."""
    client = Client(Cluster(size=1), 1)
    for number in range(20):
        client.ask("SETBIT", f"seen:{number}", str(100_000_000 + 1_000 * number), "1")
    assert take_sample(client.node.serving[0], 20, 0).bytes_of(20) < 100_000


@pytest.mark.parametrize("chunks", [3, 17, 500])
@pytest.mark.parametrize("is_half_empty", [False, True])
def test_a_string_in_chunks_is_estimated_from_a_few_of_them(chunks, is_half_empty, monkeypatch):
    client = Client(Cluster(size=1), 1)
    size = chunks * 4096
    client.ask("SETRANGE", "k", str(size if is_half_empty else 0), b"x" * size)
    pages, estimate = pages_and_bytes_of_sample(client, monkeypatch)
    assert pages <= 16
    assert estimate == pytest.approx(size, rel=0.05)
