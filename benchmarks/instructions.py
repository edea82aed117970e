"""Counts the machine instructions that three nodes execute for a command. Unlike times, the counts are the
same on a busy machine, so they show differences of one percent. It needs valgrind.

    PYTHONPATH=src python benchmarks/instructions.py [--consensus paxos]
    PYTHONPATH=OTHER-CHECKOUT/src python benchmarks/instructions.py

The nodes are those of bench_node.py, without sockets. The counts include making up the commands.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from bench_node import Cluster, Load

ROWS = {
    "GET, 64 clients": ("get", 1, 200, 64),
    "SET, 64 clients": ("set", 1, 60, 64),
    "SET, depth 16": ("set", 16, 3, 64),
    "SET, one client": ("set", 1, 300, 1),
}
"""Name -> (command, depth of the pipelines, rounds, clients)."""


def work(place: Path, consensus: str) -> None:
    """Run the rows under valgrind, which writes a file at each call of `getppid`."""
    load = Load(Cluster(place, consensus))
    load.run(load.set, 16, 5)
    subprocess.run(
        ["callgrind_control", "-i", "on", str(os.getpid())], capture_output=True, check=True
    )
    os.getppid()
    for command, *sizes in ROWS.values():
        load.run(getattr(load, command), *sizes)
        os.getppid()


def count(consensus: str) -> None:
    """Print a line for each row."""
    with tempfile.TemporaryDirectory() as place:
        options = [
            "--instr-atstart=no",
            "--dump-before=getppid",
            f"--callgrind-out-file={place}/out",
        ]
        program = [sys.executable, __file__, "--consensus", consensus, "--work-in", place]
        subprocess.run(
            ["valgrind", "-q", "--tool=callgrind", *options, *program],
            env={**os.environ, "PYTHONHASHSEED": "0"},
            check=True,
        )
        for number, (name, (_, depth, rounds, clients)) in enumerate(ROWS.items(), 2):
            total = re.findall(r"^totals: (\d+)", Path(f"{place}/out.{number}").read_text(), re.M)[
                0
            ]
            print(f"{name:16} {int(total) // (depth * rounds * clients):9,} instructions")


def main() -> None:
    parser = argparse.ArgumentParser(description="Count the machine instructions per command.")
    parser.add_argument("--consensus", choices=("raft", "paxos"), default="raft")
    parser.add_argument("--work-in", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.work_in:
        work(options.work_in, options.consensus)
    else:
        count(options.consensus)


if __name__ == "__main__":
    main()
