"""Refuses what would separate the writes of a task of `once` from its key."""

import functools
import inspect
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from quoit.base.limits import KEY_BYTES_MAX
from quoit.client.kinds import ENDINGS, HARMLESS, kind_of, name_of
from quoit.client.once_reads import Reads

__all__ = ["check_finished", "check_key", "guarded"]


@contextmanager
def guarded(tx: Any, reads: Reads, run: Callable[..., Any]) -> Iterator[None]:
    """Refuse writes that would take effect without the key. A write to a watched key would even make the
    transaction begin again for ever."""

    def read(*args: Any, **options: Any) -> Any:
        if kind_of(args[0]) not in HARMLESS:
            raise ValueError(f"call tx.multi() before {args[0]}; nothing was changed")
        return run(*args, **options)

    def execute(*args: Any, **options: Any) -> None:
        raise ValueError("only queue the writes, without tx.execute(); nothing was changed")

    def discard() -> None:
        # redis-py would queue it, and the key would then be set outside the transaction.
        raise ValueError("raise an exception instead of tx.discard(); nothing was changed")

    tx.immediate_execute_command, tx.execute, tx.discard = read, execute, discard
    # Python looks for the methods of `with` in the class. The caller's own `with` has found them already.
    tx.__class__ = _lent(tx.__class__)
    yield
    # redis-py 5.0 closes a pipeline for asyncio by itself when a read loses the connection.
    if tx.has_closed_writes and not reads.has_lost_watch:
        raise ValueError("only queue the writes, without closing tx; nothing was changed")
    _check_queued(tx.command_stack)
    # After an exception the guards stay, because other parts of a `gather` may still use the pipeline.
    del tx.immediate_execute_command, tx.execute, tx.discard


@functools.cache
def _lent(pipeline_class: Any) -> Any:
    """The class of a pipeline that a task has borrowed. redis-py forgets the queued writes and the watched
    keys at the end of `with`, and when the pipeline is closed. The task would count as done without them."""

    class Lent(pipeline_class):  # type: ignore[misc]
        has_closed_writes = False

        def pipeline(self, *args: Any, **options: Any) -> Any:
            _warn_of_pipeline()
            return super().pipeline(*args, **options)

        if hasattr(pipeline_class, "__aexit__"):

            async def __aexit__(self, kind: object, *rest: object) -> None:
                if kind is not None:
                    await super().__aexit__(kind, *rest)

            async def aclose(self) -> None:
                self.has_closed_writes |= bool(self.command_stack)
                await super().aclose()

        else:

            def __exit__(self, kind: object, *rest: object) -> None:
                if kind is not None:
                    super().__exit__(kind, *rest)

            def close(self) -> None:
                self.has_closed_writes |= bool(self.command_stack)
                super().close()

    return Lent


@functools.cache
def _warn_of_pipeline() -> None:
    """Warn once in a process. An error would break the tasks that only read in this way."""
    logging.getLogger("quoit").warning(
        "tx.pipeline() does not belong to the task's commit, so its writes can take effect several times; "
        "queue them in tx itself"
    )


def _check_queued(commands: list[Any]) -> None:
    """Raise ValueError if one of `commands` ends the transaction. The task's key would be set outside it."""
    for args, _ in commands:
        if (name := name_of(args[0])) in ENDINGS:
            raise ValueError(f"{name} would end the task's transaction early; nothing was changed")


def check_finished(result: object) -> None:
    """Raise TypeError if the result of `writes` is work that nobody will do. The task would count as done
    without its writes."""
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError("a coroutine function needs a client for asyncio; nothing was changed")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("queue the writes instead of returning a generator; nothing was changed")


def check_key(key: bytes) -> None:
    """Raise ValueError if the task's key is too long. A node refuses it only in EXEC, when the task's writes
    have taken effect, so each delivery would apply them again."""
    if len(key) > KEY_BYTES_MAX:
        raise ValueError(
            f"the id or name does not fit into a key of {KEY_BYTES_MAX} bytes, so use a hash of it; nothing "
            "was changed"
        )
