"""Where the manifest lets pods run. This is a model of the scheduler's filter PodTopologySpread, for volumes
that every machine can mount. `make kubernetes-test` has no scheduler."""

import re
from collections import Counter
from pathlib import Path

import pytest

from tests.known_limits import beyond

MANIFEST = Path(__file__).resolve().parents[2] / "deploy" / "kubernetes.yaml"


def places(manifest: str, pods: Counter[int], machines: range, cordoned: int) -> list[int]:
    """The machines that may take one more pod. A cordoned machine has a taint."""
    given = dict(re.findall(r"\b(maxSkew|minDomains|nodeTaintsPolicy): (\w+)", manifest))
    usable = [one for one in machines if one != cordoned]
    counted = usable if given.get("nodeTaintsPolicy") == "Honor" else machines
    is_short = len(counted) < int(given.get("minDomains", 1))
    least = 0 if is_short else min(pods[one] for one in counted)
    return [one for one in usable if pods[one] + 1 - least <= int(given["maxSkew"])]


@pytest.mark.parametrize(
    ("machines", "added"),
    [
        (4, ""),
        (3, "minDomains: 3"),
        beyond("without a spare machine, a drain leaves two pods on one", 3, ""),
    ],
)
def test_an_evicted_pod_does_not_move_to_the_machine_of_another(machines: int, added: str) -> None:
    others = Counter([1, 2])
    found = places(MANIFEST.read_text() + added, others, range(machines), cordoned=0)
    assert others.keys().isdisjoint(found)
