"""A loopback TCP proxy that imitates a link with high latency."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress


class SlowLink:
    """Delays data by half of `round_trip` seconds in each direction, or drops it if `is_cut`."""

    def __init__(self, round_trip: float) -> None:
        self.round_trip = round_trip
        self.is_cut = False

    @asynccontextmanager
    async def listen(
        self, address: str, port: int, target: tuple[str, int] | None = None
    ) -> AsyncIterator[None]:
        """Forward connections to `target`, which defaults to the same port of 127.0.0.1."""

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            far_reader, far_writer = await asyncio.open_connection(*(target or ("127.0.0.1", port)))
            await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

        tasks: list[asyncio.Task[None]] = []
        server = await asyncio.start_server(
            lambda *stream: tasks.append(asyncio.create_task(serve(*stream))), address, port
        )
        try:
            yield
        finally:
            server.close()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with suppress(OSError):
                while data := await reader.read(1 << 16):
                    if not self.is_cut:
                        asyncio.get_running_loop().call_later(
                            self.round_trip / 2, writer.write, data
                        )
                await asyncio.sleep(self.round_trip)
        finally:
            writer.close()
