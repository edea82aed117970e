"""Hunting mutants: runs a mutant in the simulator until a check fails that passes without it. Some mutants
have a test instead, which must fail."""

from contextlib import redirect_stdout
from io import StringIO

import msgspec
import pytest

from quoit.base.check import invariant
from quoit.base.errors import BadRequest
from quoit.sim import scenario as scenarios
from quoit.sim.failure import CORRECTNESS, INCONCLUSIVE, Failure
from quoit.sim.focus import focused
from quoit.sim.options import Options, changed, draw
from quoit.sim.run import run
from tests.mutants.patch import Mutant, applied
from tests.mutants.table import MUTANTS as GENERAL_MUTANTS
from tests.mutants.table_client import CLIENT_MUTANTS
from tests.mutants.table_commands import COMMAND_MUTANTS
from tests.mutants.table_consumers import CONSUMER_MUTANTS
from tests.mutants.table_contracts import CONTRACT_MUTANTS
from tests.mutants.table_data import DATA_MUTANTS
from tests.mutants.table_disk import DISK_MUTANTS
from tests.mutants.table_expiry import EXPIRY_MUTANTS
from tests.mutants.table_feed import FEED_MUTANTS
from tests.mutants.table_history import HISTORY_MUTANTS
from tests.mutants.table_late_votes import LATE_VOTE_MUTANTS
from tests.mutants.table_load import LOAD_MUTANTS
from tests.mutants.table_locks import LOCK_MUTANTS
from tests.mutants.table_members import MEMBER_MUTANTS
from tests.mutants.table_observers import OBSERVER_MUTANTS
from tests.mutants.table_old_reads import OLD_READ_MUTANTS
from tests.mutants.table_once import ONCE_MUTANTS
from tests.mutants.table_paxos import PAXOS_MUTANTS
from tests.mutants.table_proofs import PROOF_MUTANTS
from tests.mutants.table_record import RECORD_MUTANTS
from tests.mutants.table_replicas import REPLICA_MUTANTS
from tests.mutants.table_room import ROOM_MUTANTS
from tests.mutants.table_salvage import SALVAGE_MUTANTS
from tests.mutants.table_silence import SILENCE_MUTANTS
from tests.mutants.table_splitting import SPLITTING_MUTANTS
from tests.mutants.table_sql import SQL_MUTANTS
from tests.mutants.table_tested import TESTED_MUTANTS
from tests.mutants.table_transactions import TRANSACTION_MUTANTS
from tests.mutants.table_users import USER_MUTANTS
from tests.mutants.table_waiting import WAITING_MUTANTS

__all__ = ["MUTANTS", "Hunt", "find", "hunt"]

RUNS_MAX = 500
MUTANTS = [
    *GENERAL_MUTANTS, *PAXOS_MUTANTS, *TRANSACTION_MUTANTS, *SPLITTING_MUTANTS, *MEMBER_MUTANTS,
    *ROOM_MUTANTS, *SALVAGE_MUTANTS,
    *EXPIRY_MUTANTS, *FEED_MUTANTS, *DATA_MUTANTS, *REPLICA_MUTANTS, *LOAD_MUTANTS,
    *USER_MUTANTS, *OLD_READ_MUTANTS, *OBSERVER_MUTANTS, *CONSUMER_MUTANTS,
    *CONTRACT_MUTANTS, *SILENCE_MUTANTS, *LATE_VOTE_MUTANTS, *PROOF_MUTANTS,
    *LOCK_MUTANTS, *COMMAND_MUTANTS, *WAITING_MUTANTS, *RECORD_MUTANTS, *DISK_MUTANTS, *CLIENT_MUTANTS,
    *ONCE_MUTANTS, *SQL_MUTANTS, *HISTORY_MUTANTS, *TESTED_MUTANTS,
]  # fmt: skip


class Hunt(msgspec.Struct):
    """How a hunt ended.

    runs          how many runs it took
    failure       the check that failed, and why; None if the mutant survived
    fail_anyway   the seeds whose runs also fail without the mutant, so they say nothing about it
    """

    mutant: Mutant
    runs: int
    failure: Failure | None
    fail_anyway: list[int] = []

    @property
    def caught_by(self) -> str:
        """The check that failed; empty if the mutant survived."""
        return self.failure.check if self.failure is not None else ""

    def line(self) -> str:
        """The hunt's row in the printed table."""
        failure = self.failure
        if failure is None:
            line = f"{self.mutant.id:6} SURVIVED {self.runs:4} runs   {self.mutant.what}"
        else:
            line = (
                f"{self.mutant.id:6} caught by {failure.check:8} in run {self.runs:3}   "
                f"{self.mutant.what}\n{'':9}{failure.reason.splitlines()[0][:90]}"
            )
        if self.fail_anyway:
            line += f"\n{'':9}these seeds fail without the mutant, too: {self.fail_anyway}"
        return line


def find(name: str) -> Mutant:
    """The mutant with that id. Raises BadRequest if there is none."""
    known = {mutant.id: mutant for mutant in MUTANTS}
    if name not in known:
        raise BadRequest(f"no mutant {name}; there are: {', '.join(known)}")
    return known[name]


def hunt(mutant: Mutant, runs_max: int = RUNS_MAX, first: int = 1) -> Hunt:
    """Run the mutant with the seeds `first`, 1, 2, 3 and so on, until a check fails because of it."""
    if mutant.test:
        runs_max = 1  # The next run would do the same.
    fail_anyway: list[int] = []
    seeds = [first, *(seed for seed in range(1, runs_max + 1) if seed != first)]
    for runs, seed in enumerate(seeds[:runs_max], 1):
        with applied(mutant):
            failure = _run_once(mutant, seed)
        if failure is None:
            continue
        if _run_once(mutant, seed) is None:
            return Hunt(mutant, runs, failure, fail_anyway)
        fail_anyway.append(seed)
    return Hunt(mutant, runs_max, None, fail_anyway)


def _run_once(mutant: Mutant, seed: int) -> Failure | None:
    """Returns how the run failed, or None if it passed or says nothing."""
    if mutant.test:
        return _run_test(mutant.test)
    if mutant.scenario:
        scenario = scenarios.load(mutant.scenario)
        options = changed(scenario.runs(seed)[0], mutant.options)
        failure = scenarios.run_scenario(scenario, options).failure
    else:
        failure = run(drawn(mutant, seed)).failure
    return failure if failure is not None and failure.kind != INCONCLUSIVE else None


def drawn(mutant: Mutant, seed: int) -> Options:
    """The options of a run for a mutant that has neither a scenario nor a test."""
    if mutant.focus:
        return changed(focused(seed, mutant.focus, nodes=mutant.nodes), mutant.options)
    return changed(draw(seed, nodes=mutant.nodes), mutant.options)


class _Failures:
    """A plugin of pytest that collects the errors of the tests that failed."""

    def __init__(self) -> None:
        self.errors: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            crash = getattr(report.longrepr, "reprcrash", None)
            self.errors.append(crash.message if crash is not None else report.longreprtext)


def _run_test(test: str) -> Failure | None:
    failures = _Failures()
    with redirect_stdout(StringIO()) as output:
        # The empty expression of marks also selects the tests that are marked `long`. Other styles of
        # traceback parse whole files, which can fail on Python 3.11 while a test's leftovers print errors.
        code = pytest.main(
            ["-x", "--tb=native", "-m", "", "-p", "no:cacheprovider", test], [failures]
        )
    ran = code in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
    invariant(ran, "a mutant's test can run", test=test, output=output.getvalue())
    return Failure(CORRECTNESS, "test", failures.errors[0], 0) if failures.errors else None
