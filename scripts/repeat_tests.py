"""Runs the tests with real processes many times, and in every other run keeps two cores busy.

    make test-repeat [TIMES=20]

This finds tests that fail only now and then. If a run fails, its output is printed and the exit code is 1.
"""

import subprocess
import sys
import time

BUSY = [sys.executable, "-c", "while True: pass"]
FOLDERS = ["tests/real", "tests/client"]
TESTS = [sys.executable, "-m", "pytest", "-n", "2", "--dist", "worksteal", "-q", *FOLDERS]


def run(busy: bool) -> tuple[bool, str]:
    """Run the tests once. Returns whether all passed, and what pytest printed."""
    loops = [subprocess.Popen(BUSY) for _ in range(2 if busy else 0)]
    try:
        done = subprocess.run(TESTS, capture_output=True, text=True)
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()
    return done.returncode == 0, done.stdout + done.stderr


def main(times: int) -> int:
    """Run the tests `times` times. Returns the exit code."""
    failed = 0
    for number in range(1, times + 1):
        busy = number % 2 == 0
        began = time.monotonic()
        passed, output = run(busy)
        failed += not passed
        if not passed:
            print(output)
        beside = " beside two busy loops" if busy else ""
        verdict = "passed" if passed else "FAILED"
        print(
            f"run {number} of {times}{beside}: {verdict}, {time.monotonic() - began:.0f} s",
            flush=True,
        )
    print(f"{times - failed} of {times} runs passed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]) if len(sys.argv) > 1 else 20))
