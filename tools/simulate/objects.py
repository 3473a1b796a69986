"""A simulated object store: an in-memory bucket that all nodes share, and fault injection for any backend.

The faults are 503 errors, lost responses, writes that take effect after the client's timeout, truncated or corrupt
bodies, high latency, lost deletes and stale listings. `StoreFaults` may change at any moment. Faults are drawn from the
requesting node's random generator, so a seed reproduces them.

    bucket, faults = Bucket(), StoreFaults(unavailable=0.1)
    store = ObjectStore(Faulty(InMemory(bucket, runtime), faults, runtime), runtime)
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from crc32c import crc32c as checksum

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Buffer, Runtime
from sprawl.tiers.objects.contract import (
    ALWAYS,
    Backend,
    Condition,
    ListedObject,
    ObjectInfo,
    OldVersion,
    Page,
    Upload,
    UploadedPart,
    VersionPage,
)
from sprawl.tiers.objects.errors import (
    UNARCHIVE,
    AccessDenied,
    Archived,
    NotFound,
    PreconditionFailed,
    StoreUnavailable,
)

_HANG_SECONDS: Final = 1e6
_TOKEN: Final = "?"
"""The prefix of continuation tokens, so that code which compares one with a key fails here as it would on S3."""


@dataclass
class Bucket:
    """Contents of the bucket, which outlives every node."""

    name: str = "bucket"
    objects: dict[str, tuple[bytes, ObjectInfo]] = field(default_factory=dict)
    uploads: dict[str, tuple[Upload, str, dict[int, bytes]]] = field(default_factory=dict)
    puts: int = 0
    forgets_uploads: bool = False
    """If True, incomplete uploads are listed only by their full key, as by MinIO after a restart."""
    versioning: bool = False
    soft_delete: bool = False
    soft_delete_ms: int = 0
    """If set, the bucket behaves like Google's: it lists soft-deleted objects only while `soft_delete` is on."""
    object_lock: bool = False
    """Old versions cannot be deleted."""
    old_versions: dict[OldVersion, bytes] = field(default_factory=dict)
    archived: set[str] = field(default_factory=set)
    """Keys of the objects that a lifecycle rule has moved to Glacier."""

    def remove(self, key: str) -> None:
        """Removes the current object, which remains as an old version if the bucket's settings require that."""
        removed = self.objects.pop(key, None)
        self.archived.discard(key)
        if removed is not None and (self.versioning or self.soft_delete):
            data, info = removed
            self.old_versions[OldVersion(key, info.etag, info.size, is_soft_deleted=not self.versioning)] = data

    def names(self) -> list[str]:
        return sorted(self.objects)

    def is_sound(self, key: str) -> bool:
        """Returns True if the object exists and is undamaged."""
        found = self.objects.get(key)
        return found is not None and checksum(found[0]) == found[1].crc32c

    def flip(self, key: str, offset: int, mask: int = 0x01) -> None:
        """Corrupts one byte of a stored object without updating its checksum."""
        data, info = self.objects[key]
        changed = bytearray(data)
        changed[offset] ^= mask
        self.objects[key] = (bytes(changed), info)


class InMemory:
    """A backend that stores objects in a `Bucket`, and never fails."""

    parts_at_once: Final = 4

    def __init__(self, bucket: Bucket, runtime: Runtime) -> None:
        self.url = f"memory://{bucket.name}"
        self._bucket = bucket
        self._runtime = runtime

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        return self._put(key, bytes(data), crc32c, condition, mark)

    async def get(self, key: str, start: int, size: int | None, etag: str | None) -> tuple[bytes, ObjectInfo]:
        data, info = self._find(key)
        if etag is not None and etag != info.etag:
            raise PreconditionFailed(f"{key} is another")
        if key in self._bucket.archived:
            raise Archived(f"{key} is in an archive", UNARCHIVE)
        return data[start : None if size is None else start + size], info

    async def head(self, key: str) -> ObjectInfo:
        return self._find(key)[1]

    async def list(self, prefix: str, after: str | None, limit: int) -> Page:
        start = (after or "").removeprefix(_TOKEN)
        keys = [key for key in self._bucket.names() if key.startswith(prefix) and key > start]
        found = tuple(listed(self._find(key)[1], is_archived=key in self._bucket.archived) for key in keys[:limit])
        return Page(found, _TOKEN + found[-1].key if len(keys) > limit else None)

    async def delete(self, key: str) -> None:
        self._bucket.remove(key)

    async def delete_many(self, keys: Sequence[str]) -> None:
        for key in keys:
            self._bucket.remove(key)

    async def begin_upload(self, key: str, mark: str, condition: Condition = ALWAYS) -> Upload:
        upload = Upload(key, self._runtime.token_bytes(8).hex(), self._runtime.clock.wall_ms())
        self._bucket.uploads[upload.id] = (upload, mark, {})
        return upload

    async def put_part(self, upload: Upload, number: int, offset: int, data: Buffer, crc32c: int) -> UploadedPart:
        self._upload(upload)[number] = bytes(data)
        return UploadedPart(number, len(data), str(number), crc32c)

    async def complete_upload(
        self, upload: Upload, parts: Sequence[UploadedPart], crc32c: int, condition: Condition, mark: str
    ) -> ObjectInfo:
        existing = self._upload(upload)
        info = self._put(upload.key, b"".join(existing[part.number] for part in parts), crc32c, condition, mark)
        del self._bucket.uploads[upload.id]
        return info

    async def abort_upload(self, upload: Upload) -> None:
        self._bucket.uploads.pop(upload.id, None)

    async def uploads(self, prefix: str) -> Sequence[Upload]:
        found = [upload for upload, _, _ in self._bucket.uploads.values() if upload.key.startswith(prefix)]
        return [upload for upload in found if not self._bucket.forgets_uploads or upload.key == prefix]

    async def describe(self) -> StoreDescription:
        bucket = self._bucket
        return StoreDescription(
            bucket.versioning,
            bucket.soft_delete,
            bucket.object_lock,
            bare_etags=False,
            versions_outlast_settings=bool(bucket.soft_delete_ms),
        )

    async def old_versions(self, prefix: str, after: str | None) -> VersionPage:
        bucket = self._bucket
        versions = tuple(old for old in bucket.old_versions if old.key.startswith(prefix))
        noncurrent = tuple(old for old in versions if not old.is_soft_deleted)
        if bucket.soft_delete_ms and not bucket.soft_delete:
            return VersionPage(noncurrent, None, omits_soft_deleted=True)
        return VersionPage(versions, None, bucket.soft_delete_ms if versions != noncurrent else 0)

    async def get_version(self, version: OldVersion, start: int, size: int) -> bytes:
        if version not in self._bucket.old_versions or version.is_soft_deleted:
            raise NotFound(version.key)
        return self._bucket.old_versions[version][start : start + size]

    async def delete_version(self, version: OldVersion) -> None:
        if self._bucket.object_lock:
            raise AccessDenied(f"{version.key} is protected by object lock")
        data = self._bucket.old_versions.pop(version, None)
        if data is not None and self._bucket.soft_delete:
            self._bucket.old_versions[replace(version, is_soft_deleted=True)] = data

    async def close(self) -> None:
        return None

    def _find(self, key: str) -> tuple[bytes, ObjectInfo]:
        try:
            return self._bucket.objects[key]
        except KeyError:
            raise NotFound(key) from None

    def _upload(self, upload: Upload) -> dict[int, bytes]:
        try:
            return self._bucket.uploads[upload.id][2]
        except KeyError:
            raise NotFound(f"upload of {upload.key}") from None

    def _put(self, key: str, data: bytes, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        existing = self._bucket.objects.get(key)
        if condition.if_absent and existing is not None:
            raise PreconditionFailed(f"{key} is there already")
        if condition.if_match is not None and (existing is None or existing[1].etag != condition.if_match):
            raise PreconditionFailed(f"{key} is another")
        if checksum(data) != crc32c:
            raise StoreUnavailable(f"{key} was damaged on the way", outcome_unknown=False)
        self._bucket.puts += 1
        info = ObjectInfo(key, len(data), f"e{self._bucket.puts}", self._runtime.clock.wall_ms(), crc32c, mark)
        self._bucket.remove(key)
        self._bucket.objects[key] = (data, info)
        return info


@dataclass
class StoreFaults:
    """The probability of each fault, per request unless stated otherwise. All nodes may share one instance."""

    unavailable: float = 0.0
    """Chance that a request fails with 503 and has no effect."""
    lost_answers: float = 0.0
    """Chance that a request is carried out but gets no response."""
    late: float = 0.0
    """Chance that a write takes effect after its connection has broken."""
    late_seconds: float = 5.0
    truncated: float = 0.0
    """Chance that a get is truncated."""
    flipped: float = 0.0
    """Chance that a get has a flipped bit."""
    lost_deletes: float = 0.0
    """Chance that an object stays although its deletion is confirmed."""
    stale_lists: float = 0.0
    """Chance that a list shows the state of up to `stale_seconds` ago."""
    stale_seconds: float = 5.0
    latency: tuple[float, float] = (0.002, 0.03)
    slow: float = 0.0
    slow_seconds: float = 5.0
    down: bool = False
    """If True, no request gets a response."""
    cut_off: str = ""
    """The name of a node whose requests get no response."""
    calm: frozenset[str] = frozenset()
    """The names of the `Backend` methods that are exempt from faults."""
    happened: dict[str, int] = field(default_factory=dict)
    """How often each fault was injected."""
    recent: dict[str, tuple[float, ListedObject | None]] = field(default_factory=dict)
    """Recent changes by key, with the time and the former object, for stale lists."""

    def heal(self) -> None:
        self.unavailable = self.lost_answers = self.late = self.truncated = self.flipped = 0.0
        self.lost_deletes = self.stale_lists = self.slow = 0.0
        self.down = False
        self.cut_off = ""


class Faulty:
    """Wraps a backend, and injects `StoreFaults` into its requests."""

    def __init__(self, backend: Backend, faults: StoreFaults, runtime: Runtime) -> None:
        self.parts_at_once = backend.parts_at_once
        self.url = backend.url
        self._backend = backend
        self._faults = faults
        self._runtime = runtime
        self._late_writes: set[asyncio.Task[object]] = set()

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        kept = bytes(data)
        return await self._change("put", key, lambda: self._backend.put(key, kept, crc32c, condition, mark))

    async def get(self, key: str, start: int, size: int | None, etag: str | None) -> tuple[bytes, ObjectInfo]:
        data, info = await self._request("get", lambda: self._backend.get(key, start, size, etag))
        if data and self._should_inject("truncated", "get"):
            data = data[: self._runtime.rng.randrange(len(data))]
        if data and self._should_inject("flipped", "get"):
            at = self._runtime.rng.randrange(len(data))
            data = data[:at] + bytes([data[at] ^ 1 << self._runtime.rng.randrange(8)]) + data[at + 1 :]
        return data, info

    async def head(self, key: str) -> ObjectInfo:
        return await self._request("head", lambda: self._backend.head(key))

    async def list(self, prefix: str, after: str | None, limit: int) -> Page:
        page = await self._request("list", lambda: self._backend.list(prefix, after, limit))
        return self._stale_page(page, prefix, after, limit) if self._should_inject("stale_lists", "list") else page

    async def delete(self, key: str) -> None:
        if self._should_inject("lost_deletes", "delete"):
            return await self._request("delete", _nothing)
        return await self._change("delete", key, lambda: self._backend.delete(key))

    async def delete_many(self, keys: Sequence[str]) -> None:
        kept = [key for key in keys if not self._should_inject("lost_deletes", "delete_many")]
        for key in kept:
            await self._record_previous_version(key)
        await self._request("delete_many", lambda: self._backend.delete_many(kept), changes=True)

    async def begin_upload(self, key: str, mark: str, condition: Condition = ALWAYS) -> Upload:
        return await self._request("begin_upload", lambda: self._backend.begin_upload(key, mark, condition))

    async def put_part(self, upload: Upload, number: int, offset: int, data: Buffer, crc32c: int) -> UploadedPart:
        kept = bytes(data)
        return await self._request("put_part", lambda: self._backend.put_part(upload, number, offset, kept, crc32c))

    async def complete_upload(
        self, upload: Upload, parts: Sequence[UploadedPart], crc32c: int, condition: Condition, mark: str
    ) -> ObjectInfo:
        return await self._change(
            "complete_upload",
            upload.key,
            lambda: self._backend.complete_upload(upload, parts, crc32c, condition, mark),
        )

    async def abort_upload(self, upload: Upload) -> None:
        await self._request("abort_upload", lambda: self._backend.abort_upload(upload))

    async def uploads(self, prefix: str) -> Sequence[Upload]:
        return await self._request("uploads", lambda: self._backend.uploads(prefix))

    async def describe(self) -> StoreDescription:
        return await self._request("describe", self._backend.describe)

    async def old_versions(self, prefix: str, after: str | None) -> VersionPage:
        return await self._request("old_versions", lambda: self._backend.old_versions(prefix, after))

    async def get_version(self, version: OldVersion, start: int, size: int) -> bytes:
        return await self._request("get_version", lambda: self._backend.get_version(version, start, size))

    async def delete_version(self, version: OldVersion) -> None:
        if self._should_inject("lost_deletes", "delete_version"):
            return await self._request("delete_version", _nothing)
        return await self._request("delete_version", lambda: self._backend.delete_version(version), changes=True)

    async def close(self) -> None:
        for task in list(self._late_writes):
            task.cancel()
        await self._backend.close()

    async def _change[R](self, name: str, key: str, act: Callable[[], Awaitable[R]]) -> R:
        await self._record_previous_version(key)
        return await self._request(name, act, changes=True)

    async def _request[R](self, name: str, act: Callable[[], Awaitable[R]], *, changes: bool = False) -> R:
        faults, rng = self._faults, self._runtime.rng
        if faults.down or (faults.cut_off and self._runtime.boot_id.startswith(f"{faults.cut_off}-")):
            await asyncio.sleep(_HANG_SECONDS)
        minimum, maximum = faults.latency
        await asyncio.sleep(minimum + rng.random() * (maximum - minimum))
        if self._should_inject("slow", name):
            await asyncio.sleep(rng.random() * faults.slow_seconds)
        if self._should_inject("unavailable", name):
            raise StoreUnavailable("503 SlowDown", outcome_unknown=False)
        if changes and self._should_inject("late", name):
            task: asyncio.Task[object] = asyncio.ensure_future(self._apply_late(act))
            self._late_writes.add(task)
            task.add_done_callback(self._late_writes.discard)
            raise StoreUnavailable("the connection broke")
        result = await act()
        if self._should_inject("lost_answers", name):
            if rng.random() < 0.5:
                raise StoreUnavailable("the connection broke")
            await asyncio.sleep(_HANG_SECONDS)
        return result

    async def _apply_late(self, act: Callable[[], Awaitable[object]]) -> None:
        await asyncio.sleep(self._runtime.rng.random() * self._faults.late_seconds)
        try:
            await act()
        except NotFound, PreconditionFailed, StoreUnavailable:
            return  # the caller has already received an error

    def _should_inject(self, fault: str, name: str) -> bool:
        chance: float = getattr(self._faults, fault)
        if not chance or name in self._faults.calm or self._runtime.rng.random() >= chance:
            return False
        self._faults.happened[fault] = self._faults.happened.get(fault, 0) + 1
        return True

    async def _record_previous_version(self, key: str) -> None:
        if not self._faults.stale_lists:
            return
        now = self._runtime.clock.monotonic()
        earlier = self._faults.recent.get(key)
        if earlier is not None and now - earlier[0] < self._faults.stale_seconds:
            return
        try:
            before: ListedObject | None = listed(await self._backend.head(key))
        except NotFound:
            before = None
        self._faults.recent[key] = (now, before)

    def _stale_page(self, page: Page, prefix: str, after: str | None, limit: int) -> Page:
        now = self._runtime.clock.monotonic()
        found = {one.key: one for one in page.objects}
        start = (after or "").removeprefix(_TOKEN)
        end = None if page.after is None else page.after.removeprefix(_TOKEN)
        for key, (when, before) in sorted(self._faults.recent.items()):
            within = key.startswith(prefix) and key > start and (end is None or key <= end)
            if not within or now - when >= self._faults.stale_seconds:
                continue
            if before is None:
                found.pop(key, None)
            else:
                found[key] = before
        shown = tuple(found[key] for key in sorted(found))
        if len(shown) > limit:
            return Page(shown[:limit], shown[limit - 1].key)
        return Page(shown, page.after)


def listed(info: ObjectInfo, *, is_archived: bool = False) -> ListedObject:
    return ListedObject(info.key, info.size, info.modified_ms, "GLACIER" if is_archived else "STANDARD", is_archived)


async def _nothing() -> None:
    return None
