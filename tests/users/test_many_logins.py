"""More different passwords than may wait for their check, as after the death of another node."""

import pytest

from quoit.gateways import passwords
from quoit.gateways.passwords import FAILED, RIGHT, TOO_MANY, Passwords


class Crowd:
    """Log-ins whose checks wait until `finish`. Each user's password is its name."""

    def __init__(self):
        self.checks, self.results = [], []
        self.passwords = Passwords(lambda *check: self.checks.append(check), lambda: 0.0)

    def log_in(self, user, address, password=""):
        hashes = (passwords._sha256(user.encode()),)
        given = (password or user).encode()
        self.passwords.check(user, given, hashes, address, self.results.append)

    def fill(self):
        for number in range(256):
            self.log_in(f"user{number}", f"pod{number}")

    def finish(self):
        while self.checks:
            work, done = self.checks.pop(0)
            done(work())


@pytest.fixture
def crowd(monkeypatch):
    monkeypatch.setattr(passwords, "_matching", lambda one, hashes: [one] * (one in hashes))
    return Crowd()


def test_a_right_password_is_not_called_wrong_because_many_others_wait(crowd):
    crowd.fill()
    for _ in range(30):
        crowd.log_in("late", "last")
    assert crowd.results == [FAILED] * 30
    crowd.finish()
    crowd.log_in("late", "last")
    crowd.finish()
    assert crowd.results[30:] == [RIGHT] * 257


def test_a_full_queue_gives_no_free_guesses_of_a_password_that_needs_no_check(crowd):
    crowd.log_in("shop", "program")
    crowd.finish()
    crowd.fill()
    for guess in (*map(str, range(20)), "shop"):
        crowd.log_in("shop", "guesser", guess)
    crowd.log_in("shop", "program")
    assert crowd.results == [RIGHT, *[FAILED] * 20, TOO_MANY, RIGHT]
