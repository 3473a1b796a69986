"""What a group's coordinator requests from other brokers while the group is lagging."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall


@dataclass(frozen=True, slots=True)
class RetentionFacts:
    """The leader's retention data for the segment that contains a record."""

    segment_end: int
    newest_ms: int
    later_bytes: int
    """Size of all later segments."""
    segment_bytes: int
    record_bytes: float
    """Average size of the newest records."""
    retention_ms: int
    retention_bytes: int
    closes_ms: int | None = None
    """Time at which `segment.ms` closes the segment; None if it is closed."""
    room_bytes: int = 0
    """Bytes after which `segment.bytes` closes it."""
    waits_for: tuple[str, ...] = ()
    """Groups that the topic's retention is configured to wait for."""
    wait_bytes: int | None = None
    """Size of the log up to which retention waits for them; None if it does not wait."""


@dataclass(frozen=True, slots=True)
class TombstoneSpan:
    """Adjacent tombstones that compaction has processed."""

    last_offset: int
    dated_ms: int
    """Time by which the older records of their keys were removed. A reader that began later does not need them."""
    horizon_ms: int
    """Time from which compaction may remove the first of them."""
    is_removed: bool


@dataclass(frozen=True, slots=True)
class TombstoneFacts:
    """The tombstones of a compacted partition from one offset on."""

    spans: tuple[TombstoneSpan, ...]
    retention_ms: int
    are_kept: bool
    """True if compaction waits for a group that has read none of them."""


@dataclass(frozen=True, slots=True)
class ReaderReset:
    """A consumer requested a deleted offset, and was reset to the earliest or latest offset."""

    client: str
    offset: int
    resumed: int


@dataclass(frozen=True, slots=True)
class NextRecord:
    """The first record at or after an offset that is neither a transaction marker nor aborted."""

    offset: int
    """If there is none, the offset up to which the leader has read."""
    time_ms: int | None
    """None if there is none."""
    markers_until: int
    """The offset after the leading run of transaction markers."""


@dataclass(frozen=True, slots=True)
class KeySample:
    """The most frequent key among the newest records of a partition."""

    key: str | None
    share: float


@dataclass(frozen=True, slots=True)
class OpenTransaction:
    producer_id: int
    transactional_id: str
    client: str
    """Empty if the producer began at another coordinator."""
    age_seconds: float
    timeout_seconds: float


@dataclass(frozen=True, slots=True)
class UnreadFacts:
    """A leader's report on the records from one offset onward, sent between brokers as JSON."""

    stable: int
    """The last stable offset."""
    open_producer: int | None = None
    """Producer id of the open transaction at `stable`."""
    transaction: OpenTransaction | None = None
    """The same transaction, if a coordinator knows it."""
    retention: RetentionFacts | None = None
    next_record: NextRecord | None = None
    keys: KeySample | None = None
    resets: tuple[ReaderReset, ...] = ()
    starts: int = 0
    """Connections that have begun to fetch at this offset."""
    tombstones: TombstoneFacts | None = None


@dataclass(frozen=True, slots=True)
class UnreadQuestion:
    topic: str
    partition: int
    offset: int
    read_from: int | None = None
    """Offset from which the leader looks for the next record; None: it reads nothing."""
    wants_keys: bool = False


class UnreadQuery(Struct):
    questions: list[UnreadQuestion]


class ProducersQuery(Struct):
    producers: list[int]


UNREAD: Final = NodeCall[UnreadQuery, list[UnreadFacts | None]]("unread", seconds=4, channel="unread records")
"""Returns facts for each question; None for a partition that the node does not lead."""
OPEN_TRANSACTIONS: Final = NodeCall[ProducersQuery, list[OpenTransaction]](
    "open-transactions", seconds=4, channel="unread records"
)
