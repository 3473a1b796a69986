"""The `Backend` for a plain directory, which is the embedded default and has the same interface as S3.

The object `a/b/c` is the file `a/b/c` under the root, with its bytes followed by a `Trailer`. A put writes and fsyncs a
temporary file, and renames it into place under a lock that all processes on the directory share. Puts are therefore
atomic, and their conditions hold across processes. Unlike in S3, the objects `a` and `a/b` cannot both exist. Empty
directories are not removed. All blocking work runs in threads.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import heapq
import posixpath
import struct
from asyncio.tasks import sleep
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from crc32c import crc32c as checksum

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Buffer, File, Runtime
from sprawl.base.runtime.interface import is_directory, is_full
from sprawl.tiers.objects.contract import (
    ALWAYS,
    UNREADABLE_ETAG,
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
    AccessDenied,
    Corrupt,
    InvalidKey,
    NoSuchBucket,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
)

_DRAFTS: Final = ".drafts"
_LOCKS: Final = ".locks"
_STRIPES: Final = 64
_PIECE: Final = 1024 * 1024
_LOCK_PAUSE: Final = 0.01


class Directory:
    parts_at_once: Final = 1
    """Each part is appended to the previous one."""

    def __init__(self, root: str, runtime: Runtime) -> None:
        self._root = root.rstrip("/") or "/"
        self._runtime = runtime
        self._files = runtime.files
        self._seen = False
        self._unsynced: set[str] = set()
        """Ids of uploads whose sync failed. They can never be completed."""
        self._locks = [asyncio.Lock() for _ in range(_STRIPES)]

    @property
    def url(self) -> str:
        return f"file://{self._root}"

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        upload = await self.begin_upload(key, mark)
        try:
            part = await self.put_part(upload, 1, 0, data, crc32c)
            return await self.complete_upload(upload, [part], crc32c, condition, mark)
        except BaseException:
            await self._discard(upload)
            raise

    async def get(self, key: str, start: int, size: int | None, etag: str | None) -> tuple[bytes, ObjectInfo]:
        with translated(self.url, key), contextlib.closing(await self._open(key)) as file:
            info = await self._info(key, file)
            if etag is not None and etag != info.etag:
                raise PreconditionFailed(f"{key} in {self.url} has changed", "Retry with its current version")
            left = max(0, info.size - start)
            return await self._read(file, start, left if size is None else min(size, left)), info

    async def head(self, key: str) -> ObjectInfo:
        with translated(self.url, key), contextlib.closing(await self._open(key)) as file:
            return await self._info(key, file)

    async def list(self, prefix: str, after: str | None, limit: int) -> Page:
        def walk() -> Page:
            found: list[ListedObject] = []
            self._check_root()
            for key in self._keys("", prefix, after or ""):
                if len(found) == limit:
                    return Page(tuple(found), found[-1].key)
                try:
                    file = self._files.open(self._path(key))
                except FileNotFoundError:
                    continue  # deleted since
                found.append(ListedObject(key, max(0, file.size - TRAILER_BYTES), self._files.modified_ms(file.path)))
                file.close()
            return Page(tuple(found), None)

        with translated(self.url, prefix):
            return await self._runtime.in_thread(walk)

    async def delete(self, key: str) -> None:
        def remove() -> None:
            try:
                self._files.remove(self._path(key))
            except FileNotFoundError, NotADirectoryError, IsADirectoryError:
                return
            self._files.sync_dir(posixpath.dirname(self._path(key)))

        await self._changing(key, remove)

    async def delete_many(self, keys: Sequence[str]) -> None:
        for key in keys:
            await self.delete(key)

    async def begin_upload(self, key: str, mark: str, condition: Condition = ALWAYS) -> Upload:
        upload = Upload(key, self._runtime.token_bytes(8).hex(), self._runtime.clock.wall_ms())

        def create() -> None:
            self._make_root()
            self._files.make_dirs(posixpath.dirname(self._draft(upload)))
            self._files.open(self._draft(upload), create=True).close()

        with translated(self.url, key):
            await self._runtime.in_thread(create)
        return upload

    async def put_part(self, upload: Upload, number: int, offset: int, data: Buffer, crc32c: int) -> UploadedPart:
        def write() -> None:
            with contextlib.closing(self._files.open(self._draft(upload))) as file:
                file.truncate(offset)
                file.append([data])

        with translated(self.url, upload.key):
            await self._runtime.in_thread(write)
        return UploadedPart(number, len(data), "", crc32c)

    async def complete_upload(
        self, upload: Upload, parts: Sequence[UploadedPart], crc32c: int, condition: Condition, mark: str
    ) -> ObjectInfo:
        key, path = upload.key, self._path(upload.key)
        size = sum(part.size for part in parts)
        if upload.id in self._unsynced:
            raise NotFound(f"the upload of {key} to {self.url}: fsync failed, so its temporary file may be incomplete")
        with translated(self.url, key):
            file = await self._runtime.in_thread(lambda: self._files.open(self._draft(upload)))
            with contextlib.closing(file):
                file.truncate(size)
                file.append([Trailer(size, mark, crc32c).pack()])
                try:
                    await file.sync()
                except OSError:
                    self._unsynced.add(upload.id)  # a later sync would not write what this one lost
                    await self._discard(upload)
                    raise

        def publish() -> ObjectInfo:
            self._make_dirs(posixpath.dirname(path), key)
            if condition.is_set:
                self._check(key, condition)
            self._files.rename(self._draft(upload), path)
            try:
                self._files.sync_dir(posixpath.dirname(path))
            except OSError:
                if condition.if_absent:  # its name may not be durable, so no other writer may rely on it
                    self._files.remove(path)
                raise
            self._files.remove_tree(f"{self._root}/{_DRAFTS}/{upload.id}")
            return ObjectInfo(key, size, mark, self._files.modified_ms(path), crc32c, mark)

        return await self._changing(key, publish)

    async def abort_upload(self, upload: Upload) -> None:
        def remove() -> None:
            with contextlib.suppress(FileNotFoundError):
                self._files.remove_tree(f"{self._root}/{_DRAFTS}/{upload.id}")

        with translated(self.url, upload.key):
            await self._runtime.in_thread(remove)

    async def _discard(self, upload: Upload) -> None:
        """Removes the temporary file after an error, which the caller re-raises. `uploads` lists any leftover."""
        with contextlib.suppress(StoreError):
            await self.abort_upload(upload)

    async def uploads(self, prefix: str) -> Sequence[Upload]:
        def find() -> list[Upload]:
            found: list[Upload] = []
            if not self._files.exists(f"{self._root}/{_DRAFTS}"):
                return found
            for identity in self._files.list(f"{self._root}/{_DRAFTS}"):
                beginning = f"{_DRAFTS}/{identity}/"
                for name in self._keys(beginning, "", ""):
                    key = name.removeprefix(beginning)
                    if key.startswith(prefix):
                        found.append(Upload(key, identity, self._files.modified_ms(self._path(name))))
            return found

        with translated(self.url, prefix):
            return await self._runtime.in_thread(find)

    async def describe(self) -> StoreDescription:
        """Snapshots of the file system are outside of the store, and cannot be detected."""
        return StoreDescription(versioning=False, soft_delete=False, object_lock=False, bare_etags=False)

    async def old_versions(self, prefix: str, after: str | None) -> VersionPage:
        return VersionPage((), None)

    async def get_version(self, version: OldVersion, start: int, size: int) -> bytes:
        raise NotFound(f"version {version.id} of {version.key} in {self.url}")

    async def delete_version(self, version: OldVersion) -> None:
        """A directory has no old versions."""

    async def close(self) -> None:
        return None

    async def _open(self, key: str) -> File:
        def find() -> File:
            self._check_root()
            return self._files.open(self._path(key))

        try:
            return await self._runtime.in_thread(find)
        except FileNotFoundError, NotADirectoryError, IsADirectoryError:
            self._check_root()
            raise NotFound(f"{key} in {self.url}") from None

    async def _read(self, file: File, start: int, size: int) -> bytes:
        """Reads in chunks, so that other tasks can run in between."""
        pieces = []
        for at in range(start, start + size, _PIECE):
            pieces.append(await file.read(at, min(_PIECE, start + size - at)))
            await sleep(0)
        return b"".join(pieces)

    async def _info(self, key: str, file: File) -> ObjectInfo:
        raw = await file.read(max(0, file.size - TRAILER_BYTES), TRAILER_BYTES)
        trailer = Trailer.parse(raw, file.size)
        if trailer is None:
            raise Corrupt(
                f"{key} in {self.url} has no valid trailer",
                "The file is truncated or damaged: repair it from a replica or the second region. Files that were "
                "not written by Sprawl cause this error too",
            )
        return ObjectInfo(
            key, trailer.size, trailer.mark, self._files.modified_ms(file.path), trailer.crc32c, trailer.mark
        )

    async def _changing[R](self, key: str, change: Callable[[], R]) -> R:
        """Runs `change` under the object's lock, which holds in all processes."""
        stripe = checksum(key.encode()) % _STRIPES

        def locked() -> None:
            self._make_root()
            self._files.make_dirs(f"{self._root}/{_LOCKS}")
            try:
                release = self._files.lock(f"{self._root}/{_LOCKS}/{stripe:02d}")
            except BlockingIOError:
                return
            try:
                done.append(change())
            finally:
                release()

        done: list[R] = []
        with translated(self.url, key):
            async with self._locks[stripe]:
                while True:
                    await self._runtime.in_thread(locked)
                    if done:
                        return done[0]
                    await sleep(_LOCK_PAUSE * (0.5 + self._runtime.rng.random()))

    def _check(self, key: str, condition: Condition) -> None:
        """Called in a thread, under the lock."""
        path = self._path(key)
        there = self._files.exists(path)
        if condition.if_absent and there:
            raise PreconditionFailed(
                f"{key} already exists in {self.url}",
                "Another writer created it first: use the existing object, or choose another name",
            )
        if condition.if_match is None:
            return
        etag = None
        if there:
            raw = self._files.read_bytes(path)
            trailer = Trailer.parse(raw[-TRAILER_BYTES:], len(raw))
            etag = trailer.mark if trailer is not None else UNREADABLE_ETAG
        if etag != condition.if_match:
            raise PreconditionFailed(f"{key} in {self.url} was changed or deleted since it was read", "Read it again")

    def _keys(self, directory: str, prefix: str, after: str) -> Iterator[str]:
        """Yields keys below `directory` (empty, or ending in a slash), in the order of their bytes."""
        try:
            names = self._files.list(f"{self._root}/{directory}")
        except FileNotFoundError:
            return
        names = [name for name in names if not name.startswith(".")]
        # A directory sorts by its name and a slash, as its objects do: `a-` before `a/x`, which is before `a0`.
        entries: list[str] = []
        for name in names:
            key = directory + name
            below = key + "/"
            elsewhere = not below.startswith(prefix) and not prefix.startswith(below)
            if elsewhere or (below < after and not after.startswith(below)):
                continue
            entries.append(key)
        heapq.heapify(entries)
        while entries:  # looks only at the files of one page of the list
            entry = heapq.heappop(entries)
            if entry.endswith("/"):
                yield from self._keys(entry, prefix, after)
            elif is_directory(self._files, self._path(entry)):
                heapq.heappush(entries, entry + "/")
            elif entry.startswith(prefix) and entry > after:
                yield entry

    def _make_dirs(self, path: str, key: str) -> None:
        """Makes the directories, and their names durable."""
        if self._files.exists(path):
            return
        parent = posixpath.dirname(path)
        self._make_dirs(parent, key)
        try:
            self._files.make_dirs(path)
        except FileExistsError, NotADirectoryError:
            raise InvalidKey(
                f"{key} cannot be written to {self.url}: a prefix of its name already exists as an object",
                "Choose another name",
            ) from None
        self._files.sync_dir(parent)

    def _check_root(self) -> bool:
        """Returns False if the store's directory does not exist yet, in which case the store is empty.

        Raises `FileNotFoundError` if it has disappeared or its parent is missing, as on an unmounted disk."""
        if self._files.exists(self._root):
            self._seen = True
            return True
        parent = posixpath.dirname(self._root)
        if self._seen or not self._files.exists(parent):
            raise FileNotFoundError(errno.ENOENT, "missing", self._root if self._seen else parent)
        return False

    def _make_root(self) -> None:
        """Only writes call this, so that a broker leaves nothing behind in a location that it rejects."""
        if not self._check_root():
            self._files.make_dirs(self._root)
            self._files.sync_dir(posixpath.dirname(self._root))
            self._seen = True

    def _path(self, key: str) -> str:
        return f"{self._root}/{key}"

    def _draft(self, upload: Upload) -> str:
        return f"{self._root}/{_DRAFTS}/{upload.id}/{upload.key}"


_LAYOUT: Final = struct.Struct(">8sQ16sI")
_OWN: Final = struct.Struct(">I")
_MAGIC: Final = b"SPRAWLOB"
TRAILER_BYTES: Final = _LAYOUT.size + _OWN.size


@dataclass(frozen=True, slots=True)
class Trailer:
    """Ends an object's file: 8 magic bytes, the object's size, the mark of its put, the object's CRC-32C, and that of
    the trailer.

    The object and its metadata therefore appear atomically.
    """

    size: int
    mark: str
    crc32c: int

    def pack(self) -> bytes:
        body = _LAYOUT.pack(_MAGIC, self.size, bytes.fromhex(self.mark), self.crc32c)
        return body + _OWN.pack(checksum(body))

    @classmethod
    def parse(cls, raw: bytes | bytearray, file_size: int) -> Trailer | None:
        """Returns None if these bytes do not end an object's file."""
        if len(raw) != TRAILER_BYTES or _OWN.unpack_from(raw, _LAYOUT.size)[0] != checksum(raw[: _LAYOUT.size]):
            return None
        magic, size, mark, crc32c = _LAYOUT.unpack_from(raw)
        if magic != _MAGIC or size + TRAILER_BYTES != file_size:
            return None
        return cls(size, mark.hex(), crc32c)


@contextlib.contextmanager
def translated(url: str, key: str) -> Iterator[None]:
    """Converts an `OSError` into a `StoreError` that suggests a fix."""
    try:
        yield
    except FileNotFoundError as error:
        missing = error.filename or str(error)
        if url.removeprefix("file://").startswith(str(missing)):
            raise NoSuchBucket(
                f"the directory {missing} for {url} does not exist",
                "Create or mount it, or change its URL. Sprawl creates only the last directory of the path",
            ) from error
        raise NotFound(f"{key} in {url}") from error
    except NotADirectoryError as error:
        place = str(error.filename or key).rstrip("/")
        if url.removeprefix("file://").startswith(place):
            raise NoSuchBucket(f"{place} is a file, but {url} needs a directory", "Change its URL") from error
        raise InvalidKey(
            f"{key} cannot be stored in {url}, because its prefix {place} is an existing object", "Choose another name"
        ) from error
    except PermissionError as error:
        raise AccessDenied(
            f"the broker has no permission to access {error.filename or key} in {url}",
            "Grant read and write permission to the user that runs the broker (chown, chmod)",
        ) from error
    except IsADirectoryError as error:
        raise InvalidKey(f"{key} in {url} is a directory that contains other objects", "Choose another") from error
    except OSError as error:
        if is_full(error):
            raise StoreUnavailable(
                f"the disk of {url} is full", "Free up space; the broker retries automatically", outcome_unknown=False
            ) from error
        raise StoreUnavailable(f"{url} failed at {key}: {error}", "Check its disk") from error
