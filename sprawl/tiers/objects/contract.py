"""The data types of an object store, and the `Backend` interface for buckets and directories.

Objects are immutable bytes under a key, and a put is atomic. A `Backend` makes one attempt at one request.
`ObjectStore` (`store.py`) wraps any backend with retries, deadlines, limits and multipart uploads. Every checksum is
the CRC-32C of an object's whole content.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final, Protocol, runtime_checkable

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Buffer
from sprawl.tiers.objects.errors import InvalidKey

MIB: Final = 1024 * 1024
Content = bytes | bytearray
"""Bytes of an object, whole or in part."""
LONGEST_KEY: Final = 512
LONGEST_PART: Final = 255
_KEY: Final = re.compile(r"(?!\.)[A-Za-z0-9._=,+@-]+(/(?!\.)[A-Za-z0-9._=,+@-]+)*", re.ASCII)
_PREFIX: Final = re.compile(r"((?!\.)[A-Za-z0-9._=,+@-]+/)*((?!\.)[A-Za-z0-9._=,+@-]+)?", re.ASCII)
_NAMES: Final = (
    f"Names have at most {LONGEST_KEY} characters: A-Z a-z 0-9 . _ = , + @ - in parts divided by single slashes, each "
    f"of at most {LONGEST_PART} characters, none beginning with a dot"
)


@dataclass(frozen=True, slots=True)
class ObjectInfo:
    """An object's properties, which the store knows without reading it."""

    key: str
    size: int
    etag: str
    """Differs when the bytes differ. Used for `if_match`."""
    modified_ms: int
    crc32c: int | None = None
    """None if the store has no checksum of the whole content, as for objects that another program put."""
    mark: str = ""
    """The `mark` of the put."""
    expiry: str = ""
    """The store's expiration notice if a lifecycle rule will delete the object. Only S3 reports it."""
    is_archived: bool = False
    """True in the archive tiers of S3 Intelligent-Tiering, which only `head` reports."""


@dataclass(frozen=True, slots=True)
class ListedObject:
    key: str
    size: int
    modified_ms: int
    storage_class: str = ""
    """The store's own name for the class; empty if the store reports none."""
    is_archived: bool = False
    """True for a class such as Glacier, whose objects must be restored before they can be read."""
    may_be_archived: bool = False
    """True if the listing cannot show whether the object is archived, but `head` can."""


@dataclass(frozen=True, slots=True)
class Page:
    """Some objects under a prefix, in the store's `listing_order`. More may follow a page without objects."""

    objects: tuple[ListedObject, ...]
    after: str | None
    """An opaque continuation token, which must not be compared with keys; None after the last page."""


@dataclass(frozen=True, slots=True)
class OldVersion:
    """Content that the store retains although its object was deleted or overwritten."""

    key: str
    id: str
    size: int
    is_soft_deleted: bool = False
    """A soft-deleted version can be neither read nor removed, but an administrator of the store can restore it."""


@dataclass(frozen=True, slots=True)
class VersionPage:
    versions: tuple[OldVersion, ...]
    after: str | None
    """As in `Page`."""
    soft_delete_ms: int = 0
    """The longest retention period of these versions, if the store stops listing them when soft delete is off."""
    omits_soft_deleted: bool = False
    """True if the store rejected the listing of soft-deleted versions, because soft delete is off."""


@dataclass(frozen=True, slots=True)
class Upload:
    """A multipart upload in progress."""

    key: str
    id: str
    started_ms: int = 0


@dataclass(frozen=True, slots=True)
class UploadedPart:
    number: int
    """From 1."""
    size: int
    etag: str
    crc32c: int


@dataclass(frozen=True, slots=True)
class Condition:
    """The precondition of a put. If no field is set, the put is unconditional."""

    if_absent: bool = False
    if_match: str | None = None

    def __post_init__(self) -> None:
        if self.if_absent and self.if_match is not None:
            raise ValueError("a write cannot require both that the object is absent and that its ETag matches")

    @property
    def is_set(self) -> bool:
        return self.if_absent or self.if_match is not None


UNREADABLE_ETAG: Final = ""
"""As `if_match`, replaces an object for which `head` raises `Corrupt`, such as a truncated file in a directory."""
ALWAYS: Final = Condition()


@runtime_checkable
class HasPlace(Protocol):
    """A backend that other programs reach at an address."""

    async def place(self) -> tuple[str, str] | None:
        """Returns the endpoint and the region of S3; None for other stores."""
        ...


class Backend(Protocol):
    """A store's raw operations.

    Each makes one attempt, and raises the errors of `sprawl.tiers.objects.errors`. Keys have already been validated.
    """

    @property
    def url(self) -> str:
        """The store's address, for log lines and errors; without secrets."""
        ...

    @property
    def parts_at_once(self) -> int:
        """The largest number of parts of one upload that may be sent at the same time."""
        ...

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo: ...

    async def get(self, key: str, start: int, size: int | None, etag: str | None) -> tuple[Content, ObjectInfo]:
        """Returns `size` bytes from `start` on, or all; fewer where the object ends, none past its end.

        The info may lack mark and time. For a range it may also lack crc32c, and its size may be the range's end.
        Raises `PreconditionFailed` if the object no longer has this `etag`.
        """
        ...

    async def head(self, key: str) -> ObjectInfo: ...

    async def list(self, prefix: str, after: str | None, limit: int) -> Page:
        """Returns objects whose keys begin with `prefix`, starting after the key or continuation token `after`.

        With `after`, the prefix must be empty or end with a slash, because SeaweedFS omits objects otherwise."""
        ...

    async def delete(self, key: str) -> None:
        """Succeeds even if the object does not exist."""
        ...

    async def delete_many(self, keys: Sequence[str]) -> None:
        """Deletes several objects in one request. Raises `Unsupported` if the store has no bulk delete."""
        ...

    async def begin_upload(self, key: str, mark: str, condition: Condition = ALWAYS) -> Upload:
        """Starts a multipart upload.

        `complete_upload` gets the same condition, because stores differ in which request carries it.
        """
        ...

    async def put_part(self, upload: Upload, number: int, offset: int, data: Buffer, crc32c: int) -> UploadedPart:
        """The caller may send the same part again."""
        ...

    async def complete_upload(
        self, upload: Upload, parts: Sequence[UploadedPart], crc32c: int, condition: Condition, mark: str
    ) -> ObjectInfo: ...

    async def abort_upload(self, upload: Upload) -> None:
        """Succeeds even if the upload does not exist."""
        ...

    async def uploads(self, prefix: str) -> Sequence[Upload]:
        """Returns uploads that were begun, and neither completed nor aborted.

        The list is complete only with a whole key as prefix, because MinIO forgets the others when it starts.
        """
        ...

    async def describe(self) -> StoreDescription:
        """Reads the bucket's settings. A setting is unknown if the store denies or does not support the request."""
        ...

    async def old_versions(self, prefix: str, after: str | None) -> VersionPage:
        """Lists noncurrent and soft-deleted versions, without delete markers. `after` is a continuation token."""
        ...

    async def get_version(self, version: OldVersion, start: int, size: int) -> Content:
        """Returns a range, which must lie within the version."""
        ...

    async def delete_version(self, version: OldVersion) -> None:
        """Succeeds even if the version does not exist."""
        ...

    async def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Policy:
    """Timeouts in seconds, and limits."""

    deadline: float = 60.0
    """For one request with all its retries; an upload makes many requests."""
    attempt: float = 20.0
    timeout_factor: float = 5.0
    """Timeout multiplier for upload completions and large puts, which transfer a whole object."""
    min_pause: float = 0.1
    max_pause: float = 5.0
    requests_at_once: int = 16
    part_bytes: int = 8 * MIB
    parts_in_memory: int = 8
    """For all uploads together."""
    damaged_tries: int = 3
    """Number of consecutive corrupt responses after which the object itself counts as corrupt."""


@dataclass(slots=True)
class StoreObservations:
    """Holds the latest description, which all `ObjectStore`s on one backend share."""

    description: StoreDescription = field(default_factory=StoreDescription)


class PriceClass(Enum):
    """How a store charges for a request. A listing costs as much as a write."""

    FREE = auto()
    READ = auto()
    WRITE = auto()


@dataclass(slots=True)
class RequestCounts:
    """Requests by their price class. Deletions and aborted uploads cost nothing."""

    writes: int = 0
    """Puts, parts of uploads, and lists."""
    reads: int = 0


def check_key(key: str) -> str:
    """Allows plain names only, which cannot leave a directory, end an HTTP header or need quoting."""
    if len(key) > LONGEST_KEY or not _KEY.fullmatch(key) or max(map(len, key.split("/"))) > LONGEST_PART:
        raise InvalidKey(f"{key[:80]!r} is not a valid object name", _NAMES)
    return key


def check_prefix(prefix: str) -> str:
    if len(prefix) > LONGEST_KEY or not _PREFIX.fullmatch(prefix):
        raise InvalidKey(f"{prefix[:80]!r} is not a valid prefix of an object name", _NAMES)
    return prefix
