"""A limit of `auto_join` beside older releases (docs/how-to/upgrade.md)."""

import msgspec
import pytest

from tests.upgrade.releases import released


@pytest.mark.slow
def test_builds_up_to_aa8a51ee_refuse_a_request_to_replace_a_lost_disk():
    def read_by(commit):
        body = {"host": "m2", "peer_port": 1, "resp_port": 2, "admin_port": 3, "replaces": 2}
        release = released(commit)
        release.load("gateways.admin.nodes")
        return msgspec.convert(body, release.part("gateways.admin.nodes").Joins)

    with pytest.raises(msgspec.ValidationError, match="unknown field `replaces`"):
        read_by("aa8a51ee")
    assert read_by("a827ee8f").replaces == 2
