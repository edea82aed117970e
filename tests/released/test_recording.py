"""The program that writes the directory of a release."""

from unittest.mock import Mock

import pytest

from tests.released import write_directory


def test_its_client_connects_only_when_the_server_listens(tmp_path, monkeypatch):
    """An early client would start a second server, and the recorder would pack a running store."""
    socket = Mock(side_effect=[FileNotFoundError, ConnectionRefusedError, Mock()])
    attempts_before = []

    def connect(url):
        attempts_before.append(socket.call_count)
        raise ConnectionError

    monkeypatch.setattr(write_directory, "connected_socket", socket)
    monkeypatch.setattr(write_directory, "quoit", Mock(connect=connect))
    monkeypatch.setattr(write_directory, "os", Mock())
    with pytest.raises(ConnectionError):
        write_directory.write(tmp_path)
    assert attempts_before == [3]
