"""Storage for tables: a bucket, or a directory of plain files.

The cloud tier's directory store (`sprawl.tiers.objects.directory`) is unsuitable, because its files end with a trailer
that other programs cannot read.
"""

from __future__ import annotations

import posixpath
import re
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from typing import Final
from urllib.parse import urlsplit

from crc32c import crc32c as checksum

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.runtime import Buffer, Runtime
from sprawl.tiers.objects.contract import Content, ListedObject, ObjectInfo, Page
from sprawl.tiers.objects.directory import translated
from sprawl.tiers.objects.errors import NotFound, PreconditionFailed
from sprawl.tiers.objects.opening import open_store
from sprawl.tiers.objects.probe import check_conditions
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.urls import DirectoryAt, azure_lake_host, parse_url

OpenStore = Callable[[str, Runtime], Awaitable[ObjectStore]]
_AWS_HOST: Final = re.compile(r".*\.amazonaws\.com(\.cn)?")
_LOCK: Final = ".lock"
_LOCK_RETRY_SECONDS: Final = 0.01


async def open_table_store(url: str, runtime: Runtime, opened: OpenStore = open_store) -> TableStore:
    """Opens the directory or bucket that stores the tables.

    `opened` opens a bucket; commands pass `open_store_here`, because their event loop may block. Raises `BadUrl` and
    `StoreError`, which is `Unsupported` if two writers could overwrite each other's table versions.
    """
    place = parse_url(url)
    if isinstance(place, DirectoryAt):
        return TableDirectory(place.path, runtime)
    store = await opened(url, runtime)
    try:
        await check_conditions(store, runtime.token_bytes(8).hex())
    except BaseException:
        await store.close()
        raise
    return store


def url_of_tables(config: BrokerConfig, runtime: Runtime) -> str:
    return config.table_url or f"file://{runtime.files.absolute(config.data_dir)}/tables"


def location(url: str) -> str:
    """Returns the store's URL for Iceberg readers, some of which need a scheme even for local files.

    Raises `BadUrl`, `StoreError`.
    """
    place = parse_url(url)
    if isinstance(place, DirectoryAt):
        return f"file://{place.path}"
    if place.scheme == "az":
        return f"abfss://{place.bucket}@{azure_lake_host(place)}/{place.prefix}".rstrip("/")
    return f"{place.scheme}://{place.bucket}/{place.prefix}".rstrip("/")


async def reader_settings(store: TableStore) -> dict[str, str]:
    """Returns what Iceberg's readers need to find the bucket, without secrets. Raises `StoreError`."""
    place = await store.place() if isinstance(store, ObjectStore) else None
    if place is None:
        return {}
    endpoint, region = place
    found = {"s3.region": region, "client.region": region} if region else {}
    if _AWS_HOST.fullmatch(urlsplit(endpoint).hostname or ""):
        return found  # readers find it by the region
    return {**found, "s3.endpoint": endpoint, "s3.path-style-access": "true"}


class TableDirectory:
    """A table store of plain files. Conditional puts take a lock that all processes on the host share."""

    def __init__(self, root: str, runtime: Runtime) -> None:
        self._root = root
        self._runtime = runtime
        self._files = runtime.files

    @property
    def url(self) -> str:
        return f"file://{self._root}"

    async def put(self, key: str, data: Buffer, *, if_absent: bool = False, if_match: str | None = None) -> ObjectInfo:
        path = await self.path(key)

        def write() -> ObjectInfo:
            there = self._files.exists(path)
            if if_absent and there:
                raise PreconditionFailed(f"{key} already exists in {self.url}")
            if if_match is not None and (not there or self._info(key).etag != if_match):
                raise PreconditionFailed(f"{key} in {self.url} was changed since it was read")
            self._files.write_atomic(path, data)
            if if_absent or if_match is not None:
                return self._info(key, data)
            # The checksum of a large file would block the event loop, and nobody replaces it.
            return ObjectInfo(key, len(data), "", self._files.modified_ms(path))

        with translated(self.url, key):
            if if_absent or if_match is not None:
                return await self._locked(write)
            return await self._runtime.in_thread(write)

    async def path(self, key: str) -> str:
        """Returns where other processes may store the object."""
        path = f"{self._root}/{key}"
        with translated(self.url, key):
            await self._runtime.in_thread(lambda: self._files.make_dirs(posixpath.dirname(path)))
        return path

    async def get(self, key: str, start: int = 0, size: int | None = None) -> Content:
        """Returns a file, or `size` bytes from `start`."""
        path = f"{self._root}/{key}"
        with translated(self.url, key):
            try:
                if size is None:
                    return await self._runtime.in_disk_thread(lambda: self._files.read_bytes(path))
                with closing(self._files.open(path)) as file:
                    return await file.read(start, size)
            except FileNotFoundError:
                raise NotFound(f"{key} in {self.url}") from None

    async def head(self, key: str) -> ObjectInfo:
        with translated(self.url, key):
            try:
                return await self._runtime.in_thread(lambda: self._info(key))
            except FileNotFoundError:
                raise NotFound(f"{key} in {self.url}") from None

    async def list(self, prefix: str = "", *, after: str | None = None, limit: int = 1000) -> Page:
        """Returns the files of one directory: `prefix` ends with a slash."""

        def find() -> Page:
            directory = f"{self._root}/{prefix}"
            names = self._files.list(directory) if self._files.exists(directory) else []
            found = [
                f"{prefix}{name}" for name in names if not name.startswith(".") and f"{prefix}{name}" > (after or "")
            ]
            objects = []
            for key in found[:limit]:
                with suppress(FileNotFoundError):  # a concurrent commit has renamed or removed it
                    objects.append(ListedObject(key, 0, self._files.modified_ms(f"{self._root}/{key}")))
            return Page(tuple(objects), found[limit - 1] if len(found) > limit else None)

        with translated(self.url, prefix):
            return await self._runtime.in_thread(find)

    async def delete_many(self, keys: Sequence[str]) -> None:
        def remove() -> None:
            for key in keys:
                if self._files.exists(f"{self._root}/{key}"):
                    self._files.remove(f"{self._root}/{key}")

        with translated(self.url, ""):
            await self._runtime.in_thread(remove)

    async def close(self) -> None:
        return None

    def _info(self, key: str, data: Buffer | None = None) -> ObjectInfo:
        """Returns an object's metadata. It reads the file unless the content is given, so it suits only small files."""
        path = f"{self._root}/{key}"
        data = self._files.read_bytes(path) if data is None else data
        return ObjectInfo(key, len(data), f"{checksum(data):08x}", self._files.modified_ms(path))

    async def _locked[R](self, change: Callable[[], R]) -> R:
        while True:
            try:
                release = await self._runtime.in_thread(lambda: self._files.lock(f"{self._root}/{_LOCK}"))
            except BlockingIOError:
                await sleep(_LOCK_RETRY_SECONDS * (0.5 + self._runtime.rng.random()))
                continue
            try:
                return await self._runtime.in_thread(change)
            finally:
                release()


TableStore = ObjectStore | TableDirectory
