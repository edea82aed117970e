"""The guesses about the keys that a script will use next."""

from quoit.shard.guesses import Guesses


def test_few_keys_are_guessed_if_their_names_are_long():
    head = b"k" * 60_000
    found = Guesses().relatives(head + b"2", {head + b"1": None}, 256)
    assert found[0] == head + b"3"
    assert sum(map(len, found)) <= 4 * 1024 * 1024
