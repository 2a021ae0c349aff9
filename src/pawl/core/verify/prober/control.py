"""The control probe measures the prober's own latency, to separate it from cluster latency.

Once per second, it opens a TCP connection to an echo server in the same process. It also
measures event loop lag with a 100 ms timer. The worst value of each is recorded every second as a
`Tick`. If another probe shows 80 ms and the control probe shows 75 ms in the same second, the
prober's host was overloaded and the cluster was not slow.
"""

import asyncio
import time

from pawl.core.model.probe_records import Tick
from pawl.core.verify.prober.sink import Sink

ECHO_SECONDS = 1.0
TIMER_SECONDS = 0.1


class ControlProbe:
    """Measures loopback latency and event loop lag, and flushes the records once per second."""

    def __init__(self, sink: Sink) -> None:
        self._sink = sink
        self._max_echo_ms = 0.0
        self._max_lag_ms = 0.0

    async def run(self) -> None:
        server = await asyncio.start_server(self._echo, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        async with server, asyncio.TaskGroup() as group:
            group.create_task(self._measure_echo(port))
            group.create_task(self._timer())
            group.create_task(self._tick())

    async def _echo(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            writer.write(await reader.readexactly(1))
            await writer.drain()
        except OSError, asyncio.IncompleteReadError:
            pass
        finally:
            writer.close()

    async def _measure_echo(self, port: int) -> None:
        while True:
            started = time.monotonic()
            try:
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(b"!")
                await reader.readexactly(1)
                writer.close()
            except OSError, asyncio.IncompleteReadError:
                pass
            self._max_echo_ms = max(self._max_echo_ms, (time.monotonic() - started) * 1000)
            await asyncio.sleep(ECHO_SECONDS)

    async def _timer(self) -> None:
        while True:
            started = time.monotonic()
            await asyncio.sleep(TIMER_SECONDS)
            late = (time.monotonic() - started - TIMER_SECONDS) * 1000
            self._max_lag_ms = max(self._max_lag_ms, late)

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(1.0)
            self._sink.write(
                Tick(
                    at=round(time.time(), 3),
                    control_ms=round(self._max_echo_ms, 2),
                    loop_ms=round(self._max_lag_ms, 2),
                    cpu=round(time.process_time(), 2),
                )
            )
            self._max_echo_ms = self._max_lag_ms = 0.0
            await asyncio.to_thread(self._sink.flush)
