"""Queues over HTTP: workers receive a share group's records, and acknowledge them by receipt.

Workers are stateless, so each request can go to a different broker. Partition leaders hold the record locks, as they do
for Kafka's share consumers.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from typing import Final

from msgspec import UNSET, structs

from sprawl.base.contract.fields import Omittable
from sprawl.base.contract.problems import RefusedReceipt
from sprawl.base.contract.queues import (
    AcknowledgedCount,
    LeftOutQueueRecord,
    QueueRecord,
    QueueRecords,
    ReceiptLists,
    ReceiveRequest,
    UnavailablePartition,
)
from sprawl.base.contract.records import MAX_RECORDS, DecodedParts
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.timed_work import TimedWork
from sprawl.base.security.access import Operation, check_access, group, topic
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.broker.quotas.request_throttle import MAX_REQUEST_TIME
from sprawl.broker.share.led_share_partition import NOT_A_QUEUE
from sprawl.broker.share.receipts import ReceiptSigner
from sprawl.broker.share.record_states import AcknowledgeType, RetryChoice
from sprawl.cluster.controller.security_changes import QuotaKey
from sprawl.cluster.metadata.capabilities import Capability, require
from sprawl.cluster.metadata.image import TopicImage
from sprawl.operations.http.asking import ClusterClient
from sprawl.operations.http.declarations import ApiCall, Caller, EncodedAnswer, HttpRoutes, LongRunning, route
from sprawl.operations.http.decoded_records import DecodedTexts, found_record, left_out_record
from sprawl.operations.http.problems import Problem, problem_of
from sprawl.records.reading.budget import LARGEST_RECORD, ReadBudget
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.quota import ReadQuota
from sprawl.server.api.queue_leaders import LockedRecord, LockedRecords, QueueLeaders
from sprawl.server.api.queue_members import QueueMember, QueueMembers
from sprawl.server.api.records import PAGE_BYTES
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import Record

_FIRST_PAUSE: Final = 0.005
_LONGEST_PAUSE: Final = 0.1
"""Maximum interval between polls of the leaders while workers wait. Only one of a member's requests polls."""
_SHORT_BYTES: Final = 32 * 1024
_SHORT_RECORDS: Final = 32
"""Limits of a response that costs less on the event loop than the switch to a thread."""
_STARTING_SECONDS: Final = 10.0
"""Time for which the first requests wait for partitions whose states are being created."""
_MASKED_BYTES: Final = 2 * LARGEST_RECORD
"""Size limit for a response's records. A mask turns Avro and Protobuf into JSON, which may be much larger than what the
leaders counted."""
_LATE: Final = (
    "A receipt becomes invalid when its record is acknowledged or delivered again. In a group without backoff or key "
    "order, it also does when its lock expires or the partition's leader changes"
)


@dataclass(frozen=True, slots=True)
class _Receiver:
    """One request for records."""

    call: ApiCall
    group: str
    request: ReceiveRequest
    quota: ReadQuota


class QueueRoutes(HttpRoutes):
    def __init__(self, cluster: ClusterClient) -> None:
        super().__init__(cluster)
        self._members = QueueMembers(cluster)
        self._leaders = QueueLeaders(cluster)

    @route(
        "POST",
        "/v1/groups/{group}/receive",
        any_content_type=True,
        problems=(404, 409, 429),
        long=LongRunning(slot=None),
    )
    async def receive(self, call: ApiCall, group: str, body: ReceiveRequest) -> EncodedAnswer[QueueRecords]:
        """Receive records of a share group. Each is locked for the caller, and has a receipt."""
        quota = self._cluster.readers.quota(call.caller, body.wait_ms / 1000)
        return await self._charged(quota, self._receive(_Receiver(call, group, body, quota)))

    async def _charged[T](self, quota: ReadQuota, work: Awaitable[T]) -> T:
        """Counts the time of a request for the quota `request_percentage`, also if the request fails."""
        timed = TimedWork(work, self._cluster.runtime.clock.monotonic)
        try:
            return await timed
        finally:
            quota.charge(QuotaKey.REQUEST_TIME, 100 * timed.seconds, MAX_REQUEST_TIME)

    async def _receive(self, receiver: _Receiver) -> EncodedAnswer[QueueRecords]:
        self._cluster.services.shares.partitions.check_served()
        self._readable_topics(receiver)
        deadline = self._cluster.runtime.clock.monotonic() + receiver.request.wait_ms / 1000
        caller = receiver.call.caller
        async with self._members.member(caller, receiver.group, frozenset(receiver.request.topics)) as member:
            async with self._cluster.budget.slot(WorkKind.RECEIVE, caller):
                locked = await self._take(receiver, member)
                if locked.records:
                    return await self._answer(caller, receiver.quota, receiver.group, locked)
            locked = await self._wait(receiver, member, deadline, locked)  # idle workers hold no slot
        return await self._answer(caller, receiver.quota, receiver.group, locked)

    def _readable_topics(self, receiver: _Receiver) -> list[TopicImage]:
        """Checks READ permission on the group and its topics, and returns the topics. Raises `Problem`, `ApiError`."""
        check_access(self._cluster.authorizer, receiver.call.caller, Operation.READ, group(receiver.group))
        names = dict.fromkeys(receiver.request.topics)
        for name in names:
            check_access(self._cluster.authorizer, receiver.call.caller, Operation.READ, topic(name))
        return [self._cluster.visible.one(receiver.call.caller, name).topic for name in names]

    async def _take(self, receiver: _Receiver, member: QueueMember) -> LockedRecords:
        """Locks records as soon as the caller's quotas allow. Raises `Problem`, `ApiError`."""
        await receiver.quota.admit(QuotaKey.REQUEST_TIME)
        await receiver.quota.admit(QuotaKey.FETCHED_BYTES)
        maximum = receiver.request.max
        max_bytes = receiver.quota.max_bytes(PAGE_BYTES)
        while True:
            topics = self._readable_topics(receiver)
            if member.is_paused:
                return LockedRecords()
            locked = await self._leaders.take(receiver.call.caller, receiver.group, topics, maximum, max_bytes)
            receiver.quota.charge_fetch(locked.size)
            if locked.records or not locked.gaps:
                return locked

    async def _wait(
        self, receiver: _Receiver, member: QueueMember, deadline: float, locked: LockedRecords
    ) -> LockedRecords:
        """Polls the leaders until they have records. `locked`: their last response. Raises `Problem`, `ApiError`."""
        clock = self._cluster.runtime.clock

        def seconds_left() -> float:
            end = max(deadline, member.created_at + _STARTING_SECONDS) if locked.unavailable else deadline
            return end - clock.monotonic()

        if seconds_left() <= 0:
            return locked
        try:
            async with asyncio.timeout(max(deadline - clock.monotonic(), 0)):
                await member.polling.acquire()
        except TimeoutError:
            return locked
        try:
            pause = 0.0
            while not locked.records and seconds_left() > 0:
                await sleep(min(pause, seconds_left()))
                pause = min(max(2 * pause, _FIRST_PAUSE), _LONGEST_PAUSE)
                locked = await self._take(receiver, member)
        finally:
            member.polling.release()
        return locked

    async def _answer(
        self, caller: Caller, quota: ReadQuota, group_id: str, locked: LockedRecords
    ) -> EncodedAnswer[QueueRecords]:
        signer = ReceiptSigner(self._cluster.services.secrets, group_id)
        texts = DecodedTexts()
        budget = ReadBudget(_MASKED_BYTES)
        shown: list[tuple[LockedRecord, Record | LeftOut, Omittable[DecodedParts]]] = []
        for name, same_topic in groupby(locked.records, lambda delivery: delivery.topic):
            deliveries = list(same_topic)
            reader = self._cluster.readers.of(caller, name, quota)
            visible = await reader.within([delivery.record for delivery in deliveries], budget)
            decoded = iter(await texts.of(reader, [record for record in visible if isinstance(record, Record)]))
            for delivery, record in zip(deliveries, visible, strict=True):
                shown.append((delivery, record, next(decoded) if isinstance(record, Record) else UNSET))
        quota.charge_answer(budget.bytes)
        lock_ms = locked.lock_ms or self._cluster.services.shares.partitions.settings(group_id).delivery.lock_ms
        unavailable = [UnavailablePartition(*part, problem) for part, problem in sorted(locked.unavailable.items())]
        encode = partial(_encoded, QueueRecords([], [], lock_ms, unavailable), shown, signer)
        is_short = budget.bytes <= _SHORT_BYTES and len(shown) <= _SHORT_RECORDS
        return encode() if is_short else await self._cluster.budget.in_thread(caller, encode)

    @route("POST", "/v1/groups/{group}/acknowledge", any_content_type=True, problems=(404, 409))
    async def acknowledge(self, call: ApiCall, group: str, body: ReceiptLists) -> AcknowledgedCount:
        """Accept, release, reject, renew or retry records. An error lists invalid receipts; the rest apply."""
        quota = self._cluster.readers.quota(call.caller, 0)
        try:
            return await self._charged(quota, self._acknowledge(call, group, body))
        finally:  # a quota delays only the response, because locks would expire
            if seconds := min(quota.wait(QuotaKey.REQUEST_TIME), MAX_REQUEST_TIME):
                await sleep(seconds)

    async def _acknowledge(self, call: ApiCall, group_id: str, lists: ReceiptLists) -> AcknowledgedCount:
        check_access(self._cluster.authorizer, call.caller, Operation.READ, group(group_id))
        types = _types_of(lists)
        if lists.retry:
            require(self._cluster.services.image(), Capability.CHOSEN_RETRIES)
            if self._cluster.services.shares.partitions.settings(group_id).delivery.queue is None:
                raise Problem(400, f"group {group_id} {NOT_A_QUEUE}", ErrorCode.INVALID_CONFIG.name)
        signer = ReceiptSigner(self._cluster.services.secrets, group_id)
        receipts = {signed: signer.read(signed) async for signed in cooperatively(types)}
        valid = {receipt: types[signed] for signed, receipt in receipts.items() if receipt is not None}
        retries = {
            receipt: RetryChoice(retry.delay_ms, retry.count_attempt)
            for retry in lists.retry
            if (receipt := receipts[retry.receipt]) is not None
        }
        refusals = await self._leaders.acknowledge(call.caller, group_id, valid, retries)
        problems = {
            signed: _problem_with(group_id, None if receipt is None else refusals[receipt])
            for signed, receipt in receipts.items()
            if receipt is None or receipt in refusals
        }
        if problems:
            raise _refusal(problems, len(types))
        return AcknowledgedCount(len(types))


def _encoded(
    answer: QueueRecords,
    shown: Sequence[tuple[LockedRecord, Record | LeftOut, Omittable[DecodedParts]]],
    signer: ReceiptSigner,
) -> EncodedAnswer[QueueRecords]:
    """Adds deliveries to the response, each with its record as the caller may see it, and its decoded parts."""
    for delivery, record, decoded in shown:
        partition, name, count = delivery.receipt.partition, delivery.topic, delivery.deliveries
        receipt = signer.sign(delivery.receipt)
        if isinstance(record, LeftOut):
            fields = structs.asdict(left_out_record(partition, record))
            answer.left_out.append(LeftOutQueueRecord(**fields, receipt=receipt, topic=name, delivery_count=count))
        else:
            fields = structs.asdict(found_record(partition, record, decoded))
            answer.records.append(QueueRecord(**fields, receipt=receipt, topic=name, delivery_count=count))
    return EncodedAnswer.of(answer)


def _types_of(lists: ReceiptLists) -> dict[str, AcknowledgeType]:
    """Returns the acknowledgement of each receipt. Raises `Problem`."""
    types: dict[str, AcknowledgeType] = {}
    for kind, receipts in (
        (AcknowledgeType.ACCEPT, lists.accept),
        (AcknowledgeType.RELEASE, lists.release),
        (AcknowledgeType.REJECT, lists.reject),
        (AcknowledgeType.RENEW, lists.renew),
    ):
        for signed in receipts:
            if (other := types.setdefault(signed, kind)) is not kind:
                both = f"in {other.name.lower()} and in {kind.name.lower()}"
                raise Problem(400, f"a receipt is listed both {both}: {signed[:100]}")
    for retry in lists.retry:
        if retry.receipt in types:
            raise Problem(400, f"a receipt is listed in retry and once more: {retry.receipt[:100]}")
        types[retry.receipt] = AcknowledgeType.RELEASE
    if len(types) > MAX_RECORDS:
        raise Problem(400, f"the request has {len(types)} receipts, but at most {MAX_RECORDS} are allowed")
    return types


def _problem_with(group_id: str, refusal: ApiError | None) -> Problem:
    """Converts a leader's rejection of a receipt to an HTTP problem. None stands for an invalid receipt."""
    if refusal is None:
        return Problem(
            400, f"the receipt was not issued by this cluster for group {group_id}", ErrorCode.INVALID_REQUEST.name
        )
    if refusal.code in (ErrorCode.INVALID_RECORD_STATE, ErrorCode.INVALID_REQUEST, ErrorCode.FENCED_STATE_EPOCH):
        return Problem(409, f"{refusal.message}. {_LATE}", ErrorCode.INVALID_RECORD_STATE.name)
    if refusal.code is ErrorCode.FENCED_LEADER_EPOCH:
        return problem_of(ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, refusal.message))
    return problem_of(refusal)


def _refusal(problems: Mapping[str, Problem], total: int) -> Problem:
    """Returns the error for rejected receipts. Its status shows whether a retry may succeed for some of them."""
    worst = max(problems.values(), key=lambda problem: problem.status)
    others = "" if len(problems) == total else ", but the others were applied"
    refusal = Problem(
        worst.status,
        f"{len(problems)} of {total} receipts were rejected{others}: {worst.detail}",
        worst.error,
        **worst.headers,
    )
    refusal.refused = [RefusedReceipt(signed, problem.error, problem.detail) for signed, problem in problems.items()]
    return refusal
