"""The identity of the cluster's buckets: its status on each broker, and the commands that change it."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.calls import CONTROLLER, NodeCall, NoQuery


class Region(StrEnum):
    FIRST = "first"
    SECOND = "second"

    @property
    def setting(self) -> str:
        return "sprawl.tier.url" if self is Region.FIRST else "sprawl.tier.replica.url"


class BindBucket(Struct, frozen=True):
    region: Region
    bucket_id: str
    replaces: str = ""
    """The ID that the cluster must be bound to for the request to take effect; empty for the first binding."""
    is_reset: bool = False


BIND_BUCKET: Final = NodeCall[BindBucket, None]("bind-bucket", answered_by=CONTROLLER)


class BucketStatus(Struct, frozen=True):
    broker: int
    region: Region
    usable: Annotated[bool | None, "True if the broker can use the cluster's bucket. Null if unknown."]
    url: str | None = None
    bucket_id: Annotated[str | None, "The cluster's bucket. Null until all brokers run version 0.7.0 or newer."] = None
    problem: str | None = None
    step: str | None = None


class BucketOrder(Struct, frozen=True, omit_defaults=True):
    region: Region = Region.FIRST
    execute: Annotated[bool, "False returns the plan, and changes nothing."] = False


class ResetPartition(Struct, frozen=True):
    """The effect of a reset on one partition. Ranges include both ends. All figures are null without a leader."""

    topic: str
    partition: int
    lost_offsets: Annotated[
        int | None, "Number of offsets that are lost, because they exist only in the former bucket."
    ] = None
    lost_from: int | None = None
    lost_to: int | None = None
    upload_from: Annotated[int | None, "First offset that is uploaded again from the leader's disk."] = None
    upload_to: int | None = None
    upload_bytes: int | None = None


class BucketChange(Struct, frozen=True):
    url: str
    done: Annotated[bool, "False for a plan."]
    partitions: Annotated[
        list[ResetPartition],
        "Partitions that the reset affects. Present only when the primary region's bucket is reset.",
    ] = []
    warnings: list[str] = []


BUCKET_STATUS: Final = NodeCall[NoQuery, list[BucketStatus]]("bucket-status")
"""Returns one row for each region, and none without a cloud tier."""
RESET_EFFECTS: Final = NodeCall[NoQuery, list[ResetPartition]]("bucket-reset-effects", seconds=10.0)
"""Returns the partitions that the broker leads, and that have segments in the bucket."""
