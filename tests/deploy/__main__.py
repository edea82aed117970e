"""`make kubernetes-test`. The test runs in namespaces of its own, so that its processes, addresses and mounts
end with it, however it ends."""

import argparse
import compileall
import logging
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.deploy.control import PROGRAMS, Failed
from tests.deploy.kubelet import SOURCE
from tests.deploy.scenario import Scenario

_UNSHARE = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_LINES = 15


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.deploy", description=__doc__)
    parser.add_argument("--keep", type=Path, help="copy the logs into this directory")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.inside:
        return _inside(options.inside)
    missing = [name for name in (*PROGRAMS, "unshare", "nsenter", "ip") if not shutil.which(name)]
    if missing or os.geteuid():
        parser.error(f"not on the PATH: {', '.join(missing)}" if missing else "run it as root")
    compileall.compile_dir(SOURCE, quiet=1)  # As in the image.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="quoit-kubernetes-") as work:
        try:
            return subprocess.call(
                [*_UNSHARE, sys.executable, "-m", "tests.deploy", "--inside", work]
            )
        finally:
            if options.keep:
                options.keep.mkdir(parents=True, exist_ok=True)
                for log in Path(work).glob("*.log"):
                    shutil.copy(log, options.keep)


def _inside(work: Path) -> int:
    if os.getpid() != 1:
        sys.exit("--inside mounts over /etc/hosts and /run, so it needs namespaces of its own")
    os.umask(0o022)
    logging.getLogger("quoit").setLevel(logging.ERROR)  # Clients warn of each node that stops.
    try:
        return 0 if Scenario(work).play() else 1
    except Failed as error:
        for log in sorted(work.glob("quoit-*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-_LINES:], sep="\n")
        print(f"FAILED: {error}")
        return 1


if __name__ == "__main__":
    sys.exit(main())
