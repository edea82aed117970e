"""Words that messages for people have in common."""

import codecs

from quoit.base.slots import META_SHARD

__all__ = ["ANYWHERE", "url_host", "count", "excerpt", "shard_text"]

ANYWHERE = ("0.0.0.0", "::")
"""The hosts that stand for all addresses of a machine, in IPv4 and in IPv6."""


def count(number: int, noun: str, plural: str = "") -> str:
    """`1 shard`, `2 shards`. Pass `plural` if it is not the noun with an s."""
    return f"{number} {noun if number == 1 else plural or noun + 's'}"


def excerpt(raw: bytes, most: int) -> str:
    """Any bytes as text. Beyond `most` bytes, it ends between two characters and gives the length."""
    is_whole = len(raw) <= most
    text, _ = codecs.utf_8_decode(raw[:most], "backslashreplace", is_whole)
    return text if is_whole else f"{text}… ({len(raw):,} bytes)"


def shard_text(shard: int) -> str:
    """The shard's name in messages. No command shows or takes the number of the meta shard."""
    return "the cluster's record" if shard == META_SHARD else f"shard {shard}"


def url_host(host: str) -> str:
    """`host` for a URL, with brackets around an IPv6 address."""
    return f"[{host}]" if ":" in host else host
