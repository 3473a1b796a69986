"""The fixes that lag diagnoses offer, their plans, and warnings before a change deletes unread records."""

from __future__ import annotations

import shlex
from enum import StrEnum
from typing import Annotated

from msgspec import Struct

from sprawl.base.contract.fields import INT32, INT64, Live, OnlyPlan, Spec


class CureKind(StrEnum):
    KEEP = "keep"
    """Keeps the group's unread records, tombstones and offsets."""
    RESUME = "resume"
    """Moves the group to the oldest record, in partitions whose next record is deleted."""
    REWIND = "rewind"
    """Moves the group back to records that it has skipped."""
    REJOIN = "rejoin"
    """Makes the owner of a partition rejoin the group."""


class SkippedOffsets(Struct, frozen=True):
    partition: Annotated[int, Spec(0, INT32)]
    first: Annotated[int, Spec(0, INT64)]
    last: Annotated[int, Spec(0, INT64)]


class Cure(Struct, frozen=True, omit_defaults=True):
    """The goal of a fix. The actual changes are computed when the fix is applied."""

    kind: Annotated[str, "Later releases may add kinds.", Spec(choices=tuple(map(str, CureKind)))]
    topic: Annotated[str, Spec(1, 249)]
    partition: Annotated[int | None, "For `rejoin`: the stalled partition."] = None
    skipped: Annotated[tuple[SkippedOffsets, ...], "For `rewind`."] = ()

    @property
    def has_its_fields(self) -> bool:
        wanted = self.kind == CureKind.REJOIN, self.kind == CureKind.REWIND
        return wanted == (self.partition is not None, bool(self.skipped))

    @property
    def moves_offsets(self) -> bool:
        return self.kind in (CureKind.RESUME, CureKind.REWIND)

    def command(self, group: str) -> str:
        """Returns the command that shows the plan."""
        words = ["sprawl-admin", "group", "cure", group, self.kind, "--topic", self.topic]
        if self.partition is not None:
            words += ["--partition", str(self.partition)]
        for offsets in self.skipped:
            words += ["--skipped", f"{offsets.partition}@{offsets.first}-{offsets.last}"]
        return shlex.join(words)


class CureOptions(Cure, frozen=True):
    plan: OnlyPlan = False
    live: Live = False


class CuredPartition(Struct, frozen=True):
    topic: str
    partition: int
    committed: Annotated[int | None, "The committed offset before the fix. Null if there is none."]
    target: Annotated[int | None, "The offset after the fix. The group has made progress once it commits a later one."]
    skipped: Annotated[int, "Offsets that the group will never read."] = 0
    repeated: Annotated[int, "Maximum number of offsets that the group may reprocess."] = 0
    reordered: Annotated[int, "Number of offsets that the group consumes out of order."] = 0


class CurePlan(Struct, frozen=True):
    action: Annotated[str, "The change, as a sentence."]
    effects: Annotated[
        list[str], "Descriptions of the fix's limits, and of the records that the fix skips, repeats or reorders."
    ]
    partitions: Annotated[list[CuredPartition], "The partitions that the fix affects."]
    obstacle: Annotated[str | None, "A prerequisite that must be completed before the fix can be applied."] = None


class UnreadWarning(Struct, frozen=True):
    group: Annotated[
        str | None, "The group; null if the groups could not be queried, or the warning applies to all consumers."
    ]
    records: Annotated[int | None, "Unread records that the change affects. Null if unknown."]
    message: str
