"""Reads the *news* for redis-py's client-side cache: the messages that say which keys have changed.

They arrive between the replies of a connection, and any thread may read them. caching.py has the proxy in
which the cache wraps each connection.
"""

import select
import socket
from typing import Any

from quoit.client.kinds import is_word
from quoit.client.versions import ConnectionBase, cached_command

__all__ = ["NEWS", "NewsReader"]

NEWS = object()
"""What a parser returns after it has given the cache a message. None could be a reply."""


class NewsReader(ConnectionBase):
    """A synchronous connection that can serve the cache.

    has_cache  whether the connection belongs to redis-py's cache (caching.py)
    reads_news  whether the thread that holds the cache's lock is reading its news
    reads_ok  whether the cache is reading the reply to the CLIENT CACHING before the present read
    _cache_lock  what other threads hold while they read its news, if it does
    """

    has_cache = reads_news = reads_ok = False

    def serve_cache(self, lock: Any) -> None:
        """Note that the connection belongs to the cache, and let exceptions pass its parser. Newer parsers
        only log what is raised while the cache handles a message, and return None, which could be a reply."""
        self.has_cache = True
        self._cache_lock = lock
        parser: Any = self._parser
        usual: Any = getattr(parser, "handle_push_response", None)

        def handle(message: Any, *args: Any, **options: Any) -> Any:
            if is_word(message[0], "invalidate"):
                return parser.invalidation_push_handler_func(message)
            return usual(message, *args, **options)

        parser.handle_push_response = handle

    def await_readers(self) -> None:
        """Wait until no other thread reads this connection's news. Such a thread has changed the socket's
        time-out, and could receive a reply."""
        if self.has_cache:
            with self._cache_lock:
                pass

    def read_news(self, *args: Any, **options: Any) -> Any:
        """Give the cache the next message and return NEWS, or return the next reply."""
        try:
            return super().read_response(*args, **{**options, "push_request": True})
        except BaseException:
            # The message may have been read, and not handled completely.
            self.forget_cached()
            raise

    def read_past_news(self, *args: Any, **options: Any) -> Any:
        """Return the next reply, and give the cache the news before it. redis-py's parsers call themselves
        after each message, so a thousand of them would end in RecursionError."""
        while (reply := self.read_news(*args, **options)) is NEWS:
            pass
        return reply

    def forget_cached(self) -> None:
        """Empty redis-py's cache. Call this before the connection is opened again, because the node will not
        know what the cache contains, and after an error reply."""
        forget = getattr(self._parser, "invalidation_push_handler_func", None)  # since 5.3
        if forget is not None:
            forget([b"invalidate", None])

    def note_command(self) -> None:
        """A command begins. Only connections that repeat commands need to know."""

    def pass_time(self) -> None:
        """Let keys expire before the cache answers a read. A server does that by itself."""

    def is_cached_socket(self) -> bool:
        """Whether this is a plain socket with a cache, which several threads may read at once."""
        handler = getattr(self._parser, "invalidation_push_handler_func", None)
        reader = getattr(self._parser, "_reader", None)
        sock: object = self._sock
        # Eventlet removes poll(), and replaces the class of sockets.
        is_plain = type(sock) is socket.socket and hasattr(select, "poll")
        return handler is not None and reader is not None and is_plain

    def has_input(self) -> bool:
        """Like `can_read`, for such a socket. redis-py 8.1 also peeks at the data. If another thread has just
        read them, it waits for more while it holds the cache's lock, which that thread needs."""
        parser: Any = self._parser
        poll = select.poll()
        poll.register(parser._sock, select.POLLIN)
        return bool(parser._reader.has_data() or poll.poll(0))

    def unsent(self) -> tuple[Any, ...] | None:
        """The command that redis-py's cache has not sent, or None if there is none. It expected to have the
        value, which another thread has not got yet or has removed. It will not keep the reply."""
        handler = getattr(self._parser, "invalidation_push_handler_func", None)
        cached: Any = getattr(handler, "__self__", None)
        key = getattr(cached, "_current_command_cache_key", None)
        if key is None:
            return None
        cached._current_command_cache_key = None
        return cached_command(key)
