"""Settings that an older release does not know. Its leader would drop them and report success."""

import msgspec
import pytest

from quoit.cluster.state import Settings
from tests.unit.cluster.site import NotYet, Site
from tests.upgrade.releases import released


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


@pytest.mark.slow
def test_if_empty_has_to_be_removed_on_the_way_back(tmp_path):
    old = released("e62c859a")
    old.load("cli.config")
    merged, refusal = old.part("cli.config").merged, old.part("base.errors").BadRequest
    file = tmp_path / "quoit.toml"
    file.write_text('if_empty = "refuse"\n')
    with pytest.raises(refusal, match="there is no setting 'if_empty'"):
        merged({}, {}, str(file))
    with pytest.raises(refusal, match="there is no setting QUOIT_IF_EMPTY"):
        merged({}, {"QUOIT_IF_EMPTY": "refuse"})
