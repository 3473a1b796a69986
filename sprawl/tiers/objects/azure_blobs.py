"""The `Backend` for Azure Blob Storage, using Microsoft's library. Each method makes one attempt.

Each put has an MD5, so that Azure rejects bytes that were corrupted in transit, and the CRC-32C is stored in the blob's
metadata. A large object is a list of blocks, whose commit carries the condition. Azure does not list uncommitted
blocks, and drops them after a week.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any, Final

import aiohttp
from azure.core import MatchConditions
from azure.core.exceptions import AzureError, ClientAuthenticationError, HttpResponseError
from azure.identity.aio import DefaultAzureCredential
from azure.storage.blob import BlobBlock
from azure.storage.blob.aio import BlobServiceClient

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
    UNARCHIVE,
    AccessDenied,
    Archived,
    NoSuchBucket,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
    Unsupported,
    WrongCredentials,
)
from sprawl.tiers.objects.urls import BucketAt, azure_account

_MARK: Final = "sprawl_mark"
_CHECKSUM: Final = "sprawl_crc32c"
_CONTINUED: Final = "?"
"""Prefix and separator of a continuation token, which has the key to start after, and Azure's marker."""
_ONE_REQUEST: Final = 1 << 32
_OPTIONS: Final[dict[str, Any]] = {
    "retry_total": 0,
    "connection_timeout": 5,
    "read_timeout": 300,  # `ObjectStore` has shorter timeouts of its own
    "max_single_put_size": _ONE_REQUEST,
    "max_single_get_size": _ONE_REQUEST,
}
_CREDENTIALS: Final = (
    "Set AZURE_STORAGE_CONNECTION_STRING; or AZURE_STORAGE_ACCOUNT with AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN, a "
    "managed identity or `az login`"
)


class AzureBlobs:
    def __init__(self, location: BucketAt, runtime: Runtime) -> None:
        self.url = location.url
        self.parts_at_once = location.parts_at_once
        self._location = location
        self._prefix = location.prefix
        self._clock = runtime.clock
        self._service: Any = None
        self._container: Any = None
        self._writes_versions: bool | None = None
        """Whether the last put returned a version ID. Only Azure's management API reports the setting itself."""
        self._open = AsyncExitStack()

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        async with self._asking(key, condition) as blob:
            answer = await blob.upload_blob(
                bytes(data),
                overwrite=True,
                validate_content=True,
                metadata=_metadata(mark, crc32c),
                **_headers(condition),
            )
        self._writes_versions = bool(answer.get("version_id"))
        return ObjectInfo(key, len(data), answer["etag"], self._clock.wall_ms(), crc32c, mark)

    async def get(self, key: str, start: int, size: int | None, etag: str | None) -> tuple[bytes, ObjectInfo]:
        """Reads an object or a range. For a range, the reported size is the range's end."""
        is_whole = not start and size is None
        try:
            async with self._asking(key) as blob:
                download = await blob.download_blob(None if is_whole else start, size, decompress=False)
                data: bytes = await download.readall()
            info = _info(key, download.properties)
            info = info if is_whole else ObjectInfo(key, start + download.size, info.etag, info.modified_ms)
        except _BehindTheEnd:
            data, info = b"", await self.head(key)
        if etag is not None and info.etag != etag:
            raise PreconditionFailed(f"{key} in {self.url} has changed", "Retry with its current version")
        return data, info

    async def head(self, key: str) -> ObjectInfo:
        async with self._asking(key) as blob:
            return _info(key, await blob.get_blob_properties())

    async def list(self, prefix: str, after: str | None, limit: int) -> Page:
        """Lists one page.

        Azure can only start at its own marker or at the prefix, so pages before `after` are skipped.
        """
        behind, marker = after or "", None
        if behind.startswith(_CONTINUED):
            _, behind, marker = behind.split(_CONTINUED, 2)
        listed: list[ListedObject] = []
        with self._translated(prefix or "*"):
            blobs = self._connected().list_blobs(self._prefix + prefix or None, ["metadata"], results_per_page=limit)
            pages = blobs.by_page(marker)
            async for page in pages:
                listed = [
                    ListedObject(
                        key=blob.name.removeprefix(self._prefix),
                        size=blob.size,
                        modified_ms=_time_ms(blob),
                        storage_class=getattr(blob.blob_tier, "value", blob.blob_tier) or "",
                        is_archived=blob.blob_tier == "Archive",
                    )
                    async for blob in page
                    if "hdi_isfolder" not in (blob.metadata or {})  # a directory of a hierarchical namespace
                ]
                if listed := [entry for entry in listed if entry.key > behind]:
                    break
        marker = pages.continuation_token
        return Page(tuple(listed), _CONTINUED.join(["", behind, marker]) if marker else None)

    async def delete(self, key: str) -> None:
        with suppress(NotFound):
            async with self._asking(key) as blob:
                await blob.delete_blob(delete_snapshots="include")

    async def delete_many(self, keys: Sequence[str]) -> None:
        raise Unsupported(f"{self.url} does not support batch deletion in Sprawl")

    async def begin_upload(self, key: str, mark: str, condition: Condition = ALWAYS) -> Upload:
        return Upload(key, mark, self._clock.wall_ms())

    async def put_part(self, upload: Upload, number: int, offset: int, data: Buffer, crc32c: int) -> UploadedPart:
        block_id = f"{upload.id}-{number:05d}"  # all ids of a blob must have the same length
        async with self._asking(upload.key) as blob:
            await blob.stage_block(block_id, bytes(data), validate_content=True)
        return UploadedPart(number, len(data), block_id, crc32c)

    async def complete_upload(
        self, upload: Upload, parts: Sequence[UploadedPart], crc32c: int, condition: Condition, mark: str
    ) -> ObjectInfo:
        blocks = [BlobBlock(part.etag) for part in parts]
        async with self._asking(upload.key, condition) as blob:
            answer = await blob.commit_block_list(blocks, metadata=_metadata(mark, crc32c), **_headers(condition))
        size = sum(part.size for part in parts)
        return ObjectInfo(upload.key, size, answer["etag"], self._clock.wall_ms(), crc32c, mark)

    async def abort_upload(self, upload: Upload) -> None:
        """Does nothing, because Azure has no abort request."""

    async def uploads(self, prefix: str) -> Sequence[Upload]:
        return ()

    async def describe(self) -> StoreDescription:
        soft_delete: bool | None = None
        object_lock: bool | None = None
        reasons = []
        if self._writes_versions is None:
            reasons.append(
                "versioning is unknown until the first write, because Azure reports it only in write responses"
            )
        try:
            with self._translated("the container's properties"):
                container = await self._connected().get_container_properties()
            object_lock = bool(
                container.has_immutability_policy
                or container.has_legal_hold
                or container.immutable_storage_with_versioning_enabled
            )
            with self._translated("the account's properties"):
                soft_delete = bool((await self._service.get_service_properties())["delete_retention_policy"].enabled)
        except (AccessDenied, Unsupported, WrongCredentials) as error:  # a container's SAS is invalid for the account
            reasons.append(error.what)
        return StoreDescription(
            versioning=self._writes_versions,
            soft_delete=soft_delete,
            object_lock=object_lock,
            unknown_reason="; ".join(reasons),
            bare_etags=False,
            versions_outlast_settings=True,
        )

    async def old_versions(self, prefix: str, after: str | None) -> VersionPage:
        with self._translated(prefix):
            pages = self._connected().list_blobs(self._prefix + prefix, ["versions", "deleted"]).by_page(after)
            versions = [
                OldVersion(blob.name.removeprefix(self._prefix), blob.version_id or "", blob.size, bool(blob.deleted))
                async for blob in await anext(pages)
                if blob.deleted or (blob.version_id and not blob.is_current_version)
            ]
        return VersionPage(tuple(versions), pages.continuation_token or None)

    async def get_version(self, version: OldVersion, start: int, size: int) -> bytes:
        async with self._asking(version.key) as blob:
            download = await blob.download_blob(start, size, version_id=version.id, decompress=False)
            data: bytes = await download.readall()
        return data

    async def delete_version(self, version: OldVersion) -> None:
        assert version.id, "without an ID, the request would delete the current blob"
        with suppress(NotFound):
            async with self._asking(version.key) as blob:
                await blob.delete_blob(version_id=version.id)

    async def close(self) -> None:
        self._container = None
        await self._open.aclose()

    def _connected(self) -> Any:
        """Returns the client of the container. Raises `WrongCredentials`."""
        if self._container is None:
            try:
                self._service = self._new_client()
            except ValueError as problem:
                raise WrongCredentials(
                    f"the credentials for {self.url} cannot be read ({problem})", _CREDENTIALS
                ) from None
            self._open.push_async_callback(self._service.close)
            self._container = self._service.get_container_client(self._location.bucket)
        return self._container

    def _new_client(self) -> Any:
        """Uses the variables of Azure's command line, unless the URL names another account. Raises `ValueError`."""
        account = self._location.account or azure_account()
        variables = os.environ if account == azure_account() else {}
        if connection := variables.get("AZURE_STORAGE_CONNECTION_STRING"):
            return BlobServiceClient.from_connection_string(connection, **_OPTIONS)
        if not account:
            raise ValueError("no storage account is specified")
        credential: Any = variables.get("AZURE_STORAGE_SAS_TOKEN")
        if key := variables.get("AZURE_STORAGE_KEY"):
            credential = {"account_name": account, "account_key": key}
        elif not credential:
            credential = DefaultAzureCredential()
            self._open.push_async_callback(credential.close)
        endpoint = variables.get("AZURE_STORAGE_SERVICE_ENDPOINT") or f"https://{account}.blob.core.windows.net"
        return BlobServiceClient(endpoint, credential, **_OPTIONS)

    @asynccontextmanager
    async def _asking(self, key: str, condition: Condition = ALWAYS) -> AsyncIterator[Any]:
        """Yields the client of a blob."""
        try:
            with self._translated(key):
                yield self._connected().get_blob_client(self._prefix + key)
        except NotFound:
            if condition.if_match is not None:
                raise PreconditionFailed(f"{key} in {self.url} was deleted") from None
            raise

    @contextmanager
    def _translated(self, key: str) -> Iterator[None]:
        try:
            yield
        except HttpResponseError as error:
            reason = str(error.message).partition("\n")[0]
            if error.status_code is None and isinstance(error, ClientAuthenticationError):
                raise WrongCredentials(f"there are no credentials for {self.url} ({reason})", _CREDENTIALS) from error
            code = getattr(error, "error_code", None) or ""
            raise self._refusal(key, error.status_code or 0, getattr(code, "value", code), reason) from error
        except (AzureError, aiohttp.ClientError) as error:
            reason = str(error).partition("?")[0]  # a URL may end with a signature
            raise StoreUnavailable(f"{self.url} did not respond ({reason})") from None

    def _refusal(self, key: str, status: int, code: str, reason: str) -> Exception:
        answered = f"{self.url} returned {status} {code} for {key} ({reason})"
        match status, code:
            case 401, _:
                return WrongCredentials(answered, _CREDENTIALS)
            case _, "AuthenticationFailed":
                return WrongCredentials(answered, f"{_CREDENTIALS}. Also check this host's clock")
            case 403, _:
                return AccessDenied(answered, "Grant the role Storage Blob Data Contributor, and check the firewall")
            case _, "ContainerNotFound" | "ContainerBeingDeleted":
                return NoSuchBucket(f"the container of {self.url} does not exist", "Create it, or correct the URL")
            case (404, _) | (_, "InvalidBlockList"):  # another upload's commit has dropped the blocks
                return NotFound(f"{key} in {self.url}")
            case _, "ConditionNotMet" | "BlobAlreadyExists":
                return PreconditionFailed(f"{key} in {self.url} already exists, or has changed")
            case _, "BlobArchived" | "BlobBeingRehydrated":
                return Archived(f"{key} in {self.url} is in the archive tier, and cannot be read", UNARCHIVE)
            case 416, _:
                return _BehindTheEnd(answered)
            case 400 | 409 | 412, _ if code not in ("Md5Mismatch", "PendingCopyOperation"):
                return Unsupported(
                    answered,
                    "Use a container that has no leases or immutability policies, and does not use the archive tier",
                )
        return StoreUnavailable(answered)


class _BehindTheEnd(StoreError):
    """The range begins past the last byte."""


def _headers(condition: Condition) -> dict[str, Any]:
    if condition.if_absent:
        return {"match_condition": MatchConditions.IfMissing}
    if condition.if_match is not None:
        return {"match_condition": MatchConditions.IfNotModified, "etag": condition.if_match}
    return {}


def _metadata(mark: str, crc32c: int) -> dict[str, str]:
    return {_MARK: mark, _CHECKSUM: f"{crc32c:08x}"}


def _info(key: str, properties: Any) -> ObjectInfo:
    metadata = properties.metadata or {}
    checksum = int(metadata[_CHECKSUM], 16) if _CHECKSUM in metadata else None
    return ObjectInfo(key, properties.size, properties.etag, _time_ms(properties), checksum, metadata.get(_MARK, ""))


def _time_ms(properties: Any) -> int:
    return int(properties.last_modified.timestamp() * 1000)
