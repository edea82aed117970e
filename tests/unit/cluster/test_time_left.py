"""A job that cannot go on does not estimate its time left."""

import pytest
from msgspec.structs import replace

from quoit.cluster.changes import Progress
from quoit.cluster.decide import decide
from quoit.cluster.jobs import job_view
from quoit.cluster.overview import frame_of
from tests.known_limits import beyond
from tests.unit.cluster.large import large_member
from tests.unit.cluster.test_decide import after, begun


def after_one_step():
    """The record and the observations of a job that moves three replicas to node 4."""
    state, seen = begun()
    job = state.running()
    return after(state, Progress(job.id, job.steps[:1], 100, 80, ()), 3000), seen


def test_the_time_left_is_unknown_while_a_job_waits_for_a_node():
    state, seen = after_one_step()
    assert job_view(state, state.running(), 6000).eta_s == 10
    seen = replace(seen, connected=seen.connected - {4})
    view = job_view(state, state.running(), 6000, seen, decide(state, seen).why)
    assert view.limited_by == ["node 4 is not connected"]
    assert view.eta_s == -1


def test_a_job_has_no_rate_while_the_clock_is_behind_its_beginning():
    """The record's time stays ahead for long after its leader's clock was."""
    state, _ = after_one_step()
    job = state.running()
    view = job_view(state, job, job.begun_ms - 1)
    assert (view.rate, view.eta_s) == (0, -1)


@pytest.mark.parametrize("ahead_ms", [0, beyond("a job's start has the record's time", 59_000)])
def test_the_rate_of_a_job_counts_the_whole_minute_that_it_has_run(ahead_ms):
    """The record's time is ahead of the node's clock by `ahead_ms`."""
    state, _ = after_one_step()
    job = state.running()
    view = job_view(state, job, job.begun_ms + 60_000 - ahead_ms)
    assert view.rate == view.moved / 60


def test_the_console_says_that_a_job_waits_while_the_record_has_no_leader():
    member = large_member(4, 4, down=(1, 2))
    member.cluster.state = replace(member.cluster.state, jobs=after_one_step()[0].jobs)
    (job,) = frame_of(member, member.status()).jobs
    assert (job.eta_s, job.limited_by) == (-1, ["the cluster's record has no leader"])
