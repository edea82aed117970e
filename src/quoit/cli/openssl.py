"""Turns the messages of OpenSSL into words for an operator."""

import re

__all__ = ["NO_TLS", "in_plain_words"]

NO_TLS = "WRONG_VERSION_NUMBER"
"""What OpenSSL calls an answer in plain text."""
_MESSAGE = re.compile(r"\[SSL(?:: (?P<code>\w+))?\] (?P<reason>.*?)\.? \(_ssl\.c:\d+\)")


def in_plain_words(text: str) -> str:
    """`text` with OpenSSL's reasons, but without its codes and places in the source."""
    return _MESSAGE.sub(_reason, text)


def _reason(found: re.Match[str]) -> str:
    if found["code"] == NO_TLS:
        return "The port does not speak TLS"
    return f"TLS failed: {found['reason']}"
