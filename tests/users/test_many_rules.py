"""ACL SETUSER runs in the event loop, where a third of a second costs the node its leaderships."""

import cProfile
import pstats

import pytest

from quoit.data.users import User, changed


@pytest.mark.parametrize(("count", "size"), [(900, 1), (200, 3900)])
def test_the_work_for_a_rule_grows_neither_with_its_length_nor_with_the_earlier_rules(count, size):
    rules = tuple(f"~{number}{'x' * size}" for number in range(count))
    with cProfile.Profile() as profile:
        user = changed(User(), rules)
    assert user.selectors[0].keys == rules
    assert pstats.Stats(profile).total_calls < 100 * count
