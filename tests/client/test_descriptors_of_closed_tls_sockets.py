"""OpenSSL keeps the number of its socket's descriptor, and uses it again after each wait. If the client is
closed meanwhile, the program's next file must not get that number, or OpenSSL would use that file."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from tests.client.fake import SILENCE
from tests.client.test_closed_while_sending import node, pair, tls_url

__all__ = ["node", "pair", "tls_url"]


class _Interrupted:
    """The part of a socket that calls OpenSSL. `meanwhile` runs within the first call of `method`."""

    def __init__(self, real, method, meanwhile):
        self._real, self._method, self._meanwhile = real, method, meanwhile

    def __getattr__(self, name):
        def call(*args):
            if name == self._method:
                self._method = None
                self._meanwhile()
            return getattr(self._real, name)(*args)

        return call


def _in_another_thread(function):
    with ThreadPoolExecutor(1) as thread:
        thread.submit(function).result()


def _as_a_signal_handler(function):
    function()


def _is_given_to_a_file(descriptor):
    """The system gives each new file the lowest free number."""
    with ExitStack() as files:
        while (number := os.open(os.devnull, os.O_RDWR)) < descriptor:
            files.callback(os.close, number)
        os.close(number)
    return number == descriptor


@pytest.mark.parametrize("run", [_in_another_thread, _as_a_signal_handler])
@pytest.mark.parametrize("method", ["write", "read"])
def test_no_file_gets_the_descriptor_that_openssl_still_uses(node, tls_url, method, run):
    db = quoit.connect(
        tls_url,
        socket_connect_timeout=30,
        retry=Retry(NoBackoff(), 0),
        single_connection_client=True,
    )
    node.answers.append(SILENCE)
    own = db.connection._sock
    descriptor, was_given = own.fileno(), []

    def close_and_open_files():
        db.close()
        was_given.append(_is_given_to_a_file(descriptor))

    own._sslobj = _Interrupted(own._sslobj, method, lambda: run(close_and_open_files))
    with db, pytest.raises(redis.ConnectionError):
        db.set("k", 2)
    assert was_given == [False]
    assert own.fileno() == -1
