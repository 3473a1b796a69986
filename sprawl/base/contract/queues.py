"""Queues over HTTP: received records of share groups, and their receipts."""

from __future__ import annotations

from typing import Annotated, Final
from uuid import UUID

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.records import MAX_RECORDS, FoundRecord, LeftOutRecord

MAX_RETRY_DELAY_MS: Final = 12 * 3_600_000
_Receipt = Annotated[str, "Receipt for acknowledging this delivery on any broker."]
_DeliveryCount = Annotated[int, "1 for the first delivery."]
_Receipts = Annotated[tuple[str, ...], "Receipts.", Spec(maximum=MAX_RECORDS)]


class ReceiveRequest(Struct):
    topics: Annotated[list[str], Spec(1, 100)]
    max: Annotated[int, "Maximum number of records. Default: 10.", Spec(1, MAX_RECORDS)] = 10
    wait_ms: Annotated[int, "Maximum time to wait for the first record. Default: 0.", Spec(0, 30_000)] = 0


class QueueRecord(FoundRecord, kw_only=True):
    receipt: _Receipt
    topic: str
    delivery_count: _DeliveryCount


class LeftOutQueueRecord(LeftOutRecord):
    receipt: _Receipt
    topic: str
    delivery_count: _DeliveryCount


class UnavailablePartition(Struct):
    topic: str
    partition: int
    problem: str


class QueueRecords(Struct):
    records: list[QueueRecord]
    left_out: Annotated[
        list[LeftOutQueueRecord], "Acquired records that cannot be returned over HTTP. Reject or release them."
    ]
    lock_ms: Annotated[int, "Time in which the records must be acknowledged or renewed."]
    unavailable: Annotated[list[UnavailablePartition], "Partitions that could not be read now."]


class ReceiptRetry(Struct):
    receipt: _Receipt
    delay_ms: Annotated[
        int, "Time until the next delivery, instead of the backoff. Default: 0.", Spec(0, MAX_RETRY_DELAY_MS)
    ] = 0
    count_attempt: Annotated[bool, "Whether this delivery counts toward the delivery limit. Default: true."] = True


class ReceiptLists(Struct):
    accept: _Receipts = ()
    release: _Receipts = ()
    reject: _Receipts = ()
    renew: _Receipts = ()
    retry: Annotated[
        tuple[ReceiptRetry, ...],
        "Releases with a chosen delay, for groups with backoff or key order.",
        Spec(maximum=MAX_RECORDS),
    ] = ()


class AcknowledgedCount(Struct):
    acknowledged: Annotated[int, "Number of receipts."]


class ReceivedRecords(Struct):
    """Records of one partition that one member has."""

    topic_id: UUID
    partition: int
    member_id: str
    types: list[tuple[int, int]]
    """Ascending offsets, each with Kafka's acknowledge type."""
    retries: list[tuple[int, int, bool]] = []
    """Released offsets, each with its delay in ms, and whether the delivery counts."""


class ReceiptsQuery(Struct):
    group: str
    parts: list[ReceivedRecords]


class RecordRefusal(Struct):
    offset: int
    code: int
    message: str


ReceiptsCall = NodeCall[ReceiptsQuery, list[list[RecordRefusal]]]
ACKNOWLEDGE_RECEIPTS: Final = ReceiptsCall("acknowledge-receipts")
