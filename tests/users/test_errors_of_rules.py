"""What the error for a wrong rule repeats of it. Clients write such errors into their logs."""

import pytest

from quoit.data.users import RuleError, User, changed, modifiers_of


@pytest.mark.parametrize(
    ("rule", "shown"),
    [("on >secret", "on >"), ("(~a <secret)", "(~a <"), ("(>secret", "(>"), ("a>b", "a>b")],
)
def test_the_error_ends_where_a_password_begins(rule, shown):
    with pytest.raises(RuleError) as error:
        changed(User(), modifiers_of([rule]))
    assert f" '{shown}'" in str(error.value) and "secret" not in str(error.value)
