"""A plugin that exposes tests which race another thread: `pytest -p tests.slow_threads FILE`.

Each flush of an engine and each job of a thread pool begins late, as it can on a busy disk. A test that waits
for its conditions passes all the same. Other processes are not affected.
"""

import time
from concurrent.futures import ThreadPoolExecutor

from quoit.storage.engine import RocksEngine

_FLUSH_S = 0.4
_JOB_S = 0.03
_flush, _submit, _sleep = RocksEngine.flush, ThreadPoolExecutor.submit, time.sleep


def _late(delay_s, call, /, *args, **options):
    _sleep(delay_s)
    return call(*args, **options)


def _submit_late(pool, call, /, *args, **options):
    return _submit(pool, _late, _JOB_S, call, *args, **options)


RocksEngine.flush = lambda engine: _late(_FLUSH_S, _flush, engine)
ThreadPoolExecutor.submit = _submit_late
