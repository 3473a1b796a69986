"""Records as the HTTP API produces, reads and finds them."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Annotated, Final, Literal

from msgspec import UNSET, Struct

from sprawl.base.contract.fields import INT32, INT64, LongText, Omittable, RecordText, Spec
from sprawl.base.contract.formats import ResolvedFormat
from sprawl.base.contract.stored_keys import StoragePlace

MAX_RECORDS: Final = 1000
MAX_MATCHES: Final = 500
MAX_SEARCHED_PARTITIONS: Final = 100


class Base64Bytes(Struct):
    base64: RecordText


class PlainJson(Struct):
    json: object


class JsonBySchema(Struct):
    schema: Annotated[str, "ID, GUID or subject; a Protobuf message may follow `#`.", Spec(1)]
    text: Annotated[RecordText, "JSON."]


ShownBytes = Annotated[RecordText | Base64Bytes | None, "UTF-8 as a string, other bytes in base64."]
NewContent = Annotated[
    RecordText | Base64Bytes | PlainJson | JsonBySchema | None,
    "Encoding of the content: a UTF-8 string, base64, a JSON value, or JSON text to be serialized with a registered "
    "schema.",
]


class ShownHeader(Struct):
    name: RecordText
    value: ShownBytes


class PostedRecord(Struct):
    value: NewContent
    key: NewContent = None
    headers: tuple[ShownHeader, ...] = ()
    partition: Annotated[
        Omittable[int],
        "Default: chosen by the key's hash, or any partition for a record without a key.",
        Spec(0, INT32),
    ] = UNSET
    timestamp: Annotated[Omittable[int], "Milliseconds since the epoch; default: now.", Spec(0, INT64)] = UNSET


class PostedRecords(Struct):
    records: Annotated[list[PostedRecord], Spec(1, MAX_RECORDS)]
    validate_only: Annotated[bool, "Validate the records without appending them."] = False


class RecordPosition(Struct):
    partition: int
    offset: int


class ProducedRange(Struct):
    """A row of `topic produce`."""

    topic: str
    partition: int
    first: int
    last: int = -1
    records: int = 0


class ShownRecord(Struct):
    offset: int
    timestamp: Annotated[int, "Milliseconds since the epoch; -1: none."]
    key: ShownBytes
    value: ShownBytes
    headers: list[ShownHeader]


class RecordPage(Struct):
    records: list[ShownRecord]
    next_offset: Annotated[int, "Offset for the next request."]
    end_offset: Annotated[int, "The partition's high watermark."]


class DecodedPart(Struct):
    json: Annotated[Omittable[str], "The content as JSON text, so that long numbers keep all digits."] = UNSET
    schema: Annotated[Omittable[str], "ID of the schema, followed by `#` and the message name for Protobuf."] = UNSET
    problem: Annotated[Omittable[str], "Reason why the content could not be decoded."] = UNSET


class DecodedParts(Struct):
    key: Omittable[DecodedPart] = UNSET
    value: Omittable[DecodedPart] = UNSET
    key_payload: Annotated[Omittable[str], "Like `value_payload`, for the key."] = UNSET
    value_payload: Annotated[
        Omittable[str], "For Kafka Connect's data, the payload as JSON text with readable decimals, dates and times."
    ] = UNSET


class FoundRecord(ShownRecord):
    partition: int
    decoded: Annotated[
        Omittable[DecodedParts], "Decoded key and value, if they refer to a schema in the broker's registry."
    ] = UNSET
    masked: Annotated[Omittable[bool], "True if fields are masked, so the record should not be produced again."] = UNSET


class LeftOutCause(StrEnum):
    TOO_LARGE = "too_large"
    DAMAGED = "damaged"
    """A producer has written a batch that no consumer can read. Brokers do not inspect all batches."""
    UNDECODED = "undecoded"
    """A condition needs the fields of the record, which cannot be decoded now."""


class LeftOutRecord(RecordPosition):
    cause: LeftOutCause
    problem: str


class SearchOrder(StrEnum):
    NEWEST = "newest"
    OLDEST = "oldest"


class SearchPosition(Struct):
    partition: Annotated[int, Spec(0, INT32)]
    offset: Annotated[int, Spec(0)]
    time: Annotated[
        Omittable[int], "Timestamp of the record before this position, used to keep results in time order."
    ] = UNSET


class SearchRequest(Struct):
    order: Annotated[SearchOrder, "`newest` searches backward from the end. `oldest` searches forward."] = (
        SearchOrder.NEWEST
    )
    partitions: Annotated[tuple[Annotated[int, Spec(0, INT32)], ...], Spec(1, MAX_SEARCHED_PARTITIONS)] = ()
    positions: Annotated[
        tuple[SearchPosition, ...],
        "Cursor from the previous search. The order `newest` continues before these positions, and `oldest` starts "
        "at them.",
        Spec(1, MAX_SEARCHED_PARTITIONS),
    ] = ()
    since: Annotated[
        Omittable[int], "Skips records older than this time, in milliseconds since 1970.", Spec(0, INT64)
    ] = UNSET
    contains: Annotated[
        str, "Text to search for in the key, value and headers. Ignores case and JSON escapes.", Spec(maximum=1000)
    ] = ""
    filter: Annotated[
        LongText,
        'Conditions for fields, such as `value.customer == "ada" && value.total > 100`. Times without a zone are UTC.',
    ] = ""
    limit: Annotated[int, "Number of records. Default: 50.", Spec(1, MAX_MATCHES)] = 50


class FoundRecords(Struct, kw_only=True):
    records: Sequence[FoundRecord] = ()
    left_out: Annotated[Sequence[LeftOutRecord], "Records that could not be read or searched, and so might match."] = ()
    held_back: Annotated[list[int], "Partitions with records after an open transaction, which are not searched."]
    unavailable: Annotated[list[int], "Partitions whose leaders do not respond. They may also contain matches."]


class SearchResult(FoundRecords, kw_only=True):
    positions: Annotated[
        list[SearchPosition], "Pass this as `positions` to get the next page. It includes unavailable partitions."
    ]
    ends: Annotated[list[SearchPosition], "Pass this as `positions`, with the order `oldest`, to follow new records."]
    scanned: Annotated[int, "Number of records that were searched."]
    left: Annotated[int, "Number of offsets that are left to search, without those of unavailable partitions."]
    finished: Annotated[
        bool, "True if the search has reached the end of every partition, and no partition is unavailable."
    ]


class RecordsOfKey(FoundRecords, kw_only=True):
    more: Annotated[bool, "True if the key's history has older records."]
    searched: Annotated[list[int], "Partitions that were searched."]
    unfinished: Annotated[
        list[int], "Partitions whose older records could not be searched within 20 seconds and the client's quota."
    ]
    schema_problem: Annotated[str | None, "Reason why keys with a schema could not be compared."]


class KeyCopy(Struct):
    place: Literal["partition", StoragePlace]
    partition: int | None = None
    records: Annotated[
        int | None, "Number of the key's records that are not tombstones. Null if they were not searched."
    ] = None
    latest: Annotated[int | None, "Timestamp of the key's last record in this location."] = None
    tombstone: Annotated[Literal["missing", "written", "present"] | None, "The key's tombstone in this partition."] = (
        None
    )
    gone_by: Annotated[int | None, "Time at which the erasure was verified. Null until then."] = None
    node: Annotated[int | None, "For a disk, its broker."] = None
    file: Annotated[str | None, "An example of a file or object that still contains a value of the key."] = None
    key: Annotated[ShownBytes, "The spelling of the key in this location, as it is stored."] = None
    topic: Annotated[str | None, "For a copy in another topic, that delay topic or dead-letter topic."] = None


class KeyErasure(Struct):
    """Times are milliseconds since 1970."""

    copies: list[KeyCopy]
    readable: Annotated[
        bool | None,
        "True if a value of the key is still readable or stored. Null if unknown; `gaps` lists the reasons.",
    ]
    gaps: Annotated[list[str], "Reasons why the search may have missed records."]
    notes: list[str]
    key_format: Annotated[Omittable[ResolvedFormat], "The format in which keys were compared."] = UNSET
