"""When a command is sent again, and when the program gets an error instead."""

import asyncio
import math
import re
import sys
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import redis
from redis.backoff import AbstractBackoff

from quoit.client.clock import real_s
from quoit.client.deadline import Deadline, Pauses, TooLate
from quoit.client.errors import DirectoryUnusable, OutcomeUnknown
from quoit.client.interrupts import is_failed_login, is_own, refuse_reentry
from quoit.client.numbers import Numbers
from quoit.client.versions import AsyncRetryBase, RetryBase, growing_pause

__all__ = [
    "BROKEN",
    "FINAL",
    "AsyncRetry",
    "AsyncSingleAttempt",
    "Retry",
    "SingleAttempt",
    "async_retry",
    "attach",
    "sync_retry",
    "unknown",
]

BROKEN = (redis.ConnectionError, redis.TimeoutError)
"""What redis-py raises when a connection cannot be opened or breaks. OutcomeUnknown is a ConnectionError."""
FINAL = (OutcomeUnknown, DirectoryUnusable, redis.AuthenticationError, redis.WatchError)
"""Errors after which the client must not try again, or would only fail again. A transaction would be
repeated without its WATCH."""
_ADVICE = "; wait a second and read before you repeat it"
"""The end of what OutcomeUnknown says. Some replies of nodes contain it already."""
_NOT_RUN = re.compile(
    "; the command was not run|; nothing was changed(, try again)?|^nothing was changed: "
)
"""How errors say that an attempt had no effect."""
_PATIENCE_S = 3.0
"""Longer than a cluster needs to elect a leader, or a directory's server to start."""
_PAUSE_MIN_S = 0.02
_PAUSE_MAX_S = 0.5
_DOUBLINGS_MAX = 32
_CLIENTS = ("redis.client", "redis.asyncio.client")


_Result = TypeVar("_Result")
_RetryRule = Callable[[Exception], bool]
_NewLimit = Callable[[Numbers | None], _RetryRule]


class Retry(RetryBase):
    """redis-py's retry policy for one connection. Writes that may have been applied are repeated only if the
    node recognizes them.

    patience_s  after this time, no attempt follows the second failure
    numbers     those of the connection
    deadline    that of the connection, if it has one. It takes the place of `patience_s`
    new_limit   makes a further rule for each call. Simulated clients need one, because their time is virtual
    has_written  whether the connection's last commands include a write that was not refused. An error
                reply may then concern only one of them, and the node would run the others again
    """

    patience_s = math.inf
    numbers: Numbers | None = None
    deadline: Deadline | None = None
    new_limit: _NewLimit | None = None
    has_written = False

    def call_with_retry(
        self,
        do: Callable[[], _Result],
        fail: Callable[..., Any],
        is_retryable: _RetryRule | None = None,
        with_failure_count: bool = False,
    ) -> _Result:
        numbers, deadline = self.numbers, self.deadline
        should_retry = _retry_rule(self, is_retryable)
        if numbers is None:
            # Before redis-py 6.3, a connection has such a policy while it logs in (versions.py).
            refuse_reentry(sys._getframe(1), has_doubt=False)
            return super().call_with_retry(do, fail, should_retry, with_failure_count)

        def failed(*facts: Any) -> None:
            numbers.sends = 0
            try:
                fail(*facts)
            except redis.WatchError:
                # The program would begin again, although its EXEC may have been applied.
                if numbers.doubt is None and not _is_final(self, facts[0]):
                    raise

        if numbers.busy:
            refuse_reentry(sys._getframe(1), has_doubt=numbers.needs_repetition())
            with _Nested(numbers, has_written=self.has_written):
                return super().call_with_retry(do, failed, should_retry, with_failure_count)
        numbers.busy = True
        numbers.is_past_write = False
        numbers.sends = 0
        try:
            if deadline is not None:
                deadline.begin()
            return super().call_with_retry(do, failed, should_retry, with_failure_count)
        except Exception as error:
            _raise_doubt(numbers, error)
            if isinstance(error, TooLate):
                raise error.error from None
            raise
        finally:
            numbers.busy = False
            numbers.doubt = None
            if deadline is not None:
                deadline.end()


class AsyncRetry(AsyncRetryBase):
    """Like Retry, for asyncio.

    _task  the id of the task that has begun the deadline. The tasks of a subscriber share one connection
    """

    _task = 0
    patience_s = math.inf
    numbers: Numbers | None = None
    deadline: Deadline | None = None
    new_limit: _NewLimit | None = None
    has_written = False

    async def call_with_retry(
        self,
        do: Callable[[], Awaitable[_Result]],
        fail: Callable[..., Any],
        is_retryable: _RetryRule | None = None,
        with_failure_count: bool = False,
    ) -> _Result:
        numbers, deadline = self.numbers, self.deadline
        should_retry = _retry_rule(self, is_retryable)
        if numbers is None:
            return await super().call_with_retry(do, fail, should_retry, with_failure_count)

        async def failed(*facts: Any) -> None:
            numbers.sends = 0
            try:
                await fail(*facts)
            except redis.WatchError:
                if numbers.doubt is None and not _is_final(self, facts[0]):
                    raise

        if numbers.busy:
            try:
                with _Nested(numbers, has_written=self.has_written):
                    return await super().call_with_retry(
                        do, failed, should_retry, with_failure_count
                    )
            except TooLate as late:
                if self._task == id(asyncio.current_task()):
                    raise
                raise late.error from None
        numbers.busy = True
        numbers.is_past_write = False
        numbers.sends = 0
        try:
            if deadline is not None:
                deadline.begin()
                self._task = id(asyncio.current_task())
            return await super().call_with_retry(do, failed, should_retry, with_failure_count)
        except Exception as error:
            _raise_doubt(numbers, error)
            if isinstance(error, TooLate):
                raise error.error from None
            raise
        finally:
            numbers.busy = False
            numbers.doubt = None
            if deadline is not None:
                deadline.end()


class SingleAttempt(RetryBase):
    """The policy of a store in memory, which repeats nothing.

    has_raised  whether an exception has ended a call. The connection resets this, also when it sends
    is_of_client  whether the latest call runs a function of redis-py's clients and pipelines, rather than one
                of a library. The connection resets this when it sends
    """

    has_raised = is_of_client = False

    def call_with_retry(
        self,
        do: Callable[[], _Result],
        fail: Callable[..., Any],
        is_retryable: _RetryRule | None = None,
        with_failure_count: bool = False,
    ) -> _Result:
        self.is_of_client = getattr(do, "__module__", None) in _CLIENTS
        try:
            return do()
        except OutcomeUnknown:
            # A pipeline's `fail` would raise WatchError, and the program would run its transaction again.
            raise
        except BROKEN as error:
            fail(*((error, 1) if with_failure_count else (error,)))
            raise
        except BaseException:
            self.has_raised = True
            raise


class AsyncSingleAttempt(AsyncRetryBase):
    """Like SingleAttempt, for asyncio."""

    has_raised = is_of_client = False

    async def call_with_retry(
        self,
        do: Callable[[], Awaitable[_Result]],
        fail: Callable[..., Any],
        is_retryable: _RetryRule | None = None,
        with_failure_count: bool = False,
    ) -> _Result:
        self.is_of_client = getattr(do, "__module__", None) in _CLIENTS
        try:
            return await do()
        except OutcomeUnknown:
            raise
        except BROKEN as error:
            await fail(*((error, 1) if with_failure_count else (error,)))
            raise
        except BaseException:
            self.has_raised = True
            raise


def attach(policy: Retry | AsyncRetry, numbers: Numbers, deadline: Deadline | None) -> None:
    """Make `policy` that of one connection."""
    policy.numbers, policy.deadline = numbers, deadline
    if deadline is not None:
        policy._backoff = Pauses(policy._backoff, deadline)


class _Nested:
    """Gives a retry inside another one attempts of its own. What it has sent then counts for the outer
    attempt. `has_written` tells whether the last commands before it include a write.

    This must not be a generator. After a signal handler's exception, the garbage collector could end that
    during a later write, which would then no longer be in doubt.

    _sends, _is_past_write  the state of the outer attempt
    _joins  whether the retry shares the outer attempt instead. Another task of a subscriber may outlast the
            outer retry. Otherwise it only opens the connection on which the outer one will repeat its write
    """

    def __init__(self, numbers: Numbers, *, has_written: bool) -> None:
        self._numbers = numbers
        self._sends = sends = numbers.sends
        self._is_past_write = numbers.is_past_write or (sends > 0 and has_written)
        self._joins = numbers.is_shared or (numbers.doubt is not None and not sends)

    def __enter__(self) -> None:
        if not self._joins:
            numbers = self._numbers
            numbers.sends, numbers.is_past_write, numbers.doubt = 0, False, None

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        numbers = self._numbers
        if self._joins:
            numbers.sends = 0
            return
        try:
            if isinstance(error, Exception):
                _raise_doubt(numbers, error)
        finally:
            numbers.sends += self._sends
            numbers.is_past_write |= self._is_past_write
            numbers.doubt = None


def _raise_doubt(numbers: Numbers, error: Exception) -> None:
    """Raise OutcomeUnknown if `error` ends the attempts at a write that may have been applied."""
    if isinstance(error, TooLate) and (numbers.doubt is not None or numbers.is_past_write):
        raise unknown(error.error) from None
    if numbers.doubt is None or isinstance(error, OutcomeUnknown):
        return
    if isinstance(error, BROKEN):
        raise unknown(error) from None
    if is_failed_login(error):
        raise unknown(error) from error


def _is_final(policy: Retry | AsyncRetry, error: Exception) -> bool:
    """Whether the program has to get `error` itself. Since 8.2, redis-py asks the rule of the program's
    policy first. If that refuses, it calls `fail`, which would turn the error into a WatchError."""
    if not isinstance(error, redis.RedisError) or is_own(error):
        # redis-py would take a TimeoutError of the program for one of its own.
        return True
    # The program can name any error in `retry_on_error`.
    return isinstance(error, FINAL) or (policy.has_written and not isinstance(error, BROKEN))


def _retry_rule(policy: Retry | AsyncRetry, is_retryable: _RetryRule | None) -> _RetryRule:
    """A function that decides after each error whether to try again. It serves a single call, because it
    counts the failures and watches the clock."""
    patience_s, numbers, deadline = policy.patience_s, policy.numbers, policy.deadline
    until_s = real_s() + patience_s
    failures = 0
    limit = None if policy.new_limit is None else policy.new_limit(numbers)

    def should_retry(error: Exception) -> bool:
        nonlocal failures, until_s
        failures += 1
        has_waited = numbers is not None and numbers.waited_s > patience_s
        if failures == 1 or has_waited:
            # A blocking command may have waited for long before.
            until_s = real_s() + patience_s
        if numbers is not None:
            numbers.waited_s = 0.0
        if _is_final(policy, error):
            return False
        if numbers is not None and numbers.is_past_write:
            numbers.doubt = error
            return False
        # Another task of a subscriber may have ended the deadline.
        if deadline is not None and deadline.is_running():
            if not deadline.failed(error):
                return False
        elif failures > 1 and real_s() > until_s:
            return False
        if limit is not None and not limit(error):
            return False
        return is_retryable is None or is_retryable(error)

    return should_retry


class _Backoff(AbstractBackoff):
    """Growing pauses for any number of failures. Those of redis-py raise OverflowError after 1,023."""

    def __init__(self) -> None:
        self._usual: AbstractBackoff = growing_pause(base=_PAUSE_MIN_S, cap=_PAUSE_MAX_S)

    def compute(self, failures: int) -> float:
        """The pause after so many failures."""
        return self._usual.compute(min(failures, _DOUBLINGS_MAX))


def sync_retry() -> Retry:
    """The default policy, which tries again for a few seconds."""
    retry = Retry(_Backoff(), -1)
    retry.patience_s = _PATIENCE_S
    return retry


def async_retry() -> AsyncRetry:
    """Like `sync_retry`, for asyncio."""
    retry = AsyncRetry(_Backoff(), -1)
    retry.patience_s = _PATIENCE_S
    return retry


def unknown(error: Exception) -> OutcomeUnknown:
    """What to raise if `error` is all that is known about a write."""
    reason = str(error).removeprefix("UNKNOWN ").removeprefix("maybe applied: ").rstrip(".")
    # An earlier attempt may have been run.
    reason = _NOT_RUN.sub("", reason)
    return OutcomeUnknown(f"maybe applied: {reason.removesuffix(_ADVICE)}{_ADVICE}")
