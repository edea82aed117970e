"""`python -m quoit.client DIRECTORY IDLE_S` starts the server of a directory in the background."""

import gc
import os
import signal
import sys
from pathlib import Path
from typing import Any

if __name__ == "__main__":
    # Leave the server to a grandchild, so that the client can reap this process at once. Forking is safe,
    # because there are no threads yet.
    if os.fork():
        os._exit(0)
    # The client may have blocked signals, for example to wait for them with sigwait. `quoit serve` ends this
    # server with SIGTERM.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    # structlog would import rich for its colours, which takes a quarter of the start-up time.
    modules: dict[str, Any] = sys.modules
    modules["rich"] = None
    gc.set_threshold(50_000)  # Imports make hardly any garbage.
    from quoit.client.directory_server import main

    os._exit(main(Path(sys.argv[1]), float(sys.argv[2])))
