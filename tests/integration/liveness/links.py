"""Slow network links, as TCP proxies on loopback."""
from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

CHUNK_BYTES = 32 * 1024
BURST_S = 0.02  # lets the proxy make up for its own scheduling delays


@dataclass
class Direction:
    free_at: float = 0
    byte_count: int = 0


class Link:
    """All connections to one server share its bandwidth, in each direction. It starts without limits."""

    def __init__(self, port: int, server_port: int) -> None:
        self.port, self.server_port = port, server_port
        self.mbit_per_s, self.delay_s = float("inf"), 0.0  # the delay is one way
        self.inbound, self.outbound = Direction(), Direction()

    async def _carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, direction: Direction) -> None:
        in_flight: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(1024)

        async def transmit() -> None:
            with contextlib.suppress(OSError):
                while data := await source.read(CHUNK_BYTES):
                    start = max(direction.free_at, time.monotonic() - BURST_S)
                    direction.free_at = start + len(data) / (self.mbit_per_s * 125_000)
                    direction.byte_count += len(data)
                    await asyncio.sleep(direction.free_at - time.monotonic())
                    await in_flight.put((time.monotonic() + self.delay_s, data))
            await in_flight.put((0, b""))

        transmitter = asyncio.create_task(transmit())
        with contextlib.closing(sink), contextlib.suppress(OSError):
            while (packet := await in_flight.get())[1]:
                await asyncio.sleep(packet[0] - time.monotonic())
                sink.write(packet[1])
                await sink.drain()
        transmitter.cancel()

    async def connect(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with contextlib.closing(sink), contextlib.suppress(OSError, asyncio.CancelledError):
            server_source, server_sink = await asyncio.open_connection("127.0.0.1", self.server_port)
            await asyncio.gather(self._carry(source, server_sink, self.inbound),
                                 self._carry(server_source, sink, self.outbound))


@contextlib.contextmanager
def running(links: list[Link]) -> Iterator[None]:
    stopped = threading.Event()

    async def serve() -> None:
        listeners = [await asyncio.start_server(link.connect, "127.0.0.1", link.port) for link in links]
        await asyncio.to_thread(stopped.wait)
        for listener in listeners:
            listener.close()

    thread = threading.Thread(target=lambda: asyncio.run(serve()))
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
