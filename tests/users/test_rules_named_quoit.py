"""The command QUOIT and the rights to the admin port share their first word (docs/how-to/users.md)."""

import pytest

from quoit.data.categories import ADMIN_PORT
from quoit.data.rights import rights_of
from quoit.data.users import User, changed


@pytest.mark.slow
@pytest.mark.parametrize(("rule", "granted"), [("+quoit", [*ADMIN_PORT]), ("+quoit|status", [])])
def test_only_the_rule_for_the_whole_command_opens_the_admin_port(cluster, rule, granted):
    cluster.add("watcher", rule)
    assert cluster.line(1, "watcher")("QUOIT STATUS").startswith(b"{")
    rights = rights_of("watcher", changed(User(), [rule]))
    assert [right for right in ADMIN_PORT if rights.may_run(right)] == granted
