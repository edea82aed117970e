"""A proposal succeeds after a second even if the node's copy of the record does not show it yet."""

from collections.abc import Iterator
from typing import Any

import pytest

from quoit.cli.admin_client import ask
from quoit.cli.main import dispatch
from tests.known_limits import beyond
from tests.unit.cli.served import Served
from tests.unit.cli.test_shard import join_request

pytestmark = pytest.mark.slow


@pytest.fixture
def admin(request: pytest.FixtureRequest) -> Iterator[str]:
    """The address of a node that gets no new record for some seconds after the next change."""
    late_us = getattr(request, "param", 2) * 1_000_000
    served = Served()
    with served.lock:
        record = served.cluster.members[5].cluster
        replace, first_us = record._replace, []

        def late(state: Any, **options: Any) -> None:
            if (state.nodes, state.settings) != (record.state.nodes, record.state.settings):
                first_us.append(record.clock.now_us())
            if not first_us or record.clock.now_us() > first_us[0] + late_us:
                replace(state, **options)

        record._replace = late
    yield served.admins[5]
    served.stop()


def test_a_new_node_is_told_its_name(admin: str) -> None:
    joined = ask(admin, "/v1/nodes", join_request(name=""), 10.0)
    assert (joined["id"], joined["name"]) == (6, "n6")


@pytest.mark.parametrize(
    "admin", [2, beyond("a node waits only four seconds for its copy", 60)], indirect=True
)
def test_the_answer_to_a_new_setting_shows_it(admin: str) -> None:
    assert ask(admin, "/v1/settings", {"dead_after_s": 77}, 60.0)["dead_after_s"] == 77


def test_a_decommission_is_not_reported_as_undone(admin: str, capsys: Any) -> None:
    code = dispatch(["node", "decommission", "n4", "--admin", admin])
    assert (code, capsys.readouterr().out.splitlines()[-1]) == (0, "n4 is removed")
