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
