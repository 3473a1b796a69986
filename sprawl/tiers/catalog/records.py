"""The records of `__sprawl_tier`, one for each step in an uploaded segment's lifecycle (KIP-405).

They are JSON, so any consumer can read them, and the key identifies the partition and the segment. Each record has its
writer's leader epoch, and is void if a later leader has already claimed the partition (`catalog.py`).
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final, Self
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.objects.errors import MALFORMED_JSON
from sprawl_protocol.unencodable import rejects_unencodable

DELETED_TOPIC_EPOCH: Final = 2**31 - 1
"""Leader epoch of records about a deleted topic: higher than any leader's."""


class RecordKind(Enum):
    CLAIM = "claim"
    """A leader takes over the partition's segments: records of former leaders are void from now on."""
    COPY_STARTED = "copy-started"
    COPY_FINISHED = "copy-finished"
    DELETE_STARTED = "delete-started"
    DELETE_FINISHED = "delete-finished"
    COMPACTED = "compacted"
    """The tier is compacted below `offset`, and its tombstones below `dated` have a delete horizon."""
    CUT = "cut"
    """After an unclean election, the log diverges from the tier at `offset`."""
    JOURNAL = "journal"
    """The records of a diskless partition past the tier's end are in `section` of a journal."""
    JOURNAL_RESTORED = "journal-restored"
    """Like `JOURNAL`, but written by a restore. The section ends before journal object number `offset`."""
    JOURNAL_LEFT = "journal-left"
    """A former leader has closed its journal `section`, which ends before object number `offset`.

    Unlike other records, it takes effect even after the next leader's claim.
    """
    START = "start"
    """The log begins at `offset`: DeleteRecords removed earlier records."""
    PAGE_WRITTEN = "page-written"
    """The page `segment` takes the place of the entries within its offsets. `replaces` is their digest."""
    PAGE_OPENED = "page-opened"
    """A page is replaced by its `segments`."""


@dataclass(frozen=True, slots=True)
class TierRecord:
    kind: RecordKind
    topic_id: UUID
    partition: int
    leader_epoch: int
    node: int
    time_ms: int
    token: str
    """A random value by which the writer recognizes its record."""
    segment: TierSegment | None = None
    """Present when a copy is started or finished."""
    segment_id: str = ""
    offset: int = -1
    """For a finished copy: the log start offset, above which it must leave no gap. Absent up to version 0.7.0."""
    replaces: str = ""
    """For a finished copy, the ID of the first segment that it replaces. For a journal record, the previous section."""
    dated: int = -1
    """For a finished copy: the offset from which it may reintroduce records that compaction had removed."""
    section: str = ""
    segments: tuple[TierSegment, ...] = ()

    @classmethod
    def now(
        cls, runtime: Runtime, node: int, kind: RecordKind, key: TopicIdPartition, leader_epoch: int, **fields: Any
    ) -> Self:
        """Creates a record with the current time and a new token. `fields` sets the optional fields."""
        token = runtime.token_bytes(16).hex()
        return cls(kind, *key, leader_epoch, node, runtime.clock.agreed_ms(), token, **fields)

    @property
    def subject(self) -> str:
        """The segment's ID; empty if the record concerns the whole partition."""
        return self.segment.id if self.segment is not None else self.segment_id

    def key(self) -> bytes:
        return f"{self.topic_id}:{self.partition}:{self.subject or self.kind.value}".encode()

    @rejects_unencodable
    def pack(self) -> bytes:
        fields: dict[str, Any] = {
            "version": 1,
            "kind": self.kind.value,
            "topic_id": str(self.topic_id),
            "partition": self.partition,
            "leader_epoch": self.leader_epoch,
            "node": self.node,
            "time": self.time_ms,
            "token": self.token,
        }
        if self.segment is not None:
            fields["segment"] = self.segment.to_json()
        elif self.segment_id:
            fields["segment_id"] = self.segment_id
        if self.offset >= 0:
            fields["offset"] = self.offset
        if self.replaces:
            fields["replaces"] = self.replaces
        if self.dated >= 0:
            fields["dated"] = self.dated
        if self.section:
            fields["section"] = self.section
        if self.segments:
            fields["segments"] = [segment.to_json() for segment in self.segments]
        return json.dumps(fields, separators=(",", ":")).encode()

    @classmethod
    def parse(cls, raw: bytes) -> Self:
        """Parses a record of `__sprawl_tier`. Raises `ValueError`."""
        try:
            fields = json.loads(raw)
            if fields["version"] != 1:
                raise ValueError(f"a record of version {fields['version']}, which requires a newer Sprawl")
            segment = fields.get("segment")
            return cls(
                RecordKind(fields["kind"]),
                UUID(fields["topic_id"]),
                int(fields["partition"]),
                int(fields["leader_epoch"]),
                int(fields["node"]),
                int(fields["time"]),
                str(fields["token"]),
                None if segment is None else TierSegment.from_json(segment),
                str(fields.get("segment_id", "")),
                int(fields.get("offset", -1)),
                str(fields.get("replaces", "")),
                int(fields.get("dated", -1)),
                str(fields.get("section", "")),
                tuple(map(TierSegment.from_json, fields.get("segments", ()))),
            )
        except MALFORMED_JSON as error:
            raise ValueError(f"not a record of the tier: {error!r}") from error
