"""Words that messages for people have in common."""

__all__ = ["count"]


def count(number: int, noun: str, plural: str = "") -> str:
    """`1 shard`, `2 shards`. Pass `plural` if it is not the noun with an s."""
    return f"{number} {noun if number == 1 else plural or noun + 's'}"
