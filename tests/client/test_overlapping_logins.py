"""Two threads of a subscriber connect again at the same time. A login changes settings of its connection, and
neither thread may take those of the other one for the usual ones."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from queue import Queue
from threading import Event
from typing import Any

import quoit
from tests.client.fake import HANG_UP, FakeNode
from tests.real.nodes import PATIENCE_S


def test_the_connection_keeps_its_time_out_and_repeats_a_later_write() -> None:
    with (
        closing(FakeNode(HANG_UP, b":1\r\n")) as node,
        quoit.connect(f"redis://{node.address}", socket_timeout=77) as db,
        ThreadPoolExecutor(2) as threads,
    ):
        node.once = b":1\r\n"
        connection: Any = db.connection_pool.get_connection()
        connection.disconnect()
        usual = connection._connect
        gates: Queue[Event] = Queue()

        def connect_when_told() -> Any:
            gates.put(gate := Event())
            gate.wait(PATIENCE_S)
            return usual()

        connection._connect = connect_when_told
        logins = [(threads.submit(connection.connect), gates.get(True, PATIENCE_S)) for _ in "ab"]
        del connection._connect
        for login, gate in logins:
            gate.set()
            login.result(PATIENCE_S)
        db.connection_pool.release(connection)

        assert db.incr("n") == 1
        assert connection.socket_timeout == 77
