"""A network between real nodes that tests can cut.

Nodes connect to one another through ports of this process. The first frame on a connection names the node
that it comes from. During a partition the data wait, as on a TCP connection whose packets get lost.
"""

import asyncio
import threading
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from quoit.base.errors import PeerFault
from quoit.wire.handshake import HELLO_BYTES_MAX, Hello, decode

__all__ = ["Cables"]

_LOOK_S = 0.01


class Cables:
    """Forwards the connections between nodes.

    ports  node -> the port of this process that leads to it
    side   node -> the number of the side of the partition on which it is; 0 for nodes that joined later
    """

    def __init__(self, targets: Mapping[int, int]) -> None:
        """`targets`: node -> the port on which it listens."""
        self.side = dict.fromkeys(targets, 0)
        self.ports: dict[int, int] = {}
        self._servers: list[asyncio.Server] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True, name="cables")
        self._thread.start()
        for node, port in targets.items():
            self.ports[node] = self._run(self._listen(node, port))

    def close(self) -> None:
        """Close all connections and ports."""
        self._run(self._end())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run(self, work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _listen(self, node: int, port: int) -> int:
        server = await asyncio.start_server(self._accept(node, port), "127.0.0.1", 0)
        self._servers.append(server)
        return int(server.sockets[0].getsockname()[1])

    async def _end(self) -> None:
        for server in self._servers:
            server.close()
        tasks = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _accept(self, node: int, port: int) -> Callable[..., Coroutine[Any, Any, None]]:
        async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            far: asyncio.StreamWriter | None = None
            try:
                length = await reader.readexactly(4)
                size = min(int.from_bytes(length, "little"), HELLO_BYTES_MAX)
                first = await reader.readexactly(size)
                hello = decode(first)
                if not isinstance(hello, Hello):
                    return
                pair = hello.sender, node
                await self._passes(*pair)
                back, far = await asyncio.open_connection("127.0.0.1", port)
                far.write(length + first)
                ways = [
                    asyncio.ensure_future(self._copy(reader, far, *pair)),
                    asyncio.ensure_future(self._copy(back, writer, *pair)),
                ]
                try:
                    await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    for way in ways:
                        way.cancel()
            except (OSError, EOFError, PeerFault, asyncio.CancelledError):
                pass  # asyncio prints an error if this task ends as a cancelled one.
            finally:
                writer.transport.abort()
                if far is not None:
                    far.transport.abort()

        return carry

    async def _passes(self, sender: int, receiver: int) -> None:
        while self.side.get(sender, 0) != self.side[receiver]:
            await asyncio.sleep(_LOOK_S)

    async def _copy(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, sender: int, receiver: int
    ) -> None:
        while data := await reader.read(1 << 18):
            await self._passes(sender, receiver)
            writer.write(data)
            await writer.drain()
