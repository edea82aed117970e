"""CLIENT PAUSE: lets the commands of this node's clients wait for a while."""

import time
from functools import partial
from typing import TYPE_CHECKING

from quoit.data.table import Spec
from quoit.node.numbering import Counted
from quoit.shard.forgetting import FORGET_MS

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection
    from quoit.gateways.resp.gateway import RespGateway
    from quoit.gateways.resp.transaction import Transaction

__all__ = ["Pause"]

_FREE = frozenset(("AUTH", "CLIENT", "HELLO", "QUIT", "SELECT"))
"""Commands that never wait, so that a new client can log in and send CLIENT UNPAUSE."""
_WRITES = frozenset(("PUBLISH", "SPUBLISH"))
"""Commands of the gateway that send something."""


class Pause:
    """until_s  when the pause ends (monotonic time); 0 without one
    writes   only commands that may write wait
    _is_over  whether a pause has ended, and `release` was not called since
    _timer   ends the pause; None without one
    """

    def __init__(self, gateway: "RespGateway") -> None:
        self.until_s = 0.0
        self.writes = False
        self._is_over = False
        self._timer: object = None
        self._gateway = gateway

    def begin(self, seconds: float, *, writes: bool) -> bool:
        """Let commands wait. A pause never becomes shorter, and never lets more commands through. Returns
        False if nobody could end it, as in a store without a server."""
        until_s = time.monotonic() + seconds
        if until_s > self.until_s:
            timer = self._gateway.events.later(seconds, partial(self._look, until_s))
            if timer is None:
                return False
            self._replace_timer(timer)
        self.writes = writes and (self.writes or not self.until_s)
        self.until_s = max(self.until_s, until_s)
        self._gateway.refresh()
        return True

    def _replace_timer(self, timer: object) -> None:
        """Cancel the old timer if it allows that, because it would keep its memory for up to a day."""
        old, self._timer = self._timer, timer
        if hasattr(old, "cancel"):
            old.cancel()

    def left_s(self) -> int:
        """In how many seconds the pause ends; 0 only if there is none."""
        return max(1, round(self.until_s - time.monotonic())) if self.until_s else 0

    def holds(self, spec: Spec, multi: "Transaction | None") -> bool:
        """Whether this command has to wait. `multi` is its client's open transaction."""
        if not self.until_s or spec.name in _FREE:
            return False
        if not self.writes:
            return True
        is_exec = spec.name == "EXEC"
        specs = [one for one, _ in multi.commands()] if is_exec and multi else [spec]
        return any(one.write or one.name in _WRITES for one in specs)

    def watch(self, client: "RespConnection") -> None:
        """If the client is held, let TCP notice a broken connection while receipts still live. The client may
        repeat its write through another node, and its hanging up may never arrive here."""
        if self.until_s and client.is_paused and isinstance(client.session.numbering, Counted):
            self._gateway.keepalive.apply(client.socket(), within_s=FORGET_MS // 2000)

    def _look(self, due_s: float) -> None:
        # Do not ask the clock. A timer may fire a little early, and no other one would end the pause.
        if due_s >= self.until_s:
            self.end()
            self.release()

    def end(self) -> None:
        """Let no further commands wait. Those that wait already need `release`."""
        if self.until_s:
            self.until_s = 0.0
            self._is_over = True
            self._replace_timer(None)
            self._gateway.refresh()

    def release(self) -> None:
        """Let the commands go on that have waited for a pause that is over, except those of clients that have
        hung up. These may have sent the same commands again elsewhere, and newer ones after that."""
        if self._is_over:
            self._is_over = False
            held = [client for client in self._gateway.clients.values() if client.is_paused]
            self._gateway.drop_gone(held)
            for client in held:
                client.resume()
