import pytest

from quoit.base.errors import Corruption
from quoit.data.effects import WHOLE, Effects, decode_effects, encode_effects, index_keys
from quoit.data.keys import index_key, physical_key
from quoit.data.record import encode_record

LASTING = encode_record(0, 4, 0, b"v")
PASSING = encode_record(0, 5, 99, b"v")
A, B = physical_key(0, b"a"), physical_key(0, b"b")


def test_golden_bytes():
    effects = Effects(7, 8, {0: -1}, [(b"a", b"b")], {b"k": None, b"l": b"v"}, True)
    data = encode_effects(effects)
    assert data.hex() == "9a0107088100ff9192c40161c4016282c4016bc0c4016cc40176c3808000"
    assert decode_effects(data) == effects


@pytest.mark.parametrize(
    "data", [b"", b"\x97", b"\x91\x02", b"junk", b"\x97\x02\x07\x08\x80\x90\x80\xc2"]
)
def test_damage_is_corruption(data):
    with pytest.raises(Corruption):
        decode_effects(data)


def test_index_keys_are_made_for_records_that_expire():
    assert index_keys({A: PASSING, B: LASTING, b"z": None}) == {index_key(99, A): WHOLE}


def test_groups_hold_the_index_only_if_something_expires():
    ranges = [(b"m", b"n")]
    assert Effects(1, 1, {}, ranges, {B: LASTING}, False).groups() == [(ranges, {B: LASTING})]
    groups = Effects(1, 1, {}, ranges, {A: PASSING}, True).groups()
    assert groups == [(ranges, {A: PASSING}), ([], {index_key(99, A): WHOLE})]


def test_old_index_entries_go_when_a_record_is_replaced_or_deleted():
    renewed = encode_record(0, 6, 100, b"v")
    stored = {A: PASSING, B: renewed}
    effects = Effects(1, 6, {0: -1}, [], {A: renewed, B: None, b"s": b"page"}, True)
    assert effects.outdated_index(stored.get) == {index_key(99, A): None, index_key(100, B): None}


def test_new_keys_and_keys_that_never_expire_cost_no_read_of_old_records():
    for effects in (
        Effects(1, 6, {0: 2}, [], {A: PASSING, B: LASTING}, True),
        Effects(1, 6, {}, [], {A: LASTING}, False),
    ):
        assert effects.outdated_index(lambda key: pytest.fail("a read")) == {}


def test_counts_drop_databases_without_keys():
    counts = {0: 2, 3: 1}
    Effects(1, 1, {0: 1, 3: -1, 4: 2}, [], {}, False).count_into(counts)
    assert counts == {0: 3, 4: 2}
