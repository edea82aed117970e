"""An observer changes no keys, so only its own clients can miss a change when its link breaks."""

import pytest

from tests.unit.cluster.test_observers import observed_site
from tests.unit.node.messages.test_tracking import Cache


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sender", "receiver", "is_emptied"), [(4, 1, False), (1, 4, True), (2, 1, True)]
)
def test_only_a_voter_that_connects_again_empties_the_caches_of_its_peer(
    sender, receiver, is_emptied
):
    cluster = observed_site().cluster
    cache = Cache(cluster, receiver)
    cluster.pass_ms(50)
    cache.news()
    cluster.nodes[sender].on_peer(receiver, False)
    cluster.nodes[sender].on_peer(receiver, True)
    cluster.pass_ms(50)
    assert (None in cache.news()) == is_emptied
