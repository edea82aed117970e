"""Divides the time that `?wait=SECONDS` allows for a command among its attempts.

| part of the time | what it limits                                                |
|------------------|---------------------------------------------------------------|
| 1/6              | each step of a login                                          |
| 1/4              | how long a node waits for a leader before it refuses          |
| 1/3              | the wait for a reply                                          |
| 0.6              | when the last attempt begins                                  |
| 2/3              | when the last login begins, so that its reply is due in time  |

No time-out is ever shortened. That would blame a healthy node, or cut off the refusal which proves that
nothing was changed.
"""

import math

import redis
from redis.backoff import AbstractBackoff

from quoit.client.clock import real_s

__all__ = ["Deadline", "Pauses", "TooLate"]

_WAIT_S_MAX = 1e6
"""Neither sockets nor nodes accept times of any length."""
_LOGIN_S_MAX = 1.0
_LAST_ATTEMPT = 0.6
_LAST_LOGIN = 2 / 3
_AT_ONCE = 0.1
"""A command that begins within this part of the time after a login has waited for that login."""
_NOBODY = "no node answers in time; the command was not run"


class TooLate(Exception):
    """There is no time for another login. It is no error of redis-py, so that no node is blamed for it.

    error  what the program gets instead
    """

    def __init__(self, error: Exception) -> None:
        super().__init__(error)
        self.error = error


class Deadline:
    """The clock of one connection's present command.

    wait_s      the time for each command
    reply_s, login_s, leader_s  its parts for a reply, a step of a login, and a node's wait for a leader
    _began_s    when the command began, or infinity between commands
    _error      why its latest attempt failed
    _opened     (when the pool began to open the connection, when it was open), until a command begins
    _blocks_s   how long the command that was sent at `_sent_s` may block
    listens     whether the connection is that of a subscriber, which may wait for a message for ever
    """

    def __init__(self, wait_s: float) -> None:
        self.wait_s = wait_s = min(wait_s, _WAIT_S_MAX)
        self.reply_s = wait_s / 3
        self.login_s = min(_LOGIN_S_MAX, wait_s / 6)
        self.leader_s = wait_s / 4
        self._began_s = math.inf
        self._error: Exception | None = None
        self._opened = (0.0, -math.inf)
        self._blocks_s = self._sent_s = 0.0
        self.listens = False

    def begin(self) -> None:
        """A command begins, or a pool opens the connection for one."""
        now_s = real_s()
        since_s, open_s = self._opened
        self._began_s = since_s if now_s - open_s < self.wait_s * _AT_ONCE else now_s
        self._opened = (0.0, -math.inf)
        self._blocks_s, self._sent_s = math.inf if self.listens else 0.0, now_s

    def end(self) -> None:
        """What has begun is over."""
        self._began_s, self._error = math.inf, None

    def opened(self, since_s: float) -> None:
        """A pool began to open the connection at `since_s`. That time counts for the next command."""
        self._opened = (since_s, real_s())

    def blocks(self, seconds: float) -> None:
        """A command was sent that may block for so long."""
        self._blocks_s, self._sent_s = seconds, real_s()

    def listen(self) -> None:
        """A subscriber waits for a message, even if it has no channels yet."""
        if not self.listens:
            self.listens = True
            self.blocks(math.inf)
            if self.is_running():
                # It is connected, so earlier breaks no longer count.
                self._began_s = self._sent_s

    def is_running(self) -> bool:
        """Whether a command has begun and not ended."""
        return self._began_s < math.inf

    def left_s(self) -> float:
        """The time that the command has left."""
        return max(0.0, self._until(1.0)) if self.is_running() else self.wait_s

    def failed(self, error: Exception) -> bool:
        """An attempt has failed. Returns whether there is time for another one."""
        self._error = error
        self._excuse_wait()
        self._blocks_s = 0.0
        return self._until(_LAST_ATTEMPT) > 0

    def pause_s(self, usual_s: float) -> float:
        """The pause before the next attempt."""
        return max(0.0, min(usual_s, self._until(_LAST_ATTEMPT)))

    def check_login(self) -> None:
        """Raise TooLate if no login may begin any more."""
        if self.listens:
            # Another task of the subscriber may connect before the listener has noticed the failure.
            self._excuse_wait()
            self.listens = False
        if self._until(_LAST_LOGIN) < 0:
            raise TooLate(self._error or redis.ConnectionError(_NOBODY))

    def _excuse_wait(self) -> None:
        """The time for which the program wanted to wait does not count."""
        waited_s = real_s() - self._sent_s
        if waited_s > self.reply_s:
            self._began_s += min(waited_s, self._blocks_s)
            self._blocks_s = 0.0

    def _until(self, part: float) -> float:
        return self._began_s + self.wait_s * part - real_s()


class Pauses(AbstractBackoff):
    """A backoff of redis-py whose pauses end in time for the last attempt."""

    def __init__(self, usual: AbstractBackoff, deadline: Deadline) -> None:
        self._usual: AbstractBackoff = usual._usual if isinstance(usual, Pauses) else usual
        self._deadline = deadline

    def reset(self) -> None:
        """A command begins."""
        self._usual.reset()

    def compute(self, failures: int) -> float:
        """The pause after so many failures."""
        return self._deadline.pause_s(self._usual.compute(failures))
