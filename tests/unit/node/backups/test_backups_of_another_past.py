"""A backup finds a store that was set back, although the store cannot read the last copied entry."""

import pytest

from quoit.backup.errors import Conflict
from tests.known_limits import beyond
from tests.unit.node.backups.test_feed_behind_damage import damage, fill
from tests.unit.node.backups.test_history import archive, back_up, restorable, state, values, write
from tests.unit.node.harness import Cluster

__all__ = ["archive"]

pytestmark = pytest.mark.slow


def restart(cluster, skipped_versions):
    cluster.settings["skipped_versions"] = skipped_versions
    cluster.stop(1)
    cluster.start(1)
    cluster.settle()


def back_up_after_setting_back(archive, first_gap, second_gap, *, restarts_at_tip=False):
    """The values in the newest backup, if the second past was backed up. Each past begins with a restart that
    skips so many versions, or without one for None."""
    cluster, older_copy = (Cluster(1, segment_bytes=1 << 22) for _ in range(2))
    for one, gap in ((cluster, first_gap), (older_copy, second_gap)):
        write(one, "old")
        if gap is not None:
            restart(one, gap)
    back_up(cluster, archive)
    write(cluster, "undone")
    copied = back_up(cluster, archive).tips[0].position.index
    older_copy.pass_ms(100)
    for _ in range(2):
        write(older_copy, "old")
    assert state(older_copy).applied_index < copied
    fill(older_copy, range(state(older_copy).applied_index + 1, copied + 1))
    if restarts_at_tip:
        restart(older_copy, 1 << 28)
    fill(older_copy, [copied + 1])
    damage(older_copy, copied)
    try:
        return values(archive, back_up(older_copy, archive).moment)
    except Conflict:
        return {b"old"}


@pytest.mark.parametrize(
    "gaps",
    [
        (None, 1 << 30),
        (1 << 30, 1 << 31),
        (1 << 31, 1 << 30),
        beyond("a process that was set back with its memory skips no versions", (None, None)),
    ],
    ids=str,
)
def test_a_backup_does_not_mix_two_pasts(archive, gaps):
    assert back_up_after_setting_back(archive, *gaps) == {b"old"}


@pytest.mark.parametrize("restarts", [False, beyond("a new term may follow any entry", True)])
def test_a_backup_does_not_mix_two_pasts_after_another_restart(archive, restarts):
    assert back_up_after_setting_back(archive, None, 1 << 30, restarts_at_tip=restarts) == {b"old"}


@pytest.mark.parametrize("restarts", [False, True])
def test_a_store_that_was_not_set_back_needs_no_new_base(archive, restarts):
    cluster = Cluster(1, segment_bytes=1 << 22, skipped_versions=1 << 30)
    cluster.pass_ms(100)
    back_up(cluster, archive)
    waiting = [0]

    def before(name, *_):
        if name == "LOG" and waiting:
            write(cluster, f"<{waiting.pop()}>")

    back_up(cluster, archive, before=before)
    if restarts:
        restart(cluster, 1 << 31)
    fill(cluster, [1])
    damage(cluster, 0)
    assert not any(piece.base for piece in back_up(cluster, archive).pieces)
    assert len(restorable(archive)) == 1
