"""Queues over HTTP: workers receive the records of a share group, and acknowledge them by their receipts.

A worker needs no session, so each of its requests may go to another node. The leaders of the partitions keep the locks,
as they do for Kafka's share consumers.
"""

from __future__ import annotations

import asyncio
import json
import math
from asyncio.tasks import sleep
from collections.abc import Awaitable, Mapping, Sequence
from functools import cached_property, partial
from itertools import groupby
from typing import Any, Final, TypeVar

from sprawl.api.asking import CLIENT_ID, ClusterClient
from sprawl.api.declarations import ApiCall, Caller, EncodedAnswer, HttpRoutes, route
from sprawl.api.problems import Problem, problem_of
from sprawl.api.queue_leaders import LockedRecord, LockedRecords, QueueLeaders
from sprawl.api.queue_members import QueueMember, QueueMembers
from sprawl.api.record_search import FOUND
from sprawl.api.records import MOST_RECORDS, PAGE_BYTES, record_json
from sprawl.api.shapes import array, integer, obj, text
from sprawl.config.identity import secret_in
from sprawl.quorum.image import TopicImage
from sprawl.quorum.security_changes import QuotaKey
from sprawl.quotas.request_throttle import REQUEST_TIME_MOST, TimedWork
from sprawl.runtime.turns import in_turns
from sprawl.schemas.field_mask import MaskedRecord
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
_RECEIVED_RECORD = {
    **FOUND,
    "properties": {
        "receipt": text("Acknowledges this delivery, on any node."),
        "topic": text(),
        "delivery_count": integer("1 for the first delivery."),
        **FOUND["properties"],
    },
    "required": ["receipt", "topic", "delivery_count", *FOUND["required"]],
}
RECEIVED = obj(
    {
        "records": array(_RECEIVED_RECORD),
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
    async def receive(self, call: ApiCall) -> EncodedAnswer:
        """Receive records of a share group. Each is locked for the caller, and has a receipt."""
        return await self._charged(call.caller, self._receive(call))

    async def _charged(self, caller: Caller, work: Awaitable[T]) -> T:
        """Counts the time of a request for the quota `request_percentage`, also if the request fails."""
        timed = TimedWork(work, self._cluster.runtime.clock.monotonic)
        try:
            return await timed
        finally:
            self._charge(caller, QuotaKey.REQUEST_TIME, 100 * timed.seconds)

    def _charge(self, caller: Caller, quota: QuotaKey, amount: float) -> float:
        """Returns the seconds that the caller must wait."""
        now = self._cluster.runtime.clock.monotonic()
        most = REQUEST_TIME_MOST if quota is QuotaKey.REQUEST_TIME else math.inf
        return self._cluster.services.quotas.client_quotas.charge(
            quota, caller.principal.name, CLIENT_ID, amount, now, most
        )

    async def _until_within(self, caller: Caller, quota: QuotaKey, deadline: float) -> None:
        """Raises `Problem` if the quota is still used up at the deadline."""
        while seconds := self._charge(caller, quota, 0):
            if self._cluster.runtime.clock.monotonic() + seconds > deadline:
                reason = f"the quota {quota} is used up: wait {seconds:.1f} s"
                raise Problem(
                    429, reason, ErrorCode.THROTTLING_QUOTA_EXCEEDED.name, Retry_After=str(math.ceil(seconds))
                )
            await sleep(max(seconds, _FIRST_PAUSE))

    async def _receive(self, call: ApiCall) -> EncodedAnswer:
        group_id = call.path["group"]
        self._cluster.services.shares.partitions.check_served()
        self._readable_topics(call)
        deadline = self._cluster.runtime.clock.monotonic() + call.body.get("wait_ms", 0) / 1000
        async with self._members.member(call.caller, group_id, frozenset(call.body["topics"])) as member:
            locked = await self._take(call, deadline)
            if not locked.records:
                locked = await self._wait(call, member, deadline, locked)
        return await self._answer(call.caller, group_id, locked)

    def _readable_topics(self, call: ApiCall) -> list[TopicImage]:
        """Raises `Problem`, `ApiError`."""
        check_access(self._cluster.authorizer, call.caller, Operation.READ, group(call.path["group"]))
        names = dict.fromkeys(call.body["topics"])
        for name in names:
            check_access(self._cluster.authorizer, call.caller, Operation.READ, topic(name))
        return [self._cluster.visible.one(call.caller, name).topic for name in names]

    async def _take(self, call: ApiCall, deadline: float) -> LockedRecords:
        """Locks records as soon as the caller's quotas allow. Raises `Problem`, `ApiError`."""
        for quota in (QuotaKey.REQUEST_TIME, QuotaKey.FETCHED_BYTES):
            await self._until_within(call.caller, quota, deadline)
        quotas = self._cluster.services.quotas.client_quotas
        client = QuotaKey.FETCHED_BYTES, call.caller.principal.name, CLIENT_ID
        most = call.body.get("max", _DEFAULT_RECORDS)
        most_bytes = max(int(min(quotas.most_at_once(*client) or PAGE_BYTES, PAGE_BYTES)), 1)
        while True:
            topics = self._readable_topics(call)
            locked = await self._leaders.take(call.caller, call.path["group"], topics, most, most_bytes)
            self._charge(call.caller, QuotaKey.FETCHED_BYTES, locked.size)
            if locked.records or not locked.gaps:
                return locked

    async def _wait(self, call: ApiCall, member: QueueMember, deadline: float, locked: LockedRecords) -> LockedRecords:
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
                locked = await self._take(call, deadline)
        finally:
            member.polling.release()
        return locked

    async def _answer(self, caller: Caller, group_id: str, locked: LockedRecords) -> EncodedAnswer:
        shown: list[tuple[LockedRecord, Record, Mapping[str, Any]]] = []
        for name, same_topic in groupby(locked.records, lambda delivery: delivery.topic):
            deliveries = list(same_topic)
            records = await self._cluster.masks.masked(caller, name, [delivery.record for delivery in deliveries])
            shown += zip(deliveries, records, await self._cluster.decoder.decode(name, records), strict=True)
        answer = {
            "lock_ms": locked.lock_ms or self._cluster.services.shares.partitions.settings(group_id).delivery.lock_ms,
            "unavailable": [
                {"topic": name, "partition": index, "problem": problem}
                for (name, index), problem in sorted(locked.unavailable.items())
            ],
        }
        encode = partial(_encoded, answer, shown, ReceiptSigner(self._secret, group_id))
        return EncodedAnswer(await self._cluster.runtime.in_thread(encode) if shown else encode())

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
        try:
            return await self._charged(call.caller, self._acknowledge(call))
        finally:  # a quota delays only the answer, because locks would expire
            if seconds := self._charge(call.caller, QuotaKey.REQUEST_TIME, 0):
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
    answer: Mapping[str, Any], shown: Sequence[tuple[LockedRecord, Record, Mapping[str, Any]]], signer: ReceiptSigner
) -> bytes:
    """`shown`: each delivery, its record as the caller may see it, and the parts that schemas have decoded."""
    records = [
        {
            "receipt": signer.sign(delivery.receipt),
            "topic": delivery.topic,
            "partition": delivery.receipt.partition,
            "delivery_count": delivery.deliveries,
            **record_json(record),
            **({"decoded": decoded} if decoded else {}),
            **({"masked": True} if isinstance(record, MaskedRecord) else {}),
        }
        for delivery, record, decoded in shown
    ]
    return json.dumps({"records": records, **answer}).encode() + b"\n"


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
