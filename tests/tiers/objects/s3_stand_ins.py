"""Stores that speak S3, each with its own differences from AWS, as a small HTTP server on loopback.

In: a `Dialect`, taken from the store's public documentation or source. Out: an endpoint for any S3 client. Checksums,
conditions, uploads and listings behave as that store's do; credentials are not checked. To try a node with one:

    python -m tests.tiers.objects.s3_stand_ins r2 21650
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import itertools
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import Enum
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from aiohttp import web
from crc32c import crc32c

_MIN_PART = 5 * 1024 * 1024


class Does(Enum):
    """Behaviour of a store for a header that not all stores know."""

    OBEY = "obeys it"
    IGNORE = "answers as if it were not there"
    REFUSE = "answers 501 NotImplemented"


@dataclass(frozen=True)
class Dialect:
    name: str
    checksums: Does = Does.OBEY
    """x-amz-checksum-crc32c of what is put."""
    whole_checksums: Does = Does.OBEY
    """x-amz-checksum-type: FULL_OBJECT, for a CRC-32C. The others have composite checksums, made from those of the
    parts."""
    conditional_puts: Does = Does.OBEY
    conditional_completions: Does = Does.OBEY
    deletes_many: Does = Does.OBEY
    deletes_need_md5: bool = False
    bare_etags: bool = False
    """A write with a quoted ETag in If-Match fails, even if the ETag is current."""
    lists_uploads_by_prefix: bool = True
    """Otherwise by the whole key only, and all since the server's start where no prefix is given."""


AWS = Dialect("AWS")
R2 = Dialect("R2", whole_checksums=Does.REFUSE)
"""developers.cloudflare.com/r2/api/s3/api: FULL_OBJECT for CRC-64/NVME only."""
MINIO_2024 = Dialect("MinIO", whole_checksums=Does.IGNORE, deletes_need_md5=True, lists_uploads_by_prefix=False)
"""Before RELEASE.2025-02: cmd/erasure-multipart.go, cmd/bucket-handlers.go."""
CEPH_SQUID = Dialect(
    "Ceph", checksums=Does.IGNORE, whole_checksums=Does.IGNORE, conditional_completions=Does.IGNORE,
    bare_etags=True,
)  # fmt: skip
"""Conditions on CompleteMultipartUpload came with ceph/ceph#64830."""
WITHOUT_MANY_DELETES = Dialect("a store without DeleteObjects", deletes_many=Does.REFUSE)
B2 = Dialect("B2", conditional_puts=Does.REFUSE, conditional_completions=Does.REFUSE)
"""'A header you provided implies functionality that is not implemented'."""
GCS = Dialect("GCS", conditional_puts=Does.IGNORE, conditional_completions=Does.IGNORE, whole_checksums=Does.IGNORE)
"""cloud.google.com/storage/docs/request-preconditions: If-Match and If-None-Match are for requests that read."""

DIALECTS = {"aws": AWS, "r2": R2, "minio": MINIO_2024, "ceph": CEPH_SQUID, "b2": B2, "gcs": GCS}


@dataclass
class _Object:
    data: bytes
    etag: str
    metadata: dict[str, str]
    crc32c: str | None
    modified: datetime
    storage_class: str = "STANDARD"
    archive_status: str = ""


@dataclass
class _Upload:
    key: str
    metadata: dict[str, str]
    algorithm: str | None
    whole: bool
    parts: dict[int, tuple[bytes, str, str | None]] = field(default_factory=dict)
    """Bytes, etag, checksum."""


class _Refused(Exception):
    def __init__(self, status: int, code: str, message: str = "") -> None:
        super().__init__(code)
        self.status = status
        self.code = code
        self.message = message


class StandIn:
    """One bucket, whatever its name. What a test may change: `dialect`, and the faults below."""

    def __init__(self, dialect: Dialect) -> None:
        self.dialect = dialect
        self.endpoint = ""
        self.objects: dict[str, _Object] = {}
        self.uploads: dict[str, _Upload] = {}
        self.asked: list[str] = []
        """Operations, in their order."""
        self.errors_in_200: list[str] = []
        """Codes with which the next completions fail, after the answer has begun with 200."""
        self.damaged_reads = 0
        """Number of the next reads that return a wrong byte."""
        self.empty_pages = 0
        """Number of empty pages before each page with objects."""
        self.page = ""
        """Answers each request, as the web console of a store does."""
        self.restarted = False
        """True if the store restarted after uploads began."""
        self._numbers = itertools.count(1)

    async def handle(self, request: web.Request) -> web.StreamResponse:
        key = request.path.lstrip("/").partition("/")[2]
        if self.page:
            return web.Response(text=self.page, content_type="text/html")
        try:
            return await self._operation(request, key)
        except _Refused as refused:
            return _xml(
                f"<Error><Code>{refused.code}</Code><Message>{refused.message}</Message></Error>", refused.status
            )

    async def _operation(self, request: web.Request, key: str) -> web.StreamResponse:
        query = request.query
        match request.method:
            case "PUT" if "partNumber" in query:
                name, answer = "UploadPart", self._put_part
            case "PUT" if key:
                name, answer = "PutObject", self._put
            case "PUT":
                name, answer = "CreateBucket", self._nothing
            case "POST" if "uploads" in query:
                name, answer = "CreateMultipartUpload", self._begin
            case "POST" if "uploadId" in query:
                name, answer = "CompleteMultipartUpload", self._complete
            case "POST":
                name, answer = "DeleteObjects", self._delete_many
            case "DELETE" if "uploadId" in query:
                name, answer = "AbortMultipartUpload", self._abort
            case "DELETE":
                name, answer = "DeleteObject", self._delete
            case "GET" if "uploads" in query:
                name, answer = "ListMultipartUploads", self._list_uploads
            case "GET" if "versioning" in query:
                name, answer = "GetBucketVersioning", self._unversioned
            case "GET" if "versions" in query:
                raise _Refused(501, "NotImplemented", "ListObjectVersions")
            case "GET" if not key:
                name, answer = "ListObjectsV2", self._list
            case _:
                name, answer = "GetObject", self._get
        self.asked.append(name)
        return await answer(request, key)

    async def _nothing(self, request: web.Request, key: str) -> web.Response:
        return web.Response()

    async def _unversioned(self, request: web.Request, key: str) -> web.Response:
        return _xml("<VersioningConfiguration/>")

    # -- objects --------------------------------------------------------------------------------------------

    async def _put(self, request: web.Request, key: str) -> web.Response:
        data = await request.read()
        self._check_conditions(request, key, self.dialect.conditional_puts)
        made = self._store(key, data, _md5(data), _metadata(request), self._checksum(request, data))
        return web.Response(headers={"ETag": made.etag})

    def _store(self, key: str, data: bytes, etag: str, metadata: dict[str, str], crc: str | None) -> _Object:
        made = self.objects[key] = _Object(data, etag, metadata, crc, datetime.now(UTC))
        return made

    def _checksum(self, request: web.Request, data: bytes) -> str | None:
        given = request.headers.get("x-amz-checksum-crc32c")
        if given is None or self.dialect.checksums is Does.IGNORE:
            return None
        _obeyed(self.dialect.checksums, "x-amz-checksum-crc32c")
        if given != _encoded(data):
            raise _Refused(400, "BadDigest")
        return given

    def _check_conditions(self, request: web.Request, key: str, does: Does) -> None:
        absent, match = request.headers.get("If-None-Match"), request.headers.get("If-Match")
        if (absent is None and match is None) or not _obeyed(does, "If-None-Match"):
            return
        there = self.objects.get(key)
        if absent is not None and there is not None:
            raise _Refused(412, "PreconditionFailed")
        if match is not None and there is None:
            raise _Refused(404, "NoSuchKey")
        if match is not None and there is not None and match != self._accepted(there.etag):
            raise _Refused(412, "PreconditionFailed")

    def _accepted(self, etag: str) -> str:
        return etag.strip('"') if self.dialect.bare_etags else etag

    def _found(self, key: str) -> _Object:
        if key not in self.objects:
            raise _Refused(404, "NoSuchKey")
        return self.objects[key]

    async def _get(self, request: web.Request, key: str) -> web.Response:
        found = self._found(key)
        if request.headers.get("If-Match", found.etag) != found.etag:
            raise _Refused(412, "PreconditionFailed")
        headers = {"ETag": found.etag, "Last-Modified": found.modified.strftime("%a, %d %b %Y %H:%M:%S GMT")}
        headers |= {f"x-amz-meta-{name}": value for name, value in found.metadata.items()}
        if found.archive_status:
            headers["x-amz-archive-status"] = found.archive_status
        data, status = found.data, 200
        if "Range" in request.headers:
            first, _, last = request.headers["Range"].removeprefix("bytes=").partition("-")
            if int(first) >= len(data):
                raise _Refused(416, "InvalidRange")
            data, status = data[int(first) : int(last) + 1 if last else None], 206
            headers["Content-Range"] = f"bytes {first}-{int(first) + len(data) - 1}/{len(found.data)}"
        elif found.crc32c is not None:
            headers["x-amz-checksum-crc32c"] = found.crc32c
        if request.method == "GET" and self.damaged_reads:
            self.damaged_reads -= 1
            data = bytes([data[0] ^ 1]) + data[1:]
        return web.Response(body=data, status=status, headers=headers | {"Content-Length": str(len(data))})

    async def _delete(self, request: web.Request, key: str) -> web.Response:
        self.objects.pop(key, None)
        return web.Response(status=204)

    async def _delete_many(self, request: web.Request, key: str) -> web.Response:
        _obeyed(self.dialect.deletes_many, "?delete")
        body = await request.read()
        md5 = request.headers.get("Content-MD5")
        if md5 is None and self.dialect.deletes_need_md5:
            raise _Refused(400, "MissingContentMD5", "Missing required header for this request: Content-Md5.")
        if md5 is not None and md5 != base64.b64encode(hashlib.md5(body).digest()).decode():
            raise _Refused(400, "BadDigest")
        for each in ElementTree.fromstring(body).findall(".//{*}Key"):
            self.objects.pop(each.text or "", None)
        return _xml("<DeleteResult/>")

    async def _list(self, request: web.Request, key: str) -> web.Response:
        query = request.query
        token = query.get("continuation-token", "")
        number, _, after = token.partition(" ") if token else ("0", "", query.get("start-after", ""))
        keys = sorted(each for each in self.objects if each.startswith(query.get("prefix", "")) and each > after)
        page = keys[: int(query.get("max-keys", 1000))]
        more = len(page) < len(keys)
        if keys and int(number) < self.empty_pages:
            page, more, token = [], True, f"{int(number) + 1} {after}"
        elif more:
            token = f"0 {page[-1]}"
        listed = "".join(
            f"<Contents><Key>{each}</Key><Size>{len(self.objects[each].data)}</Size>"
            f"<StorageClass>{self.objects[each].storage_class}</StorageClass>"
            f"<LastModified>{self.objects[each].modified.isoformat()}</LastModified></Contents>"
            for each in page
        )
        following = f"<NextContinuationToken>{token}</NextContinuationToken>" if more else ""
        return _xml(
            f"<ListBucketResult><IsTruncated>{str(more).lower()}</IsTruncated>{listed}{following}</ListBucketResult>"
        )

    # -- uploads --------------------------------------------------------------------------------------------

    async def _begin(self, request: web.Request, key: str) -> web.Response:
        algorithm = request.headers.get("x-amz-checksum-algorithm")
        whole = request.headers.get("x-amz-checksum-type") == "FULL_OBJECT" and _obeyed(
            self.dialect.whole_checksums, "x-amz-checksum-type"
        )
        id_ = f"upload-{next(self._numbers)}"
        self.uploads[id_] = _Upload(key, _metadata(request), algorithm, whole)
        return _xml(
            f"<InitiateMultipartUploadResult><UploadId>{id_}</UploadId></InitiateMultipartUploadResult>",
        )

    def _upload(self, request: web.Request) -> _Upload:
        if request.query["uploadId"] not in self.uploads:
            raise _Refused(404, "NoSuchUpload")
        return self.uploads[request.query["uploadId"]]

    async def _put_part(self, request: web.Request, key: str) -> web.Response:
        data = await request.read()
        part = (data, _md5(data), self._checksum(request, data))
        self._upload(request).parts[int(request.query["partNumber"])] = part
        return web.Response(headers={"ETag": part[1]})

    async def _complete(self, request: web.Request, key: str) -> web.Response:
        if self.errors_in_200:
            raise _Refused(200, self.errors_in_200.pop(0))
        self._check_conditions(request, key, self.dialect.conditional_completions)
        upload = self._upload(request)
        named = ElementTree.fromstring(await request.read()).findall("{*}Part")
        parts = [upload.parts[int(each.findtext("{*}PartNumber", ""))] for each in named]
        for each, (_, etag, crc) in zip(named, parts, strict=True):
            if each.findtext("{*}ETag") != etag or (crc and each.findtext("{*}ChecksumCRC32C") != crc):
                raise _Refused(400, "InvalidPart")
        if any(len(data) < _MIN_PART for data, _, _ in parts[:-1]):
            raise _Refused(400, "EntityTooSmall")
        data = b"".join(data for data, _, _ in parts)
        crc = self._combined(upload, data, [crc for _, _, crc in parts])
        if crc is not None and request.headers.get("x-amz-checksum-crc32c", crc).partition("-")[0] != crc.split("-")[0]:
            raise _Refused(400, "XAmzContentChecksumMismatch")
        etag = _md5(b"".join(bytes.fromhex(etag.strip('"')) for _, etag, _ in parts))
        self._store(key, data, f'{etag[:-1]}-{len(parts)}"', upload.metadata, crc)
        del self.uploads[request.query["uploadId"]]
        checksum = f"<ChecksumCRC32C>{crc}</ChecksumCRC32C>" if crc else ""
        return _xml(
            f"<CompleteMultipartUploadResult><ETag>{escape(self.objects[key].etag)}</ETag>{checksum}"
            "</CompleteMultipartUploadResult>"
        )

    def _combined(self, upload: _Upload, data: bytes, parts: list[str | None]) -> str | None:
        if upload.algorithm != "CRC32C" or None in parts:
            return None
        if upload.whole:
            return _encoded(data)
        return f"{_encoded(b''.join(base64.b64decode(each or '') for each in parts))}-{len(parts)}"

    async def _abort(self, request: web.Request, key: str) -> web.Response:
        self._upload(request)
        del self.uploads[request.query["uploadId"]]
        return web.Response(status=204)

    def _is_listed(self, upload: _Upload, prefix: str) -> bool:
        if self.dialect.lists_uploads_by_prefix or prefix == upload.key:
            return True
        return not prefix and not self.restarted

    async def _list_uploads(self, request: web.Request, key: str) -> web.Response:
        prefix = request.query.get("prefix", "")
        listed = "".join(
            f"<Upload><Key>{upload.key}</Key><UploadId>{id_}</UploadId>"
            "<Initiated>2024-01-01T00:00:00.000Z</Initiated></Upload>"
            for id_, upload in self.uploads.items()
            if upload.key.startswith(prefix) and self._is_listed(upload, prefix)
        )
        answer = _xml(
            f"<ListMultipartUploadsResult><IsTruncated>false</IsTruncated>{listed}</ListMultipartUploadsResult>"
        )
        answer.headers["Server"] = self.dialect.name
        return answer


def _obeyed(does: Does, header: str) -> bool:
    if does is Does.REFUSE:
        raise _Refused(501, "NotImplemented", f"Header '{header}' implies functionality that is not implemented")
    return does is Does.OBEY


def _metadata(request: web.Request) -> dict[str, str]:
    start = "x-amz-meta-"
    return {name.lower()[len(start) :]: value for name, value in request.headers.items() if name.lower()[:11] == start}


def _md5(data: bytes) -> str:
    return f'"{hashlib.md5(data).hexdigest()}"'


def _encoded(data: bytes) -> str:
    return base64.b64encode(crc32c(data).to_bytes(4, "big")).decode()


def _xml(text: str, status: int = 200) -> web.Response:
    return web.Response(text=f'<?xml version="1.0" encoding="UTF-8"?>\n{text}', status=status, content_type="text/xml")


@asynccontextmanager
async def stand_in(dialect: Dialect, port: int = 0) -> AsyncIterator[StandIn]:
    """Runs as long as the context lasts."""
    made = StandIn(dialect)
    application = web.Application(client_max_size=64 * 1024 * 1024)
    application.router.add_route("*", "/{path:.*}", made.handle)
    runner = web.AppRunner(application, access_log=None, handler_cancellation=True)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", port)
    await site.start()
    made.endpoint = f"http://127.0.0.1:{runner.addresses[0][1]}"
    try:
        yield made
    finally:
        await runner.cleanup()


async def _serve(name: str, port: int) -> None:
    async with stand_in(DIALECTS[name], port) as running:
        print(f"{running.dialect.name} is at {running.endpoint}", flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_serve(sys.argv[1], int(sys.argv[2])))
