"""Coverage: which faults had an effect, and which transitions of nodes and agreement cores happened.

A fault that is scheduled but changes nothing tests nothing, so the number of seeds alone says little.
Many runs together must count everything in these tables at least once. If a count stays at zero, a fault, an
option or a kind of load is missing.
"""

from collections.abc import Mapping

from quoit.sim.crash_points import POINTS
from quoit.sim.options import BY_SCENARIO, CAN_CHANGE_MEMBERS, FAULTS, LIFE, LOSING
from quoit.sim.random_commands import FAMILIES

__all__ = ["ENOUGH_RUNS", "Coverage", "expected"]

ENOUGH_RUNS = 100
"""In this many runs, every expected fault and transition must happen, except rare ones."""
RARE_RUNS = 500
"""In this many runs, rare transitions must happen, too."""
RARE = (
    "crash commit rename segment", "crash commit allocate segment", "crash commit sync names",
    "crash snapshot installed", "crash snapshot before reset", "crash snapshot after reset", "copies_waited",
)  # fmt: skip

CORE = (
    "pre_candidate", "candidate", "leader", "follower", "vote_refused", "quorum_lost",
    "transfer", "transfer_aborted", "snapshot_wanted", "snapshot_installed", "distrust", "healed",
    "truncate",
)  # fmt: skip
"""Trace events of the cores of both protocols."""
NODE = (
    "reads_local", "reads_indexed", "forwards", "forwards_received", "parked", "refused",
    "unknown_outcomes", "busy", "flushes", "snapshots_sent", "snapshots_installed",
    "give_back", "refused_for_good", "disk_full", "disk_has_room", "disk_hangs", "disk_answers",
    "leader_known", "engine_set_aside", "replies_wait", "unknown_service", "transactions",
    "transactions_retried", "transactions_asked", "writes_repeated", "writes_recognized",
)  # fmt: skip
"""Counters and trace events of the node. `replies_wait` counts turns after which replies wait for a busy
connection to a peer."""

LOAD = (
    "pipelined", "expired", "several_keys", "several_shards", "large_values", "client_blocked",
    "elements_taken", "elements_awaited", "large_collection_emptied", "snapshots_with_pages",
    "transactions_spanning", "transactions_scripted", "commands_spanning", "replies_repeated",
    "replies_forked", "pipelines_repeated", "cached", "caches_emptied", "waiters_served", "waiters_left",
    "waits_repeated", "cached_flushed", "messages_received", "notices_received", "subscribers_disconnected",
    "old_reads", "pages_committed", "pages_pulled", "commits_refused", "commits_repeated",
    "attempts_abandoned", "pops_abandoned", "transactions_paged", "copies_waited",
    *(f"commands_{family}" for family in FAMILIES),
)  # fmt: skip
"""Events that depend on the clients.

several_keys              A command used several keys of one shard. `several_shards`: keys of several shards.
client_blocked            The buffer of a slow client was full, so its node ran no more of its commands.
elements_taken            A client removed elements from a queue.
elements_awaited          A client got an element from a blocking command.
large_collection_emptied  One command removed all elements of a queue with several pages.
snapshots_with_pages      A snapshot contained pages of collections.
transactions_spanning     A client sent a transaction whose keys are in several shards.
transactions_scripted     A client sent a transaction as a script that does not name its keys in KEYS.
transactions_paged        A client sent a transaction on lists that have a page for each element.
copies_waited             Such a transaction reached a node where a read waited for room to copy lists.
commands_spanning         A client sent a random command or transaction whose keys are in several shards.
                          `commands_lists` and so on: it got the reply to a command of this family.
replies_repeated          A single store gave the same reply to a random command.
pipelines_repeated        A client sent a pipeline again, and got all replies.
attempts_abandoned        A node got a pipeline on a connection whose replies nobody reads.
pops_abandoned            A node got a blocking pop on such a connection.
replies_forked            A series of such replies had several explanations at some moment.
waiters_left              A client closed its connection while it waited for an element.
waits_repeated            Such a client, or one that got no outcome, decided to send its command again.
commits_refused           Somebody else had written a SQLite database first. `commits_repeated`: a client sent
                          a commit again, and got a reply.
cached_flushed            A client emptied the database of a key that another one had in its cache.
notices_received          A subscriber got a keyspace notification.
subscribers_disconnected  A node disconnected a subscriber because it had missed messages.
"""

_POINT = "crash "


WORLD = (
    "many_nodes", "settings_differ", "settings_changed", "link_busy", "link_drained",
    "backlog", "long_turn", "late_frames", "late_frames_refused", "observer_joins",
)  # fmt: skip
"""Events that depend on the machines and the network.

many_nodes           The cluster had more nodes than each shard has replicas.
settings_differ      A node started with settings of its own. `settings_changed`: with other ones than before.
link_busy            A connection accepted no more data, so its sender had to wait.
link_drained         A busy connection carried all that had waited, while newer frames kept it busy.
backlog              An input arrived while the node was working on its last turn.
long_turn            A turn took more than 5 ms.
late_frames          A frame of a broken connection arrived before the next connection was made.
late_frames_refused  Such a frame arrived later, and was refused.
observer_joins       A node was admitted as an observer.
"""

MEMBERS = ("members", "operation_begins", "operation_ends", "many_nodes_changes")
"""Trace events of changes of members. `many_nodes_changes` counts the finished ones in clusters with many
nodes."""


def expected(consensus: str, quorum: str) -> tuple[list[str], list[str]]:
    """The faults and the transitions that must happen in many runs with this protocol."""
    transitions = [*CORE, *NODE, *LOAD, *WORLD, *(_POINT + point for point in POINTS)]
    if quorum == "all":
        # Every write needs all replicas, so each replica may answer reads without asking the others.
        transitions = [name for name in transitions if name != "reads_indexed"]
    can_change = consensus in CAN_CHANGE_MEMBERS
    faults = [
        name for name in FAULTS if (can_change or name != "members") and name not in BY_SCENARIO
    ]
    if quorum == "all":
        transitions.remove("refused_for_good")
        faults = [name for name in faults if name not in (*LOSING, *LIFE)]
    return faults, transitions + (list(MEMBERS) if can_change else [])


class Coverage:
    """Counts what happened in a series of runs.

    faults       fault kind -> (number of runs in which it had an effect, number of effects)
    transitions  event -> (number of runs in which it happened, how often it happened)
    """

    def __init__(self) -> None:
        self.runs = 0
        self.faults: dict[str, tuple[int, int]] = {}
        self.transitions: dict[str, tuple[int, int]] = {}

    def add(self, hits: Mapping[str, int], seen: Mapping[str, int]) -> None:
        """Add the counts of a run."""
        self.runs += 1
        _sum(self.faults, hits)
        _sum(self.transitions, seen)

    def missing(self, consensus: str, quorum: str) -> list[str]:
        """The expected faults and transitions that have not happened."""
        faults, transitions = expected(consensus, quorum)
        return [
            *(f"fault {name}" for name in faults if not self.faults.get(name, (0, 0))[1]),
            *(
                f"transition {name}"
                for name in transitions
                if not _count(self.transitions, name)
                and (self.runs >= RARE_RUNS or name not in RARE)
            ),
        ]

    def table(self, consensus: str, quorum: str) -> list[str]:
        """The lines of a table with all counts."""
        faults, transitions = expected(consensus, quorum)
        points = [name for name in transitions if name.startswith(_POINT)]
        others = [name for name in transitions if not name.startswith(_POINT)]
        more = sorted(name for name in self.transitions if name not in transitions)
        return [
            f"covered in {self.runs} runs (runs, times):",
            *_columns("faults", faults, self.faults, 4),
            *_columns("transitions", others, self.transitions, 4),
            *_columns("crash points", points, self.transitions, 3),
            "  other counts: "
            + ", ".join(f"{name} {_count(self.transitions, name)}" for name in more),
        ]


def _count(table: Mapping[str, tuple[int, int]], name: str) -> int:
    return table.get(name, (0, 0))[1]


def _sum(table: dict[str, tuple[int, int]], counts: Mapping[str, int]) -> None:
    for name, count in counts.items():
        if count:
            runs, total = table.get(name, (0, 0))
            table[name] = (runs + 1, total + count)


def _columns(
    title: str, names: list[str], table: Mapping[str, tuple[int, int]], columns: int
) -> list[str]:
    cells = []
    width = max(map(len, names)) - (len(_POINT) if names[0].startswith(_POINT) else 0)
    for name in names:
        runs, total = table.get(name, (0, 0))
        mark = "*" if not total else " "
        cells.append(f"{name.removeprefix(_POINT):{width}}{mark}{runs:4}{total:7}")
    height = -(-len(cells) // columns)
    rows = [cells[at::height] for at in range(height)]
    return [f"  {title}", *("    " + "   ".join(row) for row in rows)]
