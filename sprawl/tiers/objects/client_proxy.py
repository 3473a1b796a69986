"""A broker's `Backend` for a bucket, which passes each call to the client process (`client_process.py`).

The libraries spend milliseconds of CPU per request, which would delay producers on the broker's event loop. If the
process dies, in-flight calls have an unknown outcome, and the next call starts a new one. Simulated brokers use an
in-memory bucket instead.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from typing import Any, Final, cast

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Buffer
from sprawl.base.runtime.real.child_process import ChildProcess
from sprawl.tiers.objects.client_rpc import READY, pack, unpack
from sprawl.tiers.objects.contract import (
    ALWAYS,
    Backend,
    Condition,
    Content,
    HasPlace,
    ObjectInfo,
    OldVersion,
    Page,
    Upload,
    UploadedPart,
    VersionPage,
)
from sprawl.tiers.objects.errors import StoreError, StoreUnavailable
from sprawl.tiers.objects.urls import BucketAt

log = logging.getLogger(__name__)

_MODULE: Final = "sprawl.tiers.objects.client_process"


class ClientProxy:
    def __init__(self, location: BucketAt) -> None:
        self.parts_at_once = location.parts_at_once
        self._location = location
        self._url = ""
        self._companion: ChildProcess | None = None
        self._starting = asyncio.Lock()
        self._numbers = count(READY + 1)
        self._waiting: dict[int, asyncio.Future[Any]] = {}

    async def open(self) -> None:
        """Starts the client process. Raises `WrongCredentials` if the profile is unknown."""
        try:
            await self._running()
        except StoreUnavailable as problem:
            log.warning("%s; the next request starts it again", problem.what)

    @property
    def url(self) -> str:
        return self._url

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        return await self._ask(Backend.put, key, data, crc32c, condition, mark)

    async def get(self, key: str, start: int, size: int | None, etag: str | None) -> tuple[Content, ObjectInfo]:
        return await self._ask(Backend.get, key, start, size, etag)

    async def head(self, key: str) -> ObjectInfo:
        return await self._ask(Backend.head, key)

    async def list(self, prefix: str, after: str | None, limit: int) -> Page:
        return await self._ask(Backend.list, prefix, after, limit)

    async def delete(self, key: str) -> None:
        await self._ask(Backend.delete, key)

    async def delete_many(self, keys: Sequence[str]) -> None:
        await self._ask(Backend.delete_many, keys)

    async def begin_upload(self, key: str, mark: str, condition: Condition = ALWAYS) -> Upload:
        return await self._ask(Backend.begin_upload, key, mark, condition)

    async def put_part(self, upload: Upload, number: int, offset: int, data: Buffer, crc32c: int) -> UploadedPart:
        return await self._ask(Backend.put_part, upload, number, offset, data, crc32c)

    async def complete_upload(
        self, upload: Upload, parts: Sequence[UploadedPart], crc32c: int, condition: Condition, mark: str
    ) -> ObjectInfo:
        return await self._ask(Backend.complete_upload, upload, parts, crc32c, condition, mark)

    async def abort_upload(self, upload: Upload) -> None:
        await self._ask(Backend.abort_upload, upload)

    async def uploads(self, prefix: str) -> Sequence[Upload]:
        return await self._ask(Backend.uploads, prefix)

    async def describe(self) -> StoreDescription:
        return await self._ask(Backend.describe)

    async def old_versions(self, prefix: str, after: str | None) -> VersionPage:
        return await self._ask(Backend.old_versions, prefix, after)

    async def get_version(self, version: OldVersion, start: int, size: int) -> Content:
        return await self._ask(Backend.get_version, version, start, size)

    async def delete_version(self, version: OldVersion) -> None:
        await self._ask(Backend.delete_version, version)

    async def place(self) -> tuple[str, str] | None:
        return await self._ask(HasPlace.place) if self._location.scheme == "s3" else None

    async def close(self) -> None:
        async with self._starting:
            if self._companion is not None:
                await self._companion.stop()
                self._companion = None

    async def _ask[R](self, call: Callable[..., Awaitable[R]], *arguments: Any) -> R:
        companion = await self._running()
        number = next(self._numbers)
        packed, body = pack(arguments)
        with self._answer(number) as answer:
            companion.exchange.send([number, call.__name__, packed], body)
            try:
                return cast("R", await answer)
            except asyncio.CancelledError:
                companion.exchange.send([number, None, None])
                raise

    async def _running(self) -> ChildProcess:
        async with self._starting:
            if self._companion is not None and not self._companion.exchange.open:
                await self._companion.stop()
                self._companion = None
            if self._companion is None:
                self._companion = await self._start()
            return self._companion

    async def _start(self) -> ChildProcess:
        with self._answer(READY) as ready:
            try:
                companion = await ChildProcess.start(_MODULE, [self._location.url], self._heard, self._lost)
            except OSError as problem:
                raise StoreUnavailable(
                    f"the object store client process cannot start ({problem})", outcome_unknown=False
                ) from problem
            try:
                await ready
            except BaseException:
                await companion.stop()
                raise
        return companion

    @contextmanager
    def _answer(self, number: int) -> Iterator[asyncio.Future[Any]]:
        waiting = self._waiting[number] = asyncio.get_running_loop().create_future()
        try:
            yield waiting
        finally:
            del self._waiting[number]

    def _heard(self, head: Any, body: bytearray) -> None:
        number, self._url, outcome = head
        waiting = self._waiting.get(number)
        if waiting is None or waiting.done():
            return  # the caller was cancelled
        found = unpack(outcome, body)
        if isinstance(found, StoreError):
            waiting.set_exception(found)
        else:
            waiting.set_result(found)

    def _lost(self) -> None:
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(
                    StoreUnavailable("the object store client process has exited", "The next request starts it again")
                )
