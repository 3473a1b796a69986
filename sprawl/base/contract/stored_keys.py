"""The search for a key in the files and objects of a topic."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final, Literal
from uuid import UUID

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall

LONGEST_SEARCH_SECONDS: Final = 3600
MAX_SEARCHED_KEYS: Final = 1000
"""Encodings of the key in one search, including the typed one."""
StoragePlace = Literal["disk", "journal", "tier", "trash", "second region", "table"]


class StoredValues(Struct):
    """The non-tombstone records in one location that have the same key bytes."""

    place: StoragePlace
    partition: int
    node: Annotated[int | None, "For a disk, its broker."]
    key: Annotated[str, "In base64."]
    schema_header: Annotated[str | None, "The header that identifies the key's schema, in base64."]
    file: Annotated[str, "One of the files or objects."]
    records: int = 0


class DamagedStrayFile(Struct):
    """A set-aside file with bytes that cannot be searched, and so may contain any key."""

    node: int
    partition: int
    file: str


class KeyInFiles(Struct):
    values: list[StoredValues]
    unsearched: Annotated[list[str], "Locations that could not be searched completely, each with the reason."]
    removed_versions: Annotated[int, "Old versions of segments that the search has permanently deleted."] = 0
    compares_json_keys: Annotated[bool, "The responding broker recognizes other spellings of a JSON key."] = False
    damaged: Annotated[list[DamagedStrayFile], "Set-aside files whose damaged bytes an erasure removes."] = []
    deleted_topics: Annotated[
        list[UUID], "IDs of the deleted topics of this name that can be undeleted. They are not searched."
    ] = []


class SetAsideAction(StrEnum):
    SEARCH = "search"
    ERASE = "erase"


class StoredKeyQuery(Struct):
    topic: str
    key: bytes
    """The key as the user entered it."""
    forms: list[bytes]
    """Other encodings of the same key. The caller may use a schema registry that the brokers do not."""
    seconds: float
    only_table: bool = False
    set_aside: SetAsideAction | None = None
    """If set, the query covers only the `*-stray` directories."""

    @property
    def has_json_key(self) -> bool:
        return self.key.startswith(b"{")


class KeySearchStep(StrEnum):
    JOURNAL = "journal"
    DISK = "disk"
    BUCKETS = "buckets"
    TABLE = "table"
    BUFFERS = "write-ahead log and cache"
    SEGMENT_VERSIONS = "old versions of segments"
    SHARED_VERSIONS = "old versions of journals and tables"
    SET_ASIDE = "set-aside copies"
    """Brokers up to 0.9.0 reject this step, so they are reported as not searched."""


class KeySearchOrder(Struct):
    query: StoredKeyQuery
    topic_id: UUID
    step: KeySearchStep
    partitions: list[int]


SEARCH_KEY: Final = NodeCall[KeySearchOrder, KeyInFiles](
    "search-key", seconds=2 * LONGEST_SEARCH_SECONDS, cancellable=True
)
