"""A TCP proxy on the loopback that adds a round-trip time: `python -m tools.link_trial.delaying_proxy FROM TO MS`.

Each direction is delayed by half of that time, and so is the end of a connection.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from typing import Final

import uvloop

_HOST: Final = "127.0.0.1"
_CHUNKS_UNDER_WAY: Final = 4096


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    """Copies one direction until its end."""
    loop = asyncio.get_running_loop()
    under_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_CHUNKS_UNDER_WAY)

    async def receive() -> None:
        with suppress(OSError):
            while chunk := await reader.read(256 * 1024):
                await under_way.put((loop.time() + delay, chunk))
        await under_way.put((loop.time() + delay, b""))

    receiving = asyncio.create_task(receive())
    with suppress(OSError):
        while True:
            arrival, chunk = await under_way.get()
            if arrival > loop.time():
                await asyncio.sleep(arrival - loop.time())
            if not chunk or writer.is_closing():
                break
            writer.write(chunk)
            await writer.drain()
    receiving.cancel()
    writer.close()


async def serve(port: int, target_port: int, round_trip: float) -> None:
    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            target_reader, target_writer = await asyncio.open_connection(_HOST, target_port)
        except OSError:
            writer.close()
            return
        await asyncio.gather(
            _carry(reader, target_writer, round_trip / 2), _carry(target_reader, writer, round_trip / 2)
        )

    await (await asyncio.start_server(connect, _HOST, port)).serve_forever()


if __name__ == "__main__":
    uvloop.run(serve(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]) / 1000))
