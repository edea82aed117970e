"""Settings that an older release does not know. Its leader would drop them and report success."""

import msgspec
import pytest

from quoit.cluster.state import Settings
from tests.unit.cluster.site import NotYet, Site


def other_than(value):
    if isinstance(value, str):
        return "n1"
    return not value if isinstance(value, bool) else value + 1


def test_no_setting_is_sent_to_a_leader_that_may_not_know_it(old):
    site = Site(size=3)
    record = site.cluster.members[1].cluster
    record.state = msgspec.structs.replace(record.state, level=old.protocol)
    record.propose = lambda change, done: pytest.fail(f"{change} was sent")
    known = old.part("cluster.state").Settings.__struct_fields__
    for name in Settings.__struct_fields__:
        # The admin port has a check of its own for `plain`, which comes first.
        if name not in (*known, "plain"):
            with pytest.raises(NotYet, match=f"{name} .*finish the upgrade.*nothing was changed"):
                site.settings(**{name: other_than(getattr(Settings(), name))})
