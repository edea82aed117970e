"""A process that is told to listen on all addresses listens only on loopback, so that no test opens a port to
the network. Python imports this file by itself if its folder is in PYTHONPATH."""

import socket

_LOOPBACK = {
    (socket.AF_INET, ""): "127.0.0.1",
    (socket.AF_INET, "0.0.0.0"): "127.0.0.1",
    (socket.AF_INET6, ""): "::1",
    (socket.AF_INET6, "::"): "::1",
}


def _bind_to_loopback(self, address, bind=socket.socket.bind):
    if isinstance(address, tuple):
        address = (_LOOPBACK.get((self.family, address[0]), address[0]), *address[1:])
    bind(self, address)


socket.socket.bind = _bind_to_loopback
