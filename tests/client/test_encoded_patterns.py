"""A text pattern of `quoit.changes` finds its keys, whichever encoding their writer has used."""

import asyncio

import pytest

import quoit


@pytest.mark.parametrize("decodes", [False, True])
@pytest.mark.parametrize("pattern", ["bücher:*", "*ü*", "[ab]ücher:?", "b\\ücher:*"])
def test_a_pattern_matches_in_utf_8_and_in_the_encoding_of_the_client(
    quoit_cluster, pattern, decodes
):
    """With the same options, a client for threads writes UTF-8, and one for asyncio does not."""
    options = {"encoding": "latin-1", "decode_responses": decodes}
    db = quoit_cluster.client(**options)
    keys = [db.get_encoder().decode(key) for key in (b"b\xfccher:1", b"b\xc3\xbccher:2")]

    async def main():
        other = quoit_cluster.async_client(**options)
        await other.set("bücher:1", 1)
        await other.set("becher:1", 1)
        db.set("bücher:2", 1)
        return [one.key async for one in quoit.changes(other, pattern, block=False)]

    assert asyncio.run(main()) == keys
    assert [one.key for one in quoit.changes(db, pattern, block=False)] == keys


@pytest.mark.parametrize(
    ("options", "key"),
    [
        ({"encoding_errors": "surrogateescape"}, "\udcff"),
        ({"encoding": "latin-1"}, "€"),
        ({"encoding": "ascii", "encoding_errors": "ignore"}, "ü"),
        ({"encoding": "ascii", "encoding_errors": "replace"}, "ü"),
    ],
)
def test_a_pattern_that_is_invalid_in_an_encoding_matches_only_its_keys(
    quoit_cluster, options, key
):
    db = quoit_cluster.client(**options)
    db.mset({key: "wanted", "other": "unwanted"})
    assert [one.value for one in quoit.changes(db, f"{key}*", block=False)] == [b"wanted"]


def test_the_offset_passes_similar_keys_but_not_a_flush(quoit_cluster):
    db = quoit_cluster.client(encoding="latin-1")
    db.set("becher:1", 1)
    assert list(quoit.changes(db, "bücher:*", name="books", block=False)) == []
    assert db.exists("changes:books")
    db.flushdb()
    assert {one.type for one in quoit.changes(db, "bücher:*", block=False)} == {"flush"}


def test_a_backslash_inside_a_character_needs_an_escape(quoit_cluster):
    """This limit is documented."""
    db, key = quoit_cluster.client(encoding="shift_jis"), "表:1".encode("shift_jis")
    db.set(key, 1)
    for pattern, keys in ("表:*", []), (b"\x95\\\\:*", [key]):
        assert [one.key for one in quoit.changes(db, pattern, block=False)] == keys


@pytest.mark.slow
@pytest.mark.parametrize("name", [None, "books"])
@pytest.mark.parametrize("is_async", [False, True])
def test_a_loop_without_blocking_ends_while_similar_keys_keep_changing(
    quoit_cluster, is_async, name
):
    writer, seen = quoit_cluster.client(), []
    db = (quoit_cluster.async_client if is_async else quoit_cluster.client)(encoding="latin-1")
    send = db.execute_command

    def send_after_a_write(*words, **options):
        assert writer.incr("becher:1") < 40
        return send(*words, **options)

    def add_book(number):
        writer.mset({f"becher:x{one}": 1 for one in range(450)})
        writer.set(f"bücher:{number}", number)

    def handle(change):
        seen.append(change.value)
        if len(seen) == 1:
            add_book(2)

    async def main():
        async for change in changes:
            handle(change)

    add_book(1)
    db.execute_command = send_after_a_write
    changes = quoit.changes(db, "bücher:*", name=name, block=False)
    if is_async:
        asyncio.run(main())
    else:
        for change in changes:
            handle(change)
    assert seen == [b"1", b"2"]
