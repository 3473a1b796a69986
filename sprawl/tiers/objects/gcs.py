"""The `Backend` for Google Cloud Storage, using Google's library. Each method makes one attempt.

An object's generation serves as its ETag, because conditions refer to generations. A large object is one resumable
upload with sequential parts, whose condition is sent first and checked last. Google does not list or charge for
unfinished uploads, and drops them after a week. The library blocks, so each request runs in a thread, which a
cancellation frees immediately (`abortable`).
"""

from __future__ import annotations

import asyncio
import base64
import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final

import google.auth
import requests
import urllib3
from google.api_core.exceptions import GoogleAPICallError, from_http_response
from google.auth.credentials import AnonymousCredentials
from google.auth.exceptions import GoogleAuthError, TransportError
from google.auth.transport.requests import AuthorizedSession, Request
from google.cloud import storage

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Buffer, Runtime
from sprawl.base.runtime.real.blocking_requests import AbortableAdapter, abortable
from sprawl.tiers.objects.contract import (
    ALWAYS,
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
    NoSuchBucket,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
    WrongCredentials,
)
from sprawl.tiers.objects.urls import BucketAt

_MARK: Final = "sprawl-mark"
_BINARY: Final = "application/octet-stream"
_THREADS: Final = 32
_TIMEOUT: Final = (5.0, 60.0)
"""Connect timeout and read timeout, in seconds."""
_ONCE: Final = {"retry": None, "timeout": _TIMEOUT}
_QUANTUM: Final = 256 * 1024
"""Every part of an upload except the last must be a multiple of this size."""
_INCOMPLETE: Final = 308
_CANCELLED: Final = 499
_BEHIND_THE_END: Final = 416
_CONTINUED: Final = "?"
"""Prefix and separator of a continuation token: the key after which the listing starts, and Google's page token."""
_NONCURRENT: Final = "noncurrent"
_SOFT_DELETED: Final = "soft-deleted"
_MAX_SOFT_DELETE_MS: Final = 90 * 86_400_000
_CREDENTIALS: Final = (
    "Set the credentials as for any Google Cloud tool: a service account of the host or pod, "
    "GOOGLE_APPLICATION_CREDENTIALS, or `gcloud auth application-default login`"
)


class GoogleCloudStorage:
    def __init__(self, location: BucketAt, runtime: Runtime) -> None:
        self.url = location.url
        self.parts_at_once = location.parts_at_once
        self._bucket_name = location.bucket
        self._prefix = location.prefix
        self._clock = runtime.clock
        self._threads = ThreadPoolExecutor(_THREADS, thread_name_prefix="gcs")
        self._connecting = asyncio.Lock()
        self._session: Any = None
        self._for_tokens = requests.Session()
        self._bucket: Any = None
        self._last_parts: dict[str, bytes] = {}
        """Final parts by upload ID. Sending a short part would complete the upload, so it is held for the checksum."""

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        def send(blob: Any) -> ObjectInfo:
            blob.metadata = {_MARK: mark}
            blob.crc32c = _encoded(crc32c)
            generation = _generation(condition)
            blob.upload_from_string(bytes(data), _BINARY, if_generation_match=generation, checksum=None, **_ONCE)
            return ObjectInfo(key, len(data), str(blob.generation), self._clock.wall_ms(), crc32c, mark)

        try:
            return await self._ask(key, send)
        except NotFound:
            raise self._no_bucket() from None

    async def get(self, key: str, start: int, size: int | None, etag: str | None) -> tuple[bytes, ObjectInfo]:
        """Reads an object or a range.

        For a range, the reported size is its end, because the library omits the total.
        """
        is_whole = not start and size is None

        def read(blob: Any) -> tuple[bytes, ObjectInfo] | None:
            wanted = {} if is_whole else {"start": start, "end": None if size is None else start + size - 1}
            try:
                data = blob.download_as_bytes(
                    **wanted, raw_download=True, single_shot_download=True, checksum=None, **_ONCE
                )
            except GoogleAPICallError as error:
                if error.code == _BEHIND_THE_END:
                    return None
                raise
            checksum = _decoded(blob.crc32c) if is_whole else None
            return data, ObjectInfo(key, start + len(data), str(blob.generation), 0, checksum)

        answer = await self._ask(key, read)
        data, info = (b"", await self.head(key)) if answer is None else answer
        if etag is not None and info.etag != etag:
            raise PreconditionFailed(f"{key} in {self.url} has changed", "Retry with its current version")
        return data, info

    async def head(self, key: str) -> ObjectInfo:
        def look_up(blob: Any) -> ObjectInfo:
            blob.reload(**_ONCE)
            mark = (blob.metadata or {}).get(_MARK, "")
            return ObjectInfo(key, blob.size or 0, str(blob.generation), _time_ms(blob), _decoded(blob.crc32c), mark)

        return await self._ask(key, look_up)

    async def list(self, prefix: str, after: str | None, limit: int) -> Page:
        """All of Google's storage classes can be read directly, so no object counts as archived."""
        start, token = after or "", None
        if start.startswith(_CONTINUED):
            _, start, token = start.split(_CONTINUED, 2)

        def read_page(_: Any) -> Page:
            blobs = self._bucket.list_blobs(
                prefix=self._prefix + prefix,
                start_offset=self._prefix + start + " " if start else None,  # inclusive; no key contains a space
                page_token=token,
                page_size=limit,
                **_ONCE,
            )
            objects = tuple(
                ListedObject(
                    blob.name.removeprefix(self._prefix), blob.size or 0, _time_ms(blob), blob.storage_class or ""
                )
                for blob in next(blobs.pages)
            )
            next_token = blobs.next_page_token
            return Page(objects, _CONTINUED.join(["", start, next_token]) if next_token else None)

        try:
            return await self._ask(prefix or "*", read_page)
        except NotFound:
            raise self._no_bucket() from None

    async def delete(self, key: str) -> None:
        with suppress(NotFound):
            await self._ask(key, lambda blob: blob.delete(**_ONCE))

    async def delete_many(self, keys: Sequence[str]) -> None:
        raise Unsupported(f"{self.url} does not support batch deletion in Sprawl")

    async def begin_upload(self, key: str, mark: str, condition: Condition = ALWAYS) -> Upload:
        def begin(blob: Any) -> Upload:
            blob.metadata = {_MARK: mark}
            generation = _generation(condition)
            url = blob.create_resumable_upload_session(_BINARY, if_generation_match=generation, checksum=None, **_ONCE)
            return Upload(key, url, self._clock.wall_ms())

        return await self._ask(key, begin)

    async def put_part(self, upload: Upload, number: int, offset: int, data: Buffer, crc32c: int) -> UploadedPart:
        """Google ignores bytes that it has already, so a part may be sent again."""
        if len(data) % _QUANTUM:
            self._last_parts[upload.id] = bytes(data)
        else:
            last = offset + len(data) - 1
            answer = await self._send(upload, bytes(data), {"Content-Range": f"bytes {offset}-{last}/*"})
            if answer.headers.get("Range") != f"bytes=0-{last}":
                raise StoreUnavailable(f"{self.url} has stored only some bytes of part {number} of {upload.key}")
        return UploadedPart(number, len(data), "", crc32c)

    async def complete_upload(
        self, upload: Upload, parts: Sequence[UploadedPart], crc32c: int, condition: Condition, mark: str
    ) -> ObjectInfo:
        size, rest = sum(part.size for part in parts), self._last_parts.get(upload.id, b"")
        if parts[-1].size % _QUANTUM and not rest:
            raise NotFound(f"the last part of {upload.key}")  # this process has replaced the one that had it
        span = f"{size - len(rest)}-{size - 1}" if rest else "*"
        headers = {"Content-Range": f"bytes {span}/{size}", "X-Goog-Hash": f"crc32c={_encoded(crc32c)}"}
        answer = await self._send(upload, rest, headers)
        if answer.status_code == _INCOMPLETE:
            raise StoreUnavailable(f"{self.url} has stored only some bytes of the last part of {upload.key}")
        self._last_parts.pop(upload.id, None)
        stored = answer.json()
        checksum = _decoded(stored.get("crc32c"))
        return ObjectInfo(upload.key, int(stored["size"]), stored["generation"], self._clock.wall_ms(), checksum, mark)

    async def _send(self, upload: Upload, data: bytes, headers: dict[str, str]) -> Any:
        def send(_: Any) -> Any:
            return _accepted(self._session.put(upload.id, data=data, headers=headers, timeout=_TIMEOUT), _INCOMPLETE)

        return await self._ask(upload.key, send)

    async def abort_upload(self, upload: Upload) -> None:
        self._last_parts.pop(upload.id, None)
        with suppress(NotFound):
            await self._ask(
                upload.key, lambda _: _accepted(self._session.delete(upload.id, timeout=_TIMEOUT), _CANCELLED)
            )

    async def uploads(self, prefix: str) -> Sequence[Upload]:
        return ()

    async def describe(self) -> StoreDescription:
        def read_settings(_: Any) -> StoreDescription:
            bucket = self._bucket.client.get_bucket(self._bucket_name, **_ONCE)
            return StoreDescription(
                versioning=bool(bucket.versioning_enabled),
                soft_delete=bool(bucket.soft_delete_policy.retention_duration_seconds),
                object_lock=bool(
                    bucket.retention_period or bucket.default_event_based_hold or bucket.object_retention_mode
                ),
                bare_etags=False,
                versions_outlast_settings=True,
            )

        try:
            return await self._ask("*", read_settings)
        except AccessDenied:
            reason = f"the credentials lack the permission storage.buckets.get on {self.url}"
            return StoreDescription(unknown_reason=reason, bare_etags=False, versions_outlast_settings=True)
        except NotFound:
            raise self._no_bucket() from None

    async def old_versions(self, prefix: str, after: str | None) -> VersionPage:
        """Lists the noncurrent versions and then the soft-deleted ones, because one request cannot return both."""
        kind, _, token = (after or _NONCURRENT).partition(_CONTINUED)
        is_soft_deleted = kind == _SOFT_DELETED

        def list_page(_: Any) -> VersionPage:
            # The library would send `True` capitalized, which Google accepts but its emulator ignores.
            selection = {"soft_deleted" if is_soft_deleted else "versions": "true"}
            blobs = self._bucket.list_blobs(
                prefix=self._prefix + prefix, page_token=token or None, **selection, **_ONCE
            )
            deleted = [
                blob for blob in next(blobs.pages) if (blob.soft_delete_time if is_soft_deleted else blob.time_deleted)
            ]
            versions = tuple(
                OldVersion(blob.name.removeprefix(self._prefix), str(blob.generation), blob.size or 0, is_soft_deleted)
                for blob in deleted
            )
            retention_ms = max(map(_retention_ms, deleted), default=0) if is_soft_deleted else 0

            if blobs.next_page_token:
                return VersionPage(versions, kind + _CONTINUED + blobs.next_page_token, retention_ms)
            return VersionPage(versions, None if is_soft_deleted else _SOFT_DELETED, retention_ms)

        try:
            return await self._ask(prefix, list_page)
        except Unsupported as error:
            if is_soft_deleted and "soft delete policy" in error.what.lower():  # the bucket has none
                return VersionPage((), None, omits_soft_deleted=True)
            raise

    async def get_version(self, version: OldVersion, start: int, size: int) -> bytes:
        def read(blob: Any) -> bytes:
            old = self._bucket.blob(blob.name, generation=int(version.id))
            data: bytes = old.download_as_bytes(
                start=start, end=start + size - 1, raw_download=True, single_shot_download=True, checksum=None, **_ONCE
            )
            return data

        return await self._ask(version.key, read)

    async def delete_version(self, version: OldVersion) -> None:
        with suppress(NotFound):
            await self._ask(
                version.key, lambda blob: self._bucket.delete_blob(blob.name, generation=int(version.id), **_ONCE)
            )

    async def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        self._for_tokens.close()
        if self._session is not None:
            self._session.close()

    async def _ask[R](self, key: str, request: Callable[[Any], R]) -> R:
        """Calls `request` in a thread, with the library's object for the key."""
        try:
            async with self._connecting:
                if self._bucket is None:
                    self._session, self._bucket = await abortable(self._threads, self._connect)
            return await abortable(self._threads, partial(request, self._bucket.blob(self._prefix + key)))
        except GoogleAPICallError as error:
            raise self._refusal(key, int(error.code or 0), str(error.message).partition("upload_id=")[0]) from None
        except (requests.RequestException, urllib3.exceptions.HTTPError, TransportError) as error:
            reason = str(error).partition("upload_id=")[0]  # the id lets anybody write to the upload
            raise StoreUnavailable(f"{self.url} did not respond ({reason})") from None
        except GoogleAuthError as error:
            self._bucket = None  # the next request looks for the credentials again
            if error.retryable:
                raise StoreUnavailable(f"no token for {self.url} yet ({error})", outcome_unknown=False) from error
            raise WrongCredentials(f"there are no valid credentials for {self.url} ({error})", _CREDENTIALS) from error

    def _connect(self) -> tuple[Any, Any]:
        """Returns the session and the bucket. Reads files, and may ask the machine for its service account."""
        credentials: Any = AnonymousCredentials()
        if not os.environ.get("STORAGE_EMULATOR_HOST"):
            credentials, _ = google.auth.default(scopes=storage.Client.SCOPE)
        session = AuthorizedSession(credentials, auth_request=Request(self._for_tokens))
        for scheme in ("http://", "https://"):
            self._for_tokens.mount(scheme, AbortableAdapter())
            session.mount(scheme, AbortableAdapter(pool_maxsize=_THREADS))
        return session, _storage_client(credentials, session).bucket(self._bucket_name)

    def _refusal(self, key: str, status: int, message: str) -> StoreError:
        answered = f"{self.url} returned {status} for {key} ({message})"
        match status:
            case 401:
                return WrongCredentials(answered, _CREDENTIALS)
            case 403:
                return AccessDenied(answered, "Grant the role roles/storage.objectUser on this bucket")
            case 404 if "bucket does not exist" in message:
                return self._no_bucket()
            case 404 | 410:
                return NotFound(f"{key} in {self.url}")
            case 412:
                return PreconditionFailed(f"{key} in {self.url} already exists, or has changed")
            case 429:  # also for the second write of one object within a second
                return StoreUnavailable(answered, outcome_unknown=False)
            case 400 if "CRC32C" not in message:  # otherwise the bytes were corrupted in transit
                return Unsupported(answered, "Check the bucket's settings, such as Requester Pays")
        return StoreUnavailable(answered)

    def _no_bucket(self) -> NoSuchBucket:
        return NoSuchBucket(f"the bucket of {self.url} does not exist", "Create it, or correct the URL")


def _storage_client(credentials: Any, session: Any) -> Any:
    """Returns a client that sends all its requests through `session`, and none in the background.

    This uses internals of google-cloud-storage, so pyproject.toml has an upper bound on it. The private parameter
    `_http` is the only way to supply a session whose requests can be aborted. The bucket metadata cache only serves
    tracing, and its thread retries requests even after `close`.
    """
    client = storage.Client(project=None, credentials=credentials, _http=session)
    client._bucket_metadata_cache = None  # noqa: SLF001
    return client


def _accepted(answer: Any, also: int) -> Any:
    """Returns a successful response, or one with the status `also`. Raises `GoogleAPICallError`."""
    if answer.status_code not in (200, 201, 204, also):
        raise from_http_response(answer)
    return answer


def _generation(condition: Condition) -> int | None:
    """Generation 0 means that the object does not exist."""
    return 0 if condition.if_absent else None if condition.if_match is None else int(condition.if_match)


def _time_ms(blob: Any) -> int:
    return int(blob.time_created.timestamp() * 1000)


def _retention_ms(blob: Any) -> int:
    """Returns the retention period of a soft-deleted object."""
    if blob.hard_delete_time is None:
        return _MAX_SOFT_DELETE_MS
    return int((blob.hard_delete_time - blob.soft_delete_time).total_seconds() * 1000)


def _encoded(crc32c: int) -> str:
    return base64.b64encode(crc32c.to_bytes(4, "big")).decode()


def _decoded(text: str | None) -> int | None:
    return int.from_bytes(base64.b64decode(text), "big") if text else None
