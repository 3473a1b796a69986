"""The backend for S3 and compatible stores. Each method makes one attempt, and raises the errors of `s3_errors`.

The endpoint, region and credentials come from the standard AWS variables and files, or from one profile
(`s3_client.py`). Puts send a checksum header and gets request it, so that corruption in transit is detected. If a
compatible store rejects an optional feature, the request is repeated without it. Import this module only to use S3,
because importing aiobotocore takes a quarter of a second.
"""

from __future__ import annotations

import base64
import contextlib
import io
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final

from botocore.exceptions import ClientError

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Buffer, Runtime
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
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
    WrongCredentials,
)
from sprawl.tiers.objects.s3_client import S3Client
from sprawl.tiers.objects.s3_errors import PUT, Asked, translated

_MARK: Final = "sprawl-mark"
_CHECKSUM: Final = "sprawl-crc32c"
"""Metadata with the checksum, for stores that keep none of their own."""
_ALGORITHM: Final = "CRC32C"
_MINIO: Final = "MinIO"
"""MinIO lists uploads only for an exact key or, without a prefix, all since it started. Other prefixes
match nothing."""
_SEAWEEDFS: Final = "SeaweedFS"
_SEAWEEDFS_MARGIN: Final = 1000
"""Extra keys that each listing requests and discards. SeaweedFS counts empty directories against `MaxKeys`, and
silently skips the rest of a directory when they use up what remains of it."""
_BEHIND_THE_END: Final = frozenset({"InvalidRange", "416"})
_CONTINUED: Final = "?"
"""Distinguishes a continuation token from a key, which cannot begin with it."""
_ARCHIVE_CLASSES: Final = frozenset({"GLACIER", "DEEP_ARCHIVE"})
_MIN_ARCHIVE_AGE_MS: Final = 89 * 86_400_000
"""Intelligent-Tiering archives an object after at least 90 days without access. One day allows for clock skew."""
_NO_OBJECT_LOCK: Final = "ObjectLockConfigurationNotFoundError"


class S3:
    parts_at_once: Final = 4

    def __init__(self, bucket: str, prefix: str, runtime: Runtime, *, profile: str = "") -> None:
        """Creates the S3 client. This blocks, so call it in a thread.

        `prefix` is empty or ends with a slash. Raises `WrongCredentials` if `profile`, or the profile in the
        environment, is unknown.
        """
        self._bucket = bucket
        self._prefix = prefix
        self._profile = profile
        self._runtime = runtime
        self._endpoint = ""
        """Known after the first request."""
        self._may_be_minio = True
        self._has_whole_checksums = True
        """The store keeps the CRC-32C of a whole object that was uploaded in parts, as far as is known."""
        self._bare_etags: bool | None = None
        """None until a put with `If-Match` has succeeded."""
        self._listing_margin = 0
        self._writes_versions = False
        """True if the last put returned a version ID, which shows versioning without any further permission."""
        with self._translated("", "anything"):
            self._client = S3Client(profile, runtime)

    @property
    def url(self) -> str:
        endpoint = f" ({self._endpoint})" if self._endpoint else ""
        profile = f"?profile={self._profile}" if self._profile else ""
        return f"s3://{self._bucket}/{self._prefix}".rstrip("/") + profile + endpoint

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        answer = await self._write(
            key,
            condition,
            lambda s3, headers: s3.put_object(
                Bucket=self._bucket,
                Key=self._prefix + key,
                Body=_Body(data),
                ContentLength=len(data),
                ChecksumCRC32C=_encoded(crc32c),
                Metadata={_MARK: mark, _CHECKSUM: _encoded(crc32c)},
                **headers,
            ),
        )
        self._writes_versions = answer.get("VersionId", "null") != "null"
        return ObjectInfo(key, len(data), _etag(answer), self._runtime.clock.wall_ms(), crc32c, mark)

    async def _write(
        self, key: str, condition: Condition, request: Callable[[Any, dict[str, str]], Awaitable[dict[str, Any]]]
    ) -> dict[str, Any]:
        """Sends a write with its condition, and detects the ETag form that the store accepts.

        Ceph rejects the quoted ETag that it returned. The bare form is tried only if the object still has that ETag,
        so a store that ignores an unquoted `If-Match` cannot turn a real conflict into an overwrite."""

        async def send(**headers: str) -> dict[str, Any]:
            async with self._asking(key, PUT) as s3:
                return await request(s3, headers)

        etag = condition.if_match
        if etag is None:
            return await (send(IfNoneMatch="*") if condition.if_absent else send())
        # MinIO of early 2025 ignores `If-Match` for a missing object, and would recreate a deleted one.
        if self._may_be_minio and await self._current_etag(key) is None:
            raise PreconditionFailed(f"{key} in {self.url} was deleted", "Retry with its current version")
        if not self._bare_etags:
            try:
                answer = await send(IfMatch=etag)
            except PreconditionFailed:
                if self._bare_etags is False or await self._current_etag(key) != etag:
                    raise
            else:
                self._bare_etags = False
                return answer
        answer = await send(IfMatch=etag.strip('"'))
        self._bare_etags = True
        return answer

    async def _current_etag(self, key: str) -> str | None:
        try:
            return (await self.head(key)).etag
        except NotFound:
            return None

    async def get(self, key: str, start: int, size: int | None, etag: str | None) -> tuple[bytes, ObjectInfo]:
        wanted: dict[str, Any] = {"Bucket": self._bucket, "Key": self._prefix + key, "ChecksumMode": "ENABLED"}
        if start or size is not None:
            wanted["Range"] = f"bytes={start}-" if size is None else f"bytes={start}-{start + size - 1}"
        if etag is not None:
            wanted["IfMatch"] = etag
        async with self._asking(key, "s3:GetObject") as s3:
            try:
                answer = await s3.get_object(**wanted)
            except ClientError as error:
                if error.response.get("Error", {}).get("Code") not in _BEHIND_THE_END:
                    raise
                info = await self.head(key)
                if etag is not None and info.etag != etag:
                    raise PreconditionFailed(
                        f"{key} in {self.url} has changed", "Retry with its current version"
                    ) from error
                return b"", info
            async with answer["Body"] as body:
                data: bytes = await body.read()
        whole = answer.get("ContentRange", "").rpartition("/")[2]
        total = int(whole) if whole else int(answer["ContentLength"])
        return data, self._info(key, total, answer)

    async def head(self, key: str) -> ObjectInfo:
        async with self._asking(key, "s3:GetObject") as s3:
            answer = await s3.head_object(Bucket=self._bucket, Key=self._prefix + key, ChecksumMode="ENABLED")
        self._may_be_minio = _server(answer) == _MINIO
        return self._info(key, int(answer["ContentLength"]), answer)

    async def list(self, prefix: str, after: str | None, limit: int) -> Page:
        wanted: dict[str, Any] = {"Bucket": self._bucket, "Prefix": self._prefix + prefix}
        if after is not None and after.startswith(_CONTINUED):
            wanted["ContinuationToken"] = after.removeprefix(_CONTINUED)
        elif after is not None:
            wanted["StartAfter"] = self._prefix + after
        while True:
            margin = self._listing_margin
            async with self._asking(prefix, "s3:ListBucket") as s3:
                answer = await s3.list_objects_v2(**wanted, MaxKeys=limit + margin)
            if margin or not _server(answer).startswith(_SEAWEEDFS):
                break
            self._listing_margin = _SEAWEEDFS_MARGIN
        objects = tuple(
            ListedObject(
                key=row["Key"].removeprefix(self._prefix),
                size=int(row["Size"]),
                modified_ms=_milliseconds(row["LastModified"]),
                storage_class=row.get("StorageClass", ""),
                is_archived=row.get("StorageClass") in _ARCHIVE_CLASSES,
                may_be_archived=self._may_be_archived(row),
            )
            for row in answer.get("Contents", ())
        )
        if len(objects) > limit:
            return Page(objects[:limit], objects[limit - 1].key)
        return Page(objects, _CONTINUED + answer["NextContinuationToken"] if answer.get("IsTruncated") else None)

    def _may_be_archived(self, row: dict[str, Any]) -> bool:
        if row.get("StorageClass") != "INTELLIGENT_TIERING":
            return False
        return self._runtime.clock.wall_ms() - _milliseconds(row["LastModified"]) >= _MIN_ARCHIVE_AGE_MS

    async def delete(self, key: str) -> None:
        with contextlib.suppress(NotFound):
            async with self._asking(key, "s3:DeleteObject") as s3:
                await s3.delete_object(Bucket=self._bucket, Key=self._prefix + key)

    async def delete_many(self, keys: Sequence[str]) -> None:
        if not keys:
            return
        async with self._asking(keys[0], "s3:DeleteObject") as s3:
            answer = await s3.delete_objects(
                Bucket=self._bucket,
                Delete={"Objects": [{"Key": self._prefix + key} for key in keys], "Quiet": True},
            )
        errors = [one for one in answer.get("Errors", ()) if one.get("Code") not in ("NoSuchKey", "NoSuchVersion")]
        if errors:
            raise self._not_deleted(errors)

    async def begin_upload(self, key: str, mark: str, condition: Condition = ALWAYS) -> Upload:
        """Asks for a checksum of the whole content; some stores keep only one of the parts' checksums."""
        if self._has_whole_checksums:
            with contextlib.suppress(Unsupported):
                return await self._begin_upload(key, mark, ChecksumType="FULL_OBJECT")
        upload = await self._begin_upload(key, mark)
        self._has_whole_checksums = False
        return upload

    async def _begin_upload(self, key: str, mark: str, **checksum: str) -> Upload:
        async with self._asking(key, PUT) as s3:
            answer = await s3.create_multipart_upload(
                Bucket=self._bucket,
                Key=self._prefix + key,
                Metadata={_MARK: mark},
                ChecksumAlgorithm=_ALGORITHM,
                **checksum,
            )
        return Upload(key, answer["UploadId"], self._runtime.clock.wall_ms())

    async def put_part(self, upload: Upload, number: int, offset: int, data: Buffer, crc32c: int) -> UploadedPart:
        async with self._asking(upload.key, PUT) as s3:
            answer = await s3.upload_part(
                Bucket=self._bucket,
                Key=self._prefix + upload.key,
                UploadId=upload.id,
                PartNumber=number,
                Body=_Body(data),
                ContentLength=len(data),
                ChecksumCRC32C=_encoded(crc32c),
            )
        return UploadedPart(number, len(data), answer["ETag"], crc32c)

    async def complete_upload(
        self, upload: Upload, parts: Sequence[UploadedPart], crc32c: int, condition: Condition, mark: str
    ) -> ObjectInfo:
        """Sends the checksum of each part, not `crc32c`, because some stores expect a checksum of the checksums
        there."""
        answer = await self._write(
            upload.key,
            condition,
            lambda s3, headers: s3.complete_multipart_upload(
                Bucket=self._bucket,
                Key=self._prefix + upload.key,
                UploadId=upload.id,
                MultipartUpload={
                    "Parts": [
                        {"PartNumber": part.number, "ETag": part.etag, "ChecksumCRC32C": _encoded(part.crc32c)}
                        for part in parts
                    ]
                },
                **headers,
            ),
        )
        size = sum(part.size for part in parts)
        whole = answer.get("ChecksumCRC32C")
        return ObjectInfo(upload.key, size, _etag(answer), self._runtime.clock.wall_ms(), _decoded(whole), mark)

    async def abort_upload(self, upload: Upload) -> None:
        with contextlib.suppress(NotFound):
            async with self._asking(upload.key, "s3:AbortMultipartUpload") as s3:
                await s3.abort_multipart_upload(Bucket=self._bucket, Key=self._prefix + upload.key, UploadId=upload.id)

    async def uploads(self, prefix: str) -> Sequence[Upload]:
        found, server = await self._uploads(self._prefix + prefix, prefix)
        if not found and server == _MINIO:
            found, _ = await self._uploads("", prefix)
        return [each for each in found if each.key.startswith(prefix)]

    async def _uploads(self, listed: str, prefix: str) -> tuple[Sequence[Upload], str]:
        """Returns the uploads, and the name of the server that responded."""
        found: list[Upload] = []
        marker: dict[str, Any] = {}
        while True:
            async with self._asking(prefix, "s3:ListBucketMultipartUploads") as s3:
                answer = await s3.list_multipart_uploads(Bucket=self._bucket, Prefix=listed, **marker)
            found += [
                Upload(one["Key"].removeprefix(self._prefix), one["UploadId"], _milliseconds(one["Initiated"]))
                for one in answer.get("Uploads", ())
                if one["Key"].startswith(self._prefix)
            ]
            if not answer.get("IsTruncated"):
                return found, _server(answer)
            marker = {"KeyMarker": answer["NextKeyMarker"], "UploadIdMarker": answer["NextUploadIdMarker"]}

    async def describe(self) -> StoreDescription:
        versioning: bool | None = self._writes_versions or None
        object_lock: bool | None = None
        reasons = []
        try:
            async with self._asking("", "s3:GetBucketVersioning") as s3:
                status = (await s3.get_bucket_versioning(Bucket=self._bucket)).get("Status")
            versioning = self._writes_versions or status in ("Enabled", "Suspended")
        except (AccessDenied, Unsupported, NotFound) as error:
            if versioning is None:
                reasons.append(error.what)
        try:
            object_lock = versioning is not False and await self._has_object_lock()  # it requires versioning
        except (AccessDenied, Unsupported, NotFound) as error:
            reasons.append(error.what)
        return StoreDescription(
            versioning=versioning,
            soft_delete=False,
            object_lock=object_lock,
            unknown_reason="; ".join(reasons),
            bare_etags=self._bare_etags,
        )

    async def _has_object_lock(self) -> bool:
        async with self._asking("", "s3:GetBucketObjectLockConfiguration") as s3:
            try:
                answer = await s3.get_object_lock_configuration(Bucket=self._bucket)
            except ClientError as error:
                if error.response.get("Error", {}).get("Code") != _NO_OBJECT_LOCK:
                    raise
                return False
        return bool(answer.get("ObjectLockConfiguration", {}).get("ObjectLockEnabled") == "Enabled")

    async def old_versions(self, prefix: str, after: str | None) -> VersionPage:
        key_marker, _, version_marker = (after or "").rpartition(" ")
        markers = {"KeyMarker": key_marker, "VersionIdMarker": version_marker}
        async with self._asking(prefix, "s3:ListBucketVersions") as s3:
            answer = await s3.list_object_versions(
                Bucket=self._bucket,
                Prefix=self._prefix + prefix,
                **{name: marker for name, marker in markers.items() if marker},
            )
        versions = tuple(
            OldVersion(row["Key"].removeprefix(self._prefix), row["VersionId"], int(row["Size"]))
            for row in answer.get("Versions", ())
            if not row["IsLatest"]
        )
        if not answer.get("IsTruncated"):
            return VersionPage(versions, None)
        return VersionPage(versions, f"{answer['NextKeyMarker']} {answer.get('NextVersionIdMarker', '')}")

    async def get_version(self, version: OldVersion, start: int, size: int) -> bytes:
        async with self._asking(version.key, "s3:GetObjectVersion") as s3:
            answer = await s3.get_object(
                Bucket=self._bucket,
                Key=self._prefix + version.key,
                VersionId=version.id,
                Range=f"bytes={start}-{start + size - 1}",
            )
            async with answer["Body"] as body:
                data: bytes = await body.read()
        return data

    async def delete_version(self, version: OldVersion) -> None:
        with contextlib.suppress(NotFound):
            async with self._asking(version.key, "s3:DeleteObjectVersion") as s3:
                await s3.delete_object(Bucket=self._bucket, Key=self._prefix + version.key, VersionId=version.id)

    async def place(self) -> tuple[str, str]:
        async with self._asking("", "s3:ListBucket") as s3:
            return s3.meta.endpoint_url, s3.meta.region_name or ""

    async def close(self) -> None:
        await self._client.close()

    @contextlib.asynccontextmanager
    async def _asking(self, key: str, action: str) -> AsyncIterator[Any]:
        """Yields the client.

        If the store rejects its credentials and there are new ones, the request may be retried.
        """
        client = None
        try:
            with self._translated(key, action):
                client = await self._client.get()
                self._endpoint = client.meta.endpoint_url
                yield client
        except WrongCredentials as refused:
            with self._translated(key, action):
                if not await self._client.renewed(client):
                    raise
            raise StoreUnavailable(
                f"{self.url} rejected the credentials, which were rotated during the request", outcome_unknown=False
            ) from refused

    def _info(self, key: str, size: int, answer: dict[str, Any]) -> ObjectInfo:
        own = answer.get("Metadata", {})
        whole = _decoded(answer.get("ChecksumCRC32C"))
        return ObjectInfo(
            key,
            size,
            _etag(answer),
            _milliseconds(answer["LastModified"]),
            _decoded(own.get(_CHECKSUM)) if whole is None else whole,
            own.get(_MARK, ""),
            answer.get("Expiration", ""),
            is_archived="ArchiveStatus" in answer,
        )

    def _translated(self, key: str, action: str) -> contextlib.AbstractContextManager[None]:
        return translated(
            Asked(lambda: self.url, self._bucket, self._prefix + key, action), self._runtime.clock.wall_ms()
        )

    def _not_deleted(self, errors: Sequence[dict[str, Any]]) -> StoreError:
        first = errors[0]
        what = f"{len(errors)} objects could not be deleted in {self.url}, {first.get('Key')} among them: {first}"
        if first.get("Code") in ("AccessDenied", "403"):
            return AccessDenied(what, "Grant s3:DeleteObject on this bucket and prefix")
        return StoreUnavailable(what, "The broker retries automatically")


class _Body(io.BytesIO):
    def getbuffer(self) -> memoryview:
        """Only its length is used. `BytesIO.getbuffer` would copy everything, because it returns writable memory."""
        return memoryview(self.getvalue())


def _server(answer: dict[str, Any]) -> str:
    return str(answer["ResponseMetadata"]["HTTPHeaders"].get("server", ""))


def _etag(answer: dict[str, Any]) -> str:
    return str(answer["ETag"])


def _encoded(crc32c: int) -> str:
    return base64.b64encode(crc32c.to_bytes(4, "big")).decode()


def _decoded(text: str | None) -> int | None:
    """Returns None also for a checksum of checksums (`...==-3`), which some stores keep of an upload in parts."""
    if text is None or "-" in text:
        return None
    return int.from_bytes(base64.b64decode(text), "big")


def _milliseconds(when: Any) -> int:
    return int(when.timestamp() * 1000)
