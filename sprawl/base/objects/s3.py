"""The backend for S3 and compatible stores: makes one attempt at one request.

Implements `Backend`, and raises the errors of `s3_errors`. Endpoint, region and credentials come from the environment
and files that every AWS tool uses, or from one profile alone (`s3_client.py`). Each put has its checksum as a header,
so that the store refuses bytes that were damaged on the way; each get asks for the checksum. Compatible stores lack
some features: if one refuses a feature that is not essential, the request is made again without it. Import this module
only to use S3, because aiobotocore takes a quarter of a second.
"""

from __future__ import annotations

import base64
import contextlib
import io
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

from botocore.exceptions import ClientError

from sprawl.base.objects.contract import ALWAYS, Condition, ListedObject, ObjectInfo, Page, Upload, UploadedPart
from sprawl.base.objects.errors import (
    AccessDenied,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
    WrongCredentials,
)
from sprawl.base.objects.s3_client import S3Client
from sprawl.base.objects.s3_errors import PUT, Asked, translated
from sprawl.base.runtime import Buffer, Runtime

_MARK: Final = "sprawl-mark"
_CHECKSUM: Final = "sprawl-crc32c"
"""Metadata with the checksum, for stores that keep none of their own."""
_ALGORITHM: Final = "CRC32C"
_MINIO: Final = "MinIO"
"""Lists the uploads of one whole key, or, without a prefix, all since its own start. Other prefixes find nothing."""
_BEHIND_THE_END: Final = frozenset({"InvalidRange", "416"})
_CONTINUED: Final = "?"
"""Begins the token that follows a page without objects. No key begins with it."""


class S3:
    parts_at_once: Final = 4

    def __init__(self, bucket: str, prefix: str, runtime: Runtime, *, profile: str = "") -> None:
        """`prefix` is empty or ends with a slash. Blocks for a while: call it in a thread.

        Raises `WrongCredentials` if `profile`, or the one that the environment names, is unknown.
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
        with self._translated("", "anything"):
            self._client = S3Client(profile, runtime)

    @property
    def url(self) -> str:
        endpoint = f" ({self._endpoint})" if self._endpoint else ""
        profile = f"?profile={self._profile}" if self._profile else ""
        return f"s3://{self._bucket}/{self._prefix}".rstrip("/") + profile + endpoint

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        await self._must_exist_to_match(key, condition)
        async with self._asking(key, PUT) as s3:
            answer = await s3.put_object(
                Bucket=self._bucket,
                Key=self._prefix + key,
                Body=_Body(data),
                ContentLength=len(data),
                ChecksumCRC32C=_encoded(crc32c),
                Metadata={_MARK: mark, _CHECKSUM: _encoded(crc32c)},
                **_headers(condition),
            )
        return ObjectInfo(key, len(data), _etag(answer), self._runtime.clock.wall_ms(), crc32c, mark)

    async def _must_exist_to_match(self, key: str, condition: Condition) -> None:
        """MinIO of early 2025 ignores `If-Match` for a missing object, and would bring a deleted one back."""
        if condition.if_match is not None and self._may_be_minio:
            try:
                await self.head(key)
            except NotFound:
                raise PreconditionFailed(f"{key} in {self.url} is gone", "Retry with its present version") from None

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
                        f"{key} in {self.url} has changed", "Retry with its present version"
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
        wanted: dict[str, Any] = {"Bucket": self._bucket, "Prefix": self._prefix + prefix, "MaxKeys": limit}
        if after is not None and after.startswith(_CONTINUED):
            wanted["ContinuationToken"] = after.removeprefix(_CONTINUED)
        elif after is not None:
            wanted["StartAfter"] = self._prefix + after
        async with self._asking(prefix, "s3:ListBucket") as s3:
            answer = await s3.list_objects_v2(**wanted)
        found = tuple(
            ListedObject(one["Key"].removeprefix(self._prefix), int(one["Size"]), _milliseconds(one["LastModified"]))
            for one in answer.get("Contents", ())
        )
        if not answer.get("IsTruncated"):
            return Page(found, None)
        return Page(found, found[-1].key if found else _CONTINUED + answer["NextContinuationToken"])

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
        await self._must_exist_to_match(upload.key, condition)
        async with self._asking(upload.key, PUT) as s3:
            answer = await s3.complete_multipart_upload(
                Bucket=self._bucket,
                Key=self._prefix + upload.key,
                UploadId=upload.id,
                MultipartUpload={
                    "Parts": [
                        {"PartNumber": part.number, "ETag": part.etag, "ChecksumCRC32C": _encoded(part.crc32c)}
                        for part in parts
                    ]
                },
                **_headers(condition),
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
        """Returns the uploads, and the name of the server that answered."""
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

    async def place(self) -> tuple[str, str]:
        async with self._asking("", "s3:ListBucket") as s3:
            return s3.meta.endpoint_url, s3.meta.region_name or ""

    async def close(self) -> None:
        await self._client.close()

    @contextlib.asynccontextmanager
    async def _asking(self, key: str, action: str) -> AsyncIterator[Any]:
        """Yields the client. If the store refuses its credentials and there are new ones, the request may be
        repeated."""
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
                f"{self.url} refused the credentials, which have changed in the meantime", outcome_unknown=False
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
        return StoreUnavailable(what, "The node retries")


class _Body(io.BytesIO):
    def getbuffer(self) -> memoryview:
        """Only its length is used. `BytesIO.getbuffer` would copy everything, because it returns writable memory."""
        return memoryview(self.getvalue())


def _headers(condition: Condition) -> dict[str, str]:
    if condition.if_absent:
        return {"IfNoneMatch": "*"}
    return {} if condition.if_match is None else {"IfMatch": condition.if_match}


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
