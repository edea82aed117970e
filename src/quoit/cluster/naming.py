"""Finds the node that an operator means, and tells nodes with the same name apart."""

from collections import Counter
from collections.abc import Mapping

__all__ = ["labels_of", "number_of", "word_for"]


def number_of(word: str, names: Mapping[int, str]) -> int:
    """The number of the node with this name or number, or 0 if there is none. A founder's name may be the
    number of another node, and then the name counts. Of nodes with the same name, the first one counts."""
    named = [number for number, name in names.items() if name == word]
    numbered = [number for number in names if str(number) == word]
    return (named or numbered or [0])[0]


def labels_of(names: Mapping[int, str]) -> dict[int, str]:
    """Node -> what to call it. Founders can share a name, and then get their numbers beside it."""
    counts = Counter(names.values())
    return {
        number: f"{name} (node {number})" if counts[name] > 1 else name
        for number, name in names.items()
    }


def word_for(number: int, names: Mapping[int, str]) -> str:
    """What to call a node in a command: its name, or its number if another node has that name, too."""
    is_shared = sum(name == names[number] for name in names.values()) > 1
    return str(number) if is_shared else names[number]
