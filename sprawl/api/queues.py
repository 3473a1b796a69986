"""Queues over HTTP: workers receive the records of a share group, and acknowledge them by their receipts.

A worker needs no session, so each of its requests may go to another node. The leaders of the partitions keep the locks,
as they do for Kafka's share consumers.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Mapping, Sequence
from functools import cached_property, partial
from itertools import groupby
from typing import Any, Final, TypeVar

from sprawl.api.asking import ClusterClient
from sprawl.api.declarations import ApiCall, Caller, EncodedAnswer, HttpRoutes, route
from sprawl.api.decoded_records import LEFT_OUT, DecodedTexts, left_out_json
from sprawl.api.problems import Problem, problem_of
from sprawl.api.queue_leaders import LockedRecord, LockedRecords, QueueLeaders
from sprawl.api.queue_members import QueueMember, QueueMembers
from sprawl.api.record_search import FOUND, found_json
from sprawl.api.records import MOST_RECORDS, PAGE_BYTES
from sprawl.api.shapes import array, integer, obj, text
from sprawl.config.identity import secret_in
from sprawl.quorum.image import TopicImage
from sprawl.quorum.security_changes import QuotaKey
from sprawl.quotas.request_throttle import REQUEST_TIME_MOST, TimedWork
from sprawl.reading.budget import LARGEST_RECORD, ReadBudget
from sprawl.reading.left_out import LeftOut
from sprawl.reading.quota import ReadQuota
from sprawl.runtime.turns import in_turns
from sprawl.security.access import Operation, check_access, group, topic
from sprawl.share.receipts import ReceiptSigner
from sprawl.share.record_states import AcknowledgeType
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import Record

T = TypeVar("T")

_DEFAULT_RECORDS: Final = 10
_LONGEST_WAIT_MS: Final = 30_000
_MOST_TOPICS: Final = 100
_FIRST_PAUSE: Final = 0.005
_LONGEST_PAUSE: Final = 0.1
"""Seconds between two questions to the leaders while workers wait. Only one of a member's requests asks."""
_STARTING_SECONDS: Final = 10.0
"""Time for which the first requests wait for partitions whose states are being created."""
_MASKED_BYTES: Final = 2 * LARGEST_RECORD
"""Records of an answer. A mask turns Avro and Protobuf into JSON, which may be much larger than the leaders know."""
_TYPES: Final = {
    "accept": AcknowledgeType.ACCEPT,
    "release": AcknowledgeType.RELEASE,
    "reject": AcknowledgeType.REJECT,
    "renew": AcknowledgeType.RENEW,
}
_LATE: Final = "A receipt ends with its lock, with an acknowledgement, and with a new leader of its partition"

RECEIVE = obj(
    {"topics": array(text(), minItems=1, maxItems=_MOST_TOPICS)},
    {
        "max": integer(f"Most records. Default: {_DEFAULT_RECORDS}.", minimum=1, maximum=MOST_RECORDS),
        "wait_ms": integer("Longest wait for the first record. Default: 0.", minimum=0, maximum=_LONGEST_WAIT_MS),
    },
)
_DELIVERY = {
    "receipt": text("Acknowledges this delivery, on any node."),
    "topic": text(),
    "delivery_count": integer("1 for the first delivery."),
}
_RECEIVED_RECORD, _UNREAD_RECORD = (
    {**shape, "properties": {**_DELIVERY, **shape["properties"]}, "required": [*_DELIVERY, *shape["required"]]}
    for shape in (FOUND, LEFT_OUT)
)
RECEIVED = obj(
    {
        "records": array(_RECEIVED_RECORD),
        "left_out": array(_UNREAD_RECORD, "Locked records that cannot be read here. Reject or release them."),
        "lock_ms": integer("Time in which the records must be acknowledged or renewed."),
        "unavailable": array(
            obj({"topic": text(), "partition": integer(), "problem": text()}), "Partitions that could not be read now."
        ),
    }
)
ACKNOWLEDGE = obj({}, {name: array(text("A receipt."), maxItems=MOST_RECORDS) for name in _TYPES})
ACKNOWLEDGED = obj({"acknowledged": integer("Number of receipts.")})


class QueueRoutes(HttpRoutes):
    def __init__(self, cluster: ClusterClient) -> None:
        super().__init__(cluster)
        self._members = QueueMembers(cluster)
        self._leaders = QueueLeaders(cluster)

    @route(
        "POST", "/v1/groups/{group}/receive", RECEIVED, body=RECEIVE, any_content_type=True, problems=(404, 409, 429)
    )
    async def receive(self, call: ApiCall) -> EncodedAnswer[Any]:
        """Receive records of a share group. Each is locked for the caller, and has a receipt."""
        quota = self._cluster.readers.quota(call.caller, call.body.get("wait_ms", 0) / 1000)
        return await self._charged(quota, self._receive(call, quota))

    async def _charged(self, quota: ReadQuota, work: Awaitable[T]) -> T:
        """Counts the time of a request for the quota `request_percentage`, also if the request fails."""
        timed = TimedWork(work, self._cluster.runtime.clock.monotonic)
        try:
            return await timed
        finally:
            quota.charge(QuotaKey.REQUEST_TIME, 100 * timed.seconds, REQUEST_TIME_MOST)

    async def _receive(self, call: ApiCall, quota: ReadQuota) -> EncodedAnswer[Any]:
        group_id = call.path["group"]
        self._cluster.services.shares.partitions.check_served()
        self._readable_topics(call)
        deadline = self._cluster.runtime.clock.monotonic() + call.body.get("wait_ms", 0) / 1000
        async with self._members.member(call.caller, group_id, frozenset(call.body["topics"])) as member:
            locked = await self._take(call, quota)
            if not locked.records:
                locked = await self._wait(call, quota, member, deadline, locked)
        return await self._answer(call.caller, quota, group_id, locked)

    def _readable_topics(self, call: ApiCall) -> list[TopicImage]:
        """Raises `Problem`, `ApiError`."""
        check_access(self._cluster.authorizer, call.caller, Operation.READ, group(call.path["group"]))
        names = dict.fromkeys(call.body["topics"])
        for name in names:
            check_access(self._cluster.authorizer, call.caller, Operation.READ, topic(name))
        return [self._cluster.visible.one(call.caller, name).topic for name in names]

    async def _take(self, call: ApiCall, quota: ReadQuota) -> LockedRecords:
        """Locks records as soon as the caller's quotas allow. Raises `Problem`, `ApiError`."""
        await quota.admit(QuotaKey.REQUEST_TIME)
        await quota.admit(QuotaKey.FETCHED_BYTES)
        most = call.body.get("max", _DEFAULT_RECORDS)
        most_bytes = quota.most_bytes(PAGE_BYTES)
        while True:
            topics = self._readable_topics(call)
            locked = await self._leaders.take(call.caller, call.path["group"], topics, most, most_bytes)
            quota.charge_fetch(locked.size)
            if locked.records or not locked.gaps:
                return locked

    async def _wait(
        self, call: ApiCall, quota: ReadQuota, member: QueueMember, deadline: float, locked: LockedRecords
    ) -> LockedRecords:
        """Asks the leaders again until they have records. `locked`: their last answer. Raises `Problem`, `ApiError`."""
        clock = self._cluster.runtime.clock

        def seconds_left() -> float:
            end = max(deadline, member.created_at + _STARTING_SECONDS) if locked.unavailable else deadline
            return end - clock.monotonic()

        if seconds_left() <= 0:
            return locked
        if not call.begin_long_poll():
            raise Problem(429, "too many requests wait for records on this node: use further nodes", Retry_After="1")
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
                locked = await self._take(call, quota)
        finally:
            member.polling.release()
        return locked

    async def _answer(
        self, caller: Caller, quota: ReadQuota, group_id: str, locked: LockedRecords
    ) -> EncodedAnswer[Any]:
        signer = ReceiptSigner(self._secret, group_id)
        texts = DecodedTexts()
        budget = ReadBudget(_MASKED_BYTES)
        shown: list[tuple[LockedRecord, Record | LeftOut, dict[str, Any]]] = []
        for name, same_topic in groupby(locked.records, lambda delivery: delivery.topic):
            deliveries = list(same_topic)
            reader = self._cluster.readers.of(caller, name, quota)
            visible = await reader.within([delivery.record for delivery in deliveries], budget)
            decoded = iter(await texts.of(reader, [record for record in visible if isinstance(record, Record)]))
            for delivery, record in zip(deliveries, visible, strict=True):
                shown.append((delivery, record, next(decoded) if isinstance(record, Record) else {}))
        quota.charge_answer(budget.bytes)
        answer = {
            "lock_ms": locked.lock_ms or self._cluster.services.shares.partitions.settings(group_id).delivery.lock_ms,
            "unavailable": [
                {"topic": name, "partition": index, "problem": problem}
                for (name, index), problem in sorted(locked.unavailable.items())
            ],
        }
        encode = partial(_encoded, answer, shown, signer)
        return await self._cluster.runtime.in_thread(encode) if shown else encode()

    @route(
        "POST",
        "/v1/groups/{group}/acknowledge",
        ACKNOWLEDGED,
        body=ACKNOWLEDGE,
        any_content_type=True,
        problems=(404, 409),
    )
    async def acknowledge(self, call: ApiCall) -> dict[str, int]:
        """Accept, release, reject or renew received records. An error lists the refused receipts; all others count."""
        quota = self._cluster.readers.quota(call.caller, 0)
        try:
            return await self._charged(quota, self._acknowledge(call))
        finally:  # a quota delays only the answer, because locks would expire
            if seconds := min(quota.wait(QuotaKey.REQUEST_TIME), REQUEST_TIME_MOST):
                await sleep(seconds)

    async def _acknowledge(self, call: ApiCall) -> dict[str, int]:
        group_id = call.path["group"]
        check_access(self._cluster.authorizer, call.caller, Operation.READ, group(group_id))
        types = _types_of(call.body)
        signer = ReceiptSigner(self._secret, group_id)
        receipts = {signed: signer.read(signed) async for signed in in_turns(types)}
        valid = {receipt: types[signed] for signed, receipt in receipts.items() if receipt is not None}
        refusals = await self._leaders.acknowledge(call.caller, group_id, valid)
        problems = {
            signed: _problem_with(group_id, None if receipt is None else refusals[receipt])
            for signed, receipt in receipts.items()
            if receipt is None or receipt in refusals
        }
        if problems:
            raise _refusal(problems, len(types))
        return {"acknowledged": len(types)}

    @cached_property
    def _secret(self) -> bytes:
        path = self._cluster.services.config.secret_file
        return secret_in(self._cluster.runtime.files.read_bytes(path), path)


def _encoded(
    answer: Mapping[str, Any],
    shown: Sequence[tuple[LockedRecord, Record | LeftOut, dict[str, Any]]],
    signer: ReceiptSigner,
) -> EncodedAnswer[Any]:
    """`shown`: each delivery, its record as the caller may see it, and the parts that schemas have decoded."""
    records, left_out = [], []
    for delivery, record, decoded in shown:
        partition = delivery.receipt.partition
        facts = {
            "receipt": signer.sign(delivery.receipt),
            "topic": delivery.topic,
            "delivery_count": delivery.deliveries,
        }
        if isinstance(record, LeftOut):
            left_out.append({**facts, **left_out_json(partition, record)})
        else:
            records.append({**facts, **found_json(partition, record, decoded)})
    return EncodedAnswer.of({"records": records, "left_out": left_out, **answer})


def _types_of(body: Mapping[str, Sequence[str]]) -> dict[str, AcknowledgeType]:
    """Returns the acknowledgement of each receipt. Raises `Problem`."""
    types: dict[str, AcknowledgeType] = {}
    for name, receipts in body.items():
        for signed in receipts:
            if types.setdefault(signed, _TYPES[name]) is not _TYPES[name]:
                raise Problem(400, f"a receipt is both in {types[signed].name.lower()} and in {name}: {signed[:100]}")
    if len(types) > MOST_RECORDS:
        raise Problem(400, f"the request has {len(types)} receipts, but at most {MOST_RECORDS} are allowed")
    return types


def _problem_with(group_id: str, refusal: ApiError | None) -> Problem:
    """`refusal`: that of the leader, or None for a text that is no receipt."""
    if refusal is None:
        return Problem(400, f"this is no receipt of this cluster for group {group_id}", ErrorCode.INVALID_REQUEST.name)
    if refusal.code in (ErrorCode.INVALID_RECORD_STATE, ErrorCode.INVALID_REQUEST, ErrorCode.FENCED_STATE_EPOCH):
        return Problem(409, f"{refusal.message}. {_LATE}", ErrorCode.INVALID_RECORD_STATE.name)
    if refusal.code is ErrorCode.FENCED_LEADER_EPOCH:
        return problem_of(ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, refusal.message))
    return problem_of(refusal)


def _refusal(problems: Mapping[str, Problem], total: int) -> Problem:
    """Returns the answer for refused receipts. Its status tells whether some may succeed if they are sent again."""
    worst = max(problems.values(), key=lambda problem: problem.status)
    others = "" if len(problems) == total else ", and the others count"
    refusal = Problem(
        worst.status,
        f"{len(problems)} of {total} receipts are refused{others}: {worst.detail}",
        worst.error,
        **worst.headers,
    )
    refusal.refused = [
        {"receipt": signed, "error": problem.error, "detail": problem.detail} for signed, problem in problems.items()
    ]
    return refusal
