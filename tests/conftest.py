"""For all tests. Hypothesis draws the same examples in each run, so that a suite that passed once passes
again; EXPLORE=1 draws new ones."""

import gc
import os
import signal
import socket
import sys

import pytest
import structlog
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

import tests.loopback.sitecustomize  # noqa: F401
from quoit.cli import ports

# quoit is not installed here, so pytest does not find its plugins.
pytest_plugins = ["quoit.client.testing", "quoit.cli.testing", "pytester", "tests.leftovers"]
_FIRST_PORT, _PORTS = 10_000, 20_000
_DEFAULT_PORTS = (7379, 7400, 7401)

# A shell lets its background jobs ignore SIGINT, and the programs that tests interrupt would inherit that.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


def _bind_unless_default(self, address, bind=socket.socket.bind) -> None:
    """Two tests that take a default port would fail whenever they happen to run side by side."""
    if isinstance(address, tuple) and address[1] in _DEFAULT_PORTS:
        pytest.fail(f"a test must not take the default port {address[1]}")
    bind(self, address)


socket.socket.bind = _bind_unless_default


def _own_ports() -> None:
    """Tests that run side by side look for free ports in ranges of their own. Otherwise one could take the
    ports of a node that another has just killed and is about to start again."""
    runner = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    runners = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    share = _PORTS // runners
    # One that crashed is replaced under a new number.
    ports.LOW = _FIRST_PORT + runner % runners * share
    ports.HIGH = ports.LOW + share


_own_ports()
# Nodes in this process log at any moment. Their lines must not mix with the output that `capsys` reads.
structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.__stderr__))
# aiohttp reads the machine's certificates in each node that starts, which takes a tenth of the start. No test
# needs them.
os.environ["SSL_CERT_FILE"] = os.devnull
# The streams of users' programs have buffers. Without them, tests would not see a flush that hangs.
os.environ.pop("PYTHONUNBUFFERED", None)
# Tests make millions of objects that live for a moment. By default, Python looks for cycles after every 700.
gc.set_threshold(10_000, 10, 20)
# How long it takes to draw examples depends on how busy the machine is.
_PATIENT = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("same", _PATIENT, derandomize=True)
settings.register_profile("explore", _PATIENT)
if os.environ.get("EXPLORE"):
    settings.load_profile("explore")
else:
    settings.load_profile("same")
    # Hypothesis also draws constants that it finds in the modules loaded so far. Examples would depend on
    # every number in the source, and on which tests ran before.
    providers._get_local_constants = lambda: providers._local_constants


@pytest.fixture(autouse=True)
def _forget_settings():
    """A command that runs in this process can leave a setting in the environment, as `--ca` does."""
    before = set(os.environ)
    yield
    for name in set(os.environ) - before:
        if name.startswith("QUOIT_"):
            del os.environ[name]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    """Collect no garbage while pytest parses the source of a failure, even of an expected one. If a finalizer
    formats a traceback meanwhile, Python 3.11 raises SystemError, and that ends the whole run."""
    pauses = call.excinfo is not None and gc.isenabled()
    if pauses:
        gc.disable()
    try:
        return (yield)
    finally:
        if pauses:
            gc.enable()
