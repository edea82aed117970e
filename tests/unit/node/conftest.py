"""Tests of a node run on both protocols if they are about safety in agreement, and otherwise on one."""

from pathlib import Path
from zlib import crc32

import pytest

from tests.unit.node import harness

PROTOCOLS = ["raft", "paxos"]

ON_ONE_PROTOCOL = {
    "test_alone.py",
    "test_announcements.py",
    "test_batches.py",
    "test_channels.py",
    "test_clock_errors.py",
    "test_compaction.py",
    "test_digests.py",
    "test_expiry.py",
    "test_feed.py",
    "test_flow.py",
    "test_forwarding.py",
    "test_freezes.py",
    "test_full_disk.py",
    "test_given_up_returns.py",
    "test_history.py",
    "test_holdings.py",
    "test_homes_of_receipts.py",
    "test_kept_replies.py",
    "test_large_removals.py",
    "test_late_repetitions.py",
    "test_late_returns.py",
    "test_later_writes.py",
    "test_leadership.py",
    "test_leftovers.py",
    "test_libraries.py",
    "test_limits_of_old_segments.py",
    "test_limits_of_the_reserve.py",
    "test_links.py",
    "test_listing.py",
    "test_liveness.py",
    "test_load.py",
    "test_long_commands.py",
    "test_long_work.py",
    "test_merging.py",
    "test_newer_entries.py",
    "test_notices.py",
    "test_old_segments.py",
    "test_order.py",
    "test_parking.py",
    "test_random_branches.py",
    "test_repetitions.py",
    "test_scripts.py",
    "test_several_shards.py",
    "test_shard_orders.py",
    "test_slow_lead_zones.py",
    "test_snapshot_orders.py",
    "test_snapshots.py",
    "test_spanning.py",
    "test_spanning_expiry.py",
    "test_spanning_locks.py",
    "test_spanning_merges.py",
    "test_splitting.py",
    "test_ticks.py",
    "test_tracking.py",
    "test_transactions.py",
    "test_undeclared_keys.py",
    "test_waiting.py",
    "test_whole_databases.py",
    "test_work_for_guesses.py",
    "test_wrong_record.py",
}
"""Files whose tests run on one protocol, and on the other one only in `make test-long`. The name of a test
determines its protocol, so that each protocol still serves half of them."""
TAKING_TURNS = {"test_membership_faults.py"}
"""The same for files with random tests. Even seeds run on one protocol, and odd ones on the other."""


@pytest.hookimpl(tryfirst=True)  # before pytest chooses tests by their marks
def pytest_collection_modifyitems(items):
    for item in items:
        if not item.path.is_relative_to(Path(__file__).parent):
            continue
        if item.path.name in ON_ONE_PROTOCOL | TAKING_TURNS:
            number = crc32(item.originalname.encode())
            if item.path.name in TAKING_TURNS:
                number = item.callspec.params["seed"]
            usual = PROTOCOLS[number % 2]
            if item.callspec.params["consensus"] != usual and not item.get_closest_marker("only"):
                item.add_marker(pytest.mark.long)


@pytest.fixture(autouse=True, params=PROTOCOLS)
def consensus(request, monkeypatch):
    """The protocol; a test that is about one of them marks itself `@pytest.mark.only("raft")`."""
    only = request.node.get_closest_marker("only")
    if only is not None and request.param not in only.args:
        pytest.skip(f"is about {only.args[0]}")
    monkeypatch.setattr(harness, "CONSENSUS", request.param)
    return request.param
