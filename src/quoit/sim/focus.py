"""Runs in which shards split and merge all the time, while machines crash (`quoit sim --focus`).

An ordinary seed spreads a few faults over some sixty kinds, so a crash seldom meets a split or a merge. These
runs have many short faults of few kinds, and few clients.
"""

from quoit.sim.options import LIFE, Options, changed, draw, stream, with_life

__all__ = ["FOCUSES", "focused"]

_SIZES = {
    "shards": (1, 2, 3, 3, 3), "moves": (4, 5), "life": (3,), "damage": (3, 3, 4, 5), "clocks": (3, 4),
    "copies": (2, 3, 4), "ruin": (3, 3, 5),
}  # fmt: skip
"""Focus -> the numbers of nodes. docs/reference/simulator.md describes the focuses."""
FOCUSES = tuple(_SIZES)
_CLIENTS = {
    "pipeliners": 1, "repeaters": 2, "cachers": 2, "old_readers": 2, "waiters": 4, "subscribers": 2,
    "collectors": 2, "transactors": 3, "commanders": 1,
}  # fmt: skip
"""Each run has two of these kinds."""
_OTHER_FAULTS = (
    "kill", "power_cut_all", "crash_point", "split", "hold", "straggler", "transfer", "changeover", "pause",
    "full", "sync_error", "duplicate", "leftover", "oneway", "hang_disk", "chase",
)  # fmt: skip
_DAMAGE = ("flip", "flip_data", "flip_data", "misdirect", "stale")


def focused(
    seed: int, focus: str, *, nodes: int = 0, consensus: str = "raft", quorum: str = "majority"
) -> Options:
    """The options of a seed with this focus."""
    rng = stream(seed, f"focus/{focus}")
    size = rng.choice(_SIZES[focus])
    options = draw(seed, nodes=nodes or size, consensus=consensus, quorum=quorum)
    clients = rng.sample(list(_CLIENTS), 2)
    faults = dict.fromkeys(rng.sample(_OTHER_FAULTS, 3), 1)
    faults |= {"split_shard": 10, "merge_shard": 10, "slow_flush": 2}
    faults |= rng.choice(({"power_cut": 5}, {"power_cut": 3, "crash_point": 1}))
    if focus == "moves":
        faults[rng.choice(("ring", "members"))] = 4
    elif focus == "life":
        options = with_life(options)
        faults |= dict.fromkeys(LIFE, 2)
    elif focus == "damage":
        faults |= dict.fromkeys(rng.sample(_DAMAGE, 2), 3)
        options = changed(options, {"fragile_node": rng.randint(1, options.nodes)})
    elif focus == "ruin":
        faults |= {"ruin": 10, "flip": 4}
        fragile = {"fragile_node": rng.randint(1, options.nodes), "append_bytes": 200}
        options = changed(options, fragile)
    elif focus == "copies":
        faults["ring"] = 3
        options = changed(options, {"replication_factor": rng.choice((1, 1, 2))})
    elif focus == "clocks":
        faults |= {"wall_jump": 2, "wrong_clock": 2}
        clients.append("commanders")
    # With divided limits, most shards would be too large to merge.
    light = {
        "clients": 3, "readers": 0, "committers": 0, "togglers": 0, "bulk": False, "large_values": 0.0,
        "keys": 20, "think_us": 120_000, "work_factor": 1, "tail_share": 0.0, "latency_us": 300,
        "pending_commands_max": 10_000, "limits_divisor": 1, "key_bytes": 0,
    }  # fmt: skip
    return changed(
        options,
        {
            **light,
            **{kind: count if kind in clients else 0 for kind, count in _CLIENTS.items()},
            "jitter_us": rng.choice((300, 2_000)),
            "election_timeout_us": rng.choice((150_000, 300_000)),
            "safety_us": 15_000_000,
            "fault_gap_us": rng.choice((200_000, 300_000)),
            "fault_length_us": rng.choice((100_000, 300_000, 800_000)),
            "faults": list(faults),
            "weights": list(faults.values()),
        },
    )
