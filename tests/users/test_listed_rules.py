"""The guide for Kubernetes brings users back by giving the words of ACL LIST to ACL SETUSER."""

import pytest
from redis.utils import str_if_bytes

from quoit.base import limits
from quoit.data.users import RuleError, User, changed, described, modifiers_of


def copied(user):
    """The user after that recipe, in which redis-py decodes the line."""
    line = str_if_bytes(described(user).encode("latin-1"))
    return changed(User(), modifiers_of(line.encode().decode("latin-1").split(" ")))


@pytest.mark.parametrize("rules", ["%R~* ~cache:* %W~*", "(%W~* %R~a %RW~* +get)"])
def test_a_user_who_has_got_all_keys_in_two_steps_can_be_copied(rules):
    user = changed(User(), modifiers_of(rules.split()))
    assert copied(user).selectors[-1].keys == ("~*",)
    assert described(copied(user)) == described(user)


@pytest.mark.parametrize("rules", ["%R~* %W~* ~a", "%RW~* ~a"])
def test_no_pattern_can_follow_rules_that_add_up_to_all_keys(rules):
    with pytest.raises(RuleError, match="Adding a pattern after"):
        changed(User(), rules.split())


def test_a_selector_whose_pattern_ends_with_a_parenthesis_cannot_be_copied():
    user = changed(User(), ["(~price(*) +get)"])
    with pytest.raises(RuleError):
        copied(user)


def test_a_pattern_that_is_not_utf8_is_copied_with_other_bytes():
    assert copied(changed(User(), ["~\xff*"])).selectors[0].keys == ("~\xef\xbf\xbd*",)


@pytest.fixture(scope="module")
def full_user():
    user = changed(User(), ["+@all", *(f"~{one}:*" for one in range(limits.USER_RULES_MAX))])
    with pytest.raises(RuleError, match="at most"):
        changed(user, ["~more:*"])
    return user


def test_a_user_at_the_limit_of_rules_can_be_copied(full_user):
    assert copied(full_user) == full_user


def test_a_user_at_the_limit_of_rules_can_lose_rights(full_user):
    assert changed(full_user, ["resetkeys", "~a"]).selectors[0].keys == ("~a",)
    assert changed(full_user, ["-@all"]).selectors[0].commands == ("-@all",)
