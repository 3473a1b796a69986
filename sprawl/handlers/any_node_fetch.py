"""Fetch where every node answers for all of them (`sprawl.routing=any`): records from several leaders as one answer.

This node keeps the consumer's session for all partitions. In each round, it reads the partitions that it leads from its
own logs, and sends a fetch for the others to their leaders, which wait briefly for records. It answers after a round
with enough records or an error, or at the client's timeout.

Where `replica.selector.class` asks for it, records that this node has as an in-sync follower are read here (KIP-392).
Only the leader may answer that there are no records, or that an offset does not exist, because the consumer's next
request may reach a node with fewer records.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Callable, Iterable
from typing import Any, Final

from sprawl.handlers.forwarder import NOBODY, Forwarder
from sprawl.partitions.fetch_sessions import INITIAL_EPOCH, UNTOLD, FetchSession, Wanted
from sprawl.partitions.topic_traffic import TrafficByTopic
from sprawl.wire.client import ClientError
from sprawl.wire.dispatch import Outcome, RequestContext
from sprawl_protocol.batches import select
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)

_SHARE_WAIT_MS: Final = 100
"""Time for which another leader may wait for records. New records of other partitions are returned meanwhile."""
_GATHER_SECONDS: Final = 0.005
"""Time for which a response with records waits for those of other nodes."""
_TIMEOUT_MARGIN: Final = 3.0
_TOPIC_IDS_SINCE: Final = 13
_NO_SESSION_EPOCH: Final = -1
_NO_LEADER: Final = int(ErrorCode.NOT_LEADER_OR_FOLLOWER)
"""Consumers ask for the leader again. Java's `poll` would fail with LEADER_NOT_AVAILABLE."""
Has = Callable[[RequestContext, FetchRequest, Wanted], bool]


class AnyNodeFetch:
    def __init__(
        self,
        handler: Callable[[RequestContext, FetchRequest, bool], Outcome],
        session_of: Callable[[RequestContext, FetchRequest], FetchSession],
        forwarder: Forwarder,
        traffic: TrafficByTopic,
        has: Has | None = None,
    ) -> None:
        """`handler`: `FetchHandlers.fetch`. `session_of`: the session with all that a request wants. `has`: whether
        this node has records at an offset without leading the partition; None: the leader is asked for everything."""
        self._handler = handler
        self._session_of = session_of
        self._forwarder = forwarder
        self._traffic = traffic
        self._has = has

    def handle(self, context: RequestContext, request: FetchRequest) -> Any:
        if context.passed_on or context.peer is not None:
            return self._handler(context, request, True)
        if context.connection is not None:
            context.connection.takes_files = None  # the records of all nodes are looked at here
        return self._fetch(context, request)

    async def _fetch(self, context: RequestContext, request: FetchRequest) -> FetchResponse:
        session = self._session_of(context, request)
        all_wanted, sent_until = tuple(session.due), session.sent_until
        clock = self._forwarder.clock
        deadline = clock.monotonic() + max(request.max_wait_ms, 0) / 1000
        in_vain: set[Wanted] = set()
        while True:
            left_ms = int(max(deadline - clock.monotonic(), 0) * 1000)
            found = await self._round(context, request, all_wanted, min(left_ms, _SHARE_WAIT_MS), in_vain)
            size = sum(len(data.records or b"") for data in found.values())
            settled = any(data.error_code or data.diverging_epoch.epoch >= 0 for data in found.values())
            enough = size >= request.min_bytes or any(_has_more(wanted, found[wanted]) for wanted in all_wanted)
            left = deadline - clock.monotonic()
            if settled or enough or left <= 0 or not all_wanted:
                if session.sent_until is not sent_until:  # a later request has superseded this one
                    return FetchResponse(session_id=session.id)
                _keep_limits(request.max_bytes, found.items())
                return self._respond(session, found, context.api_version, request.session_epoch <= INITIAL_EPOCH)
            if size:
                await sleep(min(left, _SHARE_WAIT_MS / 1000))  # partitions with records do not wait for more

    def _respond(
        self, session: FetchSession, found: dict[Wanted, PartitionData], version: int, is_full: bool
    ) -> FetchResponse:
        """Leaves out partitions without news, unless the request `is_full`. All partitions stay due."""
        rows: dict[Wanted, PartitionData] = {}
        for wanted, row in found.items():
            is_known = (row.high_watermark, row.log_start_offset) == (wanted.told_high_watermark, wanted.told_log_start)
            if is_full or not is_known or row.records or row.error_code or row.diverging_epoch.epoch >= 0:
                rows[wanted] = row
                wanted.told_high_watermark = UNTOLD if row.error_code else row.high_watermark
                wanted.told_log_start = row.log_start_offset
                traffic = wanted.topic.traffic = self._traffic.of(wanted.topic.name, wanted.topic.id)
                traffic.bytes_out += len(row.records or b"")
                traffic.failed_fetches += row.error_code != 0
            if row.records:  # the next partition gets its turn
                session.due[wanted] = session.due.pop(wanted)
        return session.respond(rows, version, is_full=is_full)

    async def _round(
        self,
        context: RequestContext,
        request: FetchRequest,
        all_wanted: tuple[Wanted, ...],
        wait_ms: int,
        in_vain: set[Wanted],
    ) -> dict[Wanted, PartitionData]:
        """Returns the present data of each partition, and no news for those whose leader has not answered yet.

        `in_vain` collects partitions that were expected to have records and had none.
        """
        shares: dict[int, list[Wanted]] = {}
        near = {wanted for wanted in all_wanted if self._is_near(context, request, wanted, in_vain)}
        for wanted in all_wanted:
            leader = self._forwarder.node_id if wanted in near else self._leader(wanted)
            shares.setdefault(leader, []).append(wanted)
        found = {wanted: PartitionData(partition_index=wanted.place.partition, records=b"") for wanted in all_wanted}
        for wanted in shares.pop(NOBODY, ()):
            found[wanted].error_code = _NO_LEADER
        asked = [
            asyncio.create_task(self._share(node, context, request, share, wait_ms, found))
            for node, share in shares.items()
        ]
        try:
            if asked:
                _, waiting = await asyncio.wait(asked, return_when=asyncio.FIRST_COMPLETED)
                if waiting:
                    await asyncio.wait(waiting, timeout=_GATHER_SECONDS if _any(found) else None)
        finally:
            for task in asked:
                task.cancel()
        await asyncio.gather(*asked, return_exceptions=True)
        for task in asked:
            if not task.cancelled():
                task.result()
        for wanted in near:
            if found[wanted].error_code:
                in_vain.add(wanted)
                found[wanted] = PartitionData(partition_index=wanted.place.partition, records=b"")
        return found

    def _own_share(self, context: RequestContext, request: FetchRequest) -> Outcome:
        return self._handler(context, request, False)

    def _leader(self, wanted: Wanted) -> int:
        return self._forwarder.leader_of(wanted.topic.name, wanted.topic.id, wanted.place.partition)

    def _is_near(self, context: RequestContext, request: FetchRequest, wanted: Wanted, in_vain: set[Wanted]) -> bool:
        return (
            self._has is not None
            and wanted not in in_vain
            and self._leader(wanted) != self._forwarder.node_id
            and self._has(context, request, wanted)
        )

    async def _share(
        self,
        node: int,
        context: RequestContext,
        request: FetchRequest,
        share: list[Wanted],
        wait_ms: int,
        found: dict[Wanted, PartitionData],
    ) -> None:
        """Fetches one leader's partitions without a session, and puts their data into `found`."""
        by_id = context.api_version >= _TOPIC_IDS_SINCE
        topics: dict[Any, FetchTopic] = {}
        for wanted in share:
            key = wanted.topic.id if by_id else wanted.topic.name
            topic = topics.setdefault(key, FetchTopic(topic=wanted.topic.name, topic_id=wanted.topic.id))
            topic.partitions.append(wanted.place)
        asked = FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=request.max_bytes,
            isolation_level=request.isolation_level,
            session_epoch=_NO_SESSION_EPOCH,
            topics=list(topics.values()),
            rack_id=request.rack_id,
        )
        try:
            answer = await self._forwarder.ask(node, self._own_share, context, asked, wait_ms / 1000 + _TIMEOUT_MARGIN)
        except (ClientError, ApiError):
            for wanted in share:
                found[wanted].error_code = _NO_LEADER
            return
        keys = {(wanted.topic.id if by_id else wanted.topic.name, wanted.place.partition): wanted for wanted in share}
        for told in answer.responses:
            for data in told.partitions:
                asking = keys.get((told.topic_id if by_id else told.topic, data.partition_index))
                if asking is not None:
                    found[asking] = data


def _keep_limits(max_bytes: int, answers: Iterable[tuple[Wanted, PartitionData]]) -> None:
    """Removes the records beyond the request's limits, because each leader keeps them for itself alone.

    The client asks for these records again. Only the first batch of the whole response may be larger (KIP-74)."""
    size = 0
    for wanted, data in answers:
        more = len(data.records or b"")
        if size and (size + more > max_bytes or more > wanted.place.partition_max_bytes):
            data.records = b""
        else:
            size += more


def _has_more(wanted: Wanted, data: PartitionData) -> bool:
    """Returns True if the leader has committed more records, which did not fit."""
    if not data.records:
        return False
    records = memoryview(data.records)
    _, _, next_offset = select(records, wanted.place.fetch_offset, data.high_watermark, len(records), minimum_one=True)
    return next_offset < data.high_watermark


def _any(found: dict[Wanted, PartitionData]) -> bool:
    return any(data.error_code or len(data.records or b"") for data in found.values())
