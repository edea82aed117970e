"""A server on loopback that answers as it is told, and counts what it was asked."""

import ctypes
import socket
import ssl
import struct
import threading
from collections import deque
from typing import Any

import hiredis
import redis

__all__ = ["HANG_UP", "SILENCE", "STAND_STILL", "STOP_READING", "FakeNode", "shorten_time_out"]

HANG_UP = b"hang up"
"""Instead of an answer: the command was received, and the connection breaks."""
SILENCE = b"silence"
"""Instead of an answer: nothing, on an open connection."""
STOP_READING = b"stop reading"
"""The connection breaks in the middle of what is being sent."""
STAND_STILL = b"stand still"
"""In the middle of what is being sent, the node stops reading until `resume` is set."""
_GREETING = b"%1\r\n+proto\r\n:3\r\n"
_HANDSHAKE = (b"HELLO", b"CLIENT", b"AUTH", b"SELECT")


class FakeNode:
    """Answers +OK unless `answers` says otherwise.

    asked      the commands, without those that open a connection
    greetings  the commands that open a connection
    answers    for the next commands, and then no longer
    greeting   the answer to HELLO
    once       the answer to CLIENT ONCE, unless that is quiet
    unlucky    the number of connections that will break while they are being opened
    resume     see STAND_STILL
    ended      is set when a connection has ended
    tls        if set, clients must use TLS
    """

    def __init__(
        self, *answers: bytes, greeting: bytes = _GREETING, family: int = socket.AF_INET
    ) -> None:
        self.asked: list[list[bytes]] = []
        self.greetings: list[list[bytes]] = []
        self.answers = deque(answers)
        self.greeting = greeting
        self.once = b"+OK\r\n"
        self.unlucky = 0
        self.resume = threading.Event()
        self.ended = threading.Event()
        self.tls: ssl.SSLContext | None = None
        self.open: list[socket.socket] = []
        host = "::1" if family == socket.AF_INET6 else "127.0.0.1"
        self._listener = socket.create_server((host, 0), family=family)
        self.port: int = self._listener.getsockname()[1]
        self.address = f"[{host}]:{self.port}" if ":" in host else f"{host}:{self.port}"
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def names(self) -> list[bytes]:
        """Of the commands in `asked`."""
        return [command[0] for command in self.asked]

    def close(self) -> None:
        """Refuse connections, and break those that are open."""
        # Why: `close` alone would leave the thread in `accept`, and with it the port open.
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        for one in self.open:
            _break(one)

    def lose_power(self) -> None:
        """Drop all packets from now on. This needs Linux."""
        # A program for SO_ATTACH_FILTER with the single instruction "return 0".
        code = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
        for one in (self._listener, *self.open):
            one.setsockopt(socket.SOL_SOCKET, 26, struct.pack("HP", 1, ctypes.addressof(code)))

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            self.open.append(client)
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        reader = hiredis.Reader(notEnoughData=None)
        incomplete = 0
        try:
            if self.tls:
                client = self.tls.wrap_socket(client, server_side=True)
            while data := client.recv(65536):
                reader.feed(data)
                incomplete += len(data)
                while (command := reader.gets()) is not None:
                    incomplete = 0
                    if not self._answer(client, command):
                        return
                if incomplete < 65536 or not self.answers:
                    continue
                if self.answers[0] == STOP_READING:
                    self.answers.popleft()
                    _break(client)
                    return
                if self.answers[0] == STAND_STILL:
                    self.resume.wait()
        except OSError:
            return
        finally:
            self.ended.set()

    def _answer(self, client: socket.socket, command: list[Any]) -> bool:
        """False: the connection is over."""
        if command[0] in _HANDSHAKE:
            self.greetings.append(command)
            answer = self.greeting if command[0] == b"HELLO" else b"+OK\r\n"
            if command[1:2] == [b"ONCE"]:
                answer = SILENCE if b"QUIET" in command else self.once
            if self.unlucky:
                self.unlucky -= 1
                answer = HANG_UP
        else:
            self.asked.append(command)
            answer = self.answers.popleft() if self.answers else b"+OK\r\n"
        if answer == HANG_UP:
            _break(client)
            return False
        if answer == STAND_STILL:
            # The command was too short to stop in the middle of it.
            self.resume.wait()
        elif answer != SILENCE:
            client.sendall(answer)
        return True


def shorten_time_out(connection: Any) -> None:
    """Let an open connection wait only briefly from now on, because its node will be silent."""
    connection.socket_timeout = 0.5
    if isinstance(connection, redis.Connection):
        connection.update_current_socket_timeout(0.5)


def _break(client: socket.socket) -> None:
    """Without a goodbye, and without sending what waits."""
    try:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.shutdown(socket.SHUT_RDWR)
    except OSError:
        pass
    client.close()
