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


class CopyKind(StrEnum):
    """Where Sprawl stores a topic's records, in the order in which they flow. `copies_of` lists those of one topic."""

    DELAY_TOPIC = "delay-topics"
    """Has the records that wait for their delivery to the topic, and those that were just delivered."""
    REPLICAS = "replicas"
    TIER = "tier"
    """Includes the trash, the second region, and the journal of a diskless topic."""
    TABLE = "table"
    """Any topic may have one, because it remains after `sprawl.table.mode=off`."""
    SET_ASIDE = "set-aside"
    DEAD_LETTERS = "dead-letters"
    """May have records of the topic, whose headers name their origin."""


class StoredValues(Struct):
    """The non-tombstone records in one location that have the same key bytes."""

    place: StoragePlace
    partition: int
    node: Annotated[int | None, "For a disk, its broker."]
    key: Annotated[str, "In base64."]
    schema_header: Annotated[str | None, "The header that identifies the key's schema, in base64."]
    file: Annotated[str, "One of the files or objects."]
    records: int = 0
    topic: Annotated[str | None, "For a copy in another topic, that delay topic or dead-letter topic."] = None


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
    covers_other_topics: Annotated[bool, "The responding broker also searches delay topics and dead letters."] = False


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
    only_other_topics: bool = False
    erase: CopyKind | None = None
    """If set, the brokers remove the values from these copies, and report those that they have removed."""
    before: dict[int, int] = {}
    """With `erase`: by partition of the topic itself, the offset before which values are removed."""

    @property
    def is_check(self) -> bool:
        return not (self.only_table or self.only_other_topics or self.set_aside or self.erase)


class KeySearchStep(StrEnum):
    JOURNAL = "journal"
    DISK = "disk"
    BUCKETS = "buckets"
    TABLE = "table"
    BUFFERS = "write-ahead log and cache"
    SEGMENT_VERSIONS = "old versions of segments"
    SHARED_VERSIONS = "old versions of journals and tables"
    SET_ASIDE = "set-aside copies"
    ERASE_DISK = "replicas"
    """Brokers up to 0.10.0 reject this step and the following ones."""
    ERASE_BUCKETS = "cloud tier"
    AWAIT_JOURNAL = "diskless journal"
    ERASE_TABLE = "table files"
    DELAY_INDEX = "index of delayed records"


class KeySearchOrder(Struct):
    query: StoredKeyQuery
    topic_id: UUID
    """The topic to search: that of the query, or one that has copies of its records."""
    step: KeySearchStep
    partitions: list[int]


SEARCH_KEY: Final = NodeCall[KeySearchOrder, KeyInFiles](
    "search-key", seconds=2 * LONGEST_SEARCH_SECONDS, cancellable=True
)
