"""Long keys and values in the console, and in the messages of `quoit copy`."""

from quoit.copying.copier import Tally
from quoit.gateways.admin.data import shown


def test_the_console_cuts_a_text_between_characters():
    assert shown("茶".encode() * 400) == "茶" * 341 + "… (1,200 bytes)"


def test_the_console_still_shows_a_broken_character_at_the_real_end():
    assert shown("茶".encode()[:2]) == r"\xe8\x8c"


def test_a_copy_says_that_it_has_cut_a_name():
    tally = Tally()
    tally.complain(0, b"k" * 100, "why")
    tally.complain(0, "茶".encode() * 400, "why")
    assert tally.examples == [
        f"'{'k' * 100}' in database 0: why",
        f"'{'茶' * 33}… (1,200 bytes)' in database 0: why",
    ]
