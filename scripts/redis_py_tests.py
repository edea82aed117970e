"""Runs redis-py's own tests against a real server and against a quoit node, and lists what only quoit fails.

    pip install pytest-asyncio pytest-timeout
    pip download --no-deps --no-binary redis redis==8.1.0 && tar xf redis-8.1.0.tar.gz
    python scripts/redis_py_tests.py redis-8.1.0 [--server valkey-server] [-k EXPRESSION]

Some of the tests connect to port 6379 whatever they are told, and delete all data. Both servers therefore get
that port, one after the other, and the script refuses to run if it is in use.

The exit status is 1 if quoit passes less than 93 % of the tests that the real server passes.
"""

import argparse
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from xml.etree import ElementTree

HOST, PORT = "127.0.0.1", 6379
FILES = (
    "commands", "hash", "pipeline", "scripting", "function", "pubsub", "lock", "monitor", "encoding",
    "cache",
)  # fmt: skip
"""The files that test one server without modules."""
MARKS = "not onlycluster and not redismod and not replica and not ssl"
OTHER_SERVERS = (
    "TestPubSubRedisDown",
    "TestSentinelCache",
    "TestSSLCache",
    "test_sync",
    "test_psync",
)
"""Tests that connect to other ports."""
GOAL = 0.93


def is_listening() -> bool:
    """Whether a server accepts connections on the port."""
    with socket.socket() as probe:
        return probe.connect_ex((HOST, PORT)) == 0


def require_free_port() -> None:
    """End the program if another one has the port."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("", PORT))
        except OSError:
            sys.exit(
                f"Port {PORT} is in use, and the tests would delete that server's data. Stop it."
            )


def outcomes(server: list[str], source: Path, chosen: str) -> dict[str, str]:
    """Start a server and run the tests. Returns test -> why it did not pass, or "" if it did."""
    require_free_port()
    url = f"redis://{HOST}:{PORT}/0"
    wanted = [f"not {name}" for name in OTHER_SERVERS] + ([f"({chosen})"] if chosen else [])
    with tempfile.TemporaryDirectory() as directory:
        report = Path(directory, "report.xml")
        process = subprocess.Popen(server, cwd=directory, stdout=subprocess.DEVNULL)
        try:
            while not is_listening():
                if process.poll() is not None:
                    sys.exit(f"{server[0]} has ended with status {process.returncode}.")
                time.sleep(0.1)
            command = [
                sys.executable, "-m", "pytest", *(f"tests/test_{name}.py" for name in FILES),
                "-m", MARKS, "-k", " and ".join(wanted), "--tb=line", f"--junitxml={report}",
                f"--redis-url={url}", f"--redis-mod-url={url}",
            ]  # fmt: skip
            done = subprocess.run(command, cwd=source, capture_output=True, text=True)
        finally:
            process.terminate()
            process.wait()
        if done.returncode not in (0, 1):
            sys.exit(f"The tests could not run:\n{done.stdout}{done.stderr}")
        found = {}
        for case in ElementTree.parse(report).iter("testcase"):
            problems = [one for one in case if one.tag in ("failure", "error", "skipped")]
            reasons = [f"{one.tag}: {one.get('message')}" for one in problems]
            found[f"{case.get('classname')}.{case.get('name')}"] = "".join(reasons[:1])
        return found


def main() -> int:
    """Compare the two servers. Returns the exit status."""
    parser = argparse.ArgumentParser(description="Compare quoit with a real server.")
    parser.add_argument("source", type=Path, help="the unpacked source distribution of redis-py")
    parser.add_argument("--server", default="redis-server", help="the real server's program")
    parser.add_argument("-k", default="", help="only these tests, as with pytest")
    args = parser.parse_args()
    real = outcomes([args.server, "--bind", HOST, "--port", str(PORT)], args.source, args.k)
    node = [sys.executable, "-m", "quoit", "serve", f"--resp-port={PORT}", "--log-level=error"]
    ours = outcomes(node, args.source, args.k)
    expected = [name for name, problem in real.items() if not problem]
    missed = [name for name in expected if ours.get(name) != ""]
    for name in missed:
        print(name, ours.get(name, "not run").splitlines()[0][:200], sep="\n    ")
    passed = len(expected) - len(missed)
    print(f"quoit passes {passed} of the {len(expected)} tests that {args.server} passes.")
    return int(not expected or passed < GOAL * len(expected))


if __name__ == "__main__":
    sys.exit(main())
