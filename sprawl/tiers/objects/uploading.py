"""Splits a stream into the parts of a multipart upload, and sends several concurrently.

All parts but the last have the same size, and a checksum covers them all. A semaphore limits the parts in memory.
"""

from __future__ import annotations

import asyncio
import io
from asyncio.tasks import sleep
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable
from functools import partial
from typing import Final

from crc32c import crc32c as checksum

from sprawl.base.runtime import Buffer, Runtime
from sprawl.tiers.objects.contract import Backend, Upload, UploadedPart
from sprawl.tiers.objects.errors import Unsupported

MAX_PARTS: Final = 10_000
"""S3's limit."""
_COPIED_AT_ONCE: Final = 256 * 1024
"""Bytes copied before yielding to the event loop, which takes a fraction of a millisecond."""


Send = Callable[[str, Callable[[], Awaitable[UploadedPart]]], Awaitable[UploadedPart]]
"""Takes the description of a request and one attempt at it. Repeats the attempt if necessary."""


async def take(source: AsyncIterable[Buffer], size: int) -> AsyncGenerator[bytes]:
    """Yields the same bytes in pieces of `size`, the last one smaller or absent. Copies them once at most."""
    gathered = io.BytesIO()  # gives its bytes away without a copy
    async for buffer in source:
        await sleep(0)  # a source that never blocks must not starve other tasks
        if not gathered.tell() and len(buffer) == size and isinstance(buffer, bytes):
            yield buffer
            continue
        left = memoryview(buffer).cast("B")
        while left:
            some = left[: min(_COPIED_AT_ONCE, size - gathered.tell())]
            gathered.write(some)
            left = left[len(some) :]
            if gathered.tell() == size:
                yield gathered.getvalue()
                gathered = io.BytesIO()
            if left:
                await sleep(0)
    if gathered.tell():
        yield gathered.getvalue()


async def send_parts(
    backend: Backend,
    upload: Upload,
    first: bytes,
    rest: AsyncGenerator[bytes],
    memory: asyncio.Semaphore,
    send: Send,
    runtime: Runtime,
) -> tuple[list[UploadedPart], int]:
    """Returns all parts in order, and the checksum of the whole."""
    at_once = asyncio.Semaphore(backend.parts_at_once)
    sent: list[asyncio.Task[UploadedPart]] = []
    offset = total = 0

    def done(_: asyncio.Task[UploadedPart]) -> None:
        at_once.release()
        memory.release()

    async def send_one(number: int, offset: int, data: bytes, own: int) -> UploadedPart:
        return await send(
            f"uploading part {number} of {upload.key}", lambda: backend.put_part(upload, number, offset, data, own)
        )

    try:
        async with asyncio.TaskGroup() as group:
            piece: bytes | None = first
            while True:
                await at_once.acquire()
                await memory.acquire()
                try:
                    if sent:
                        piece = await anext(rest, None)
                    if piece is None:
                        break
                    if len(sent) == MAX_PARTS:
                        raise Unsupported(
                            f"{upload.key} has more than {MAX_PARTS} parts of {len(first)} bytes",
                            "Make segments smaller (segment.bytes)",
                        )
                    own, total = await runtime.in_thread(partial(_checksums, piece, total))
                    task = group.create_task(send_one(len(sent) + 1, offset, piece, own))
                    task.add_done_callback(done)
                except BaseException:
                    memory.release()
                    raise
                sent.append(task)
                offset += len(piece)
            memory.release()
    except BaseExceptionGroup as failed:
        raise _first(failed) from None
    return [task.result() for task in sent], total


def _checksums(piece: bytes, before: int) -> tuple[int, int]:
    """Returns the checksum of the piece, and that of all bytes up to its end."""
    return checksum(piece), checksum(piece, before)


def _first(group: BaseExceptionGroup[BaseException]) -> BaseException:
    error: BaseException = group
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
