"""Replaces `time.sleep` for the thread of a test. Threads that earlier tests have left behind sleep too, and
would otherwise advance the test's clock."""

import threading
import time


def replace_sleep(monkeypatch, sleep):
    """Let `time.sleep` call `sleep` in this thread, and stay as it is in all others."""
    own, real = threading.current_thread(), time.sleep

    def choose(seconds):
        (sleep if threading.current_thread() is own else real)(seconds)

    monkeypatch.setattr(time, "sleep", choose)
