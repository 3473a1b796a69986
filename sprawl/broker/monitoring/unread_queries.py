"""Answers group coordinators' queries about a group's unread records, and about open transactions.

Only brokers send these queries, and only for lagging groups.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.unread import (
    UNREAD,
    KeySample,
    NextRecord,
    OpenTransaction,
    ProducersQuery,
    RetentionFacts,
    TombstoneFacts,
    UnreadFacts,
    UnreadQuery,
    UnreadQuestion,
)
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.broker.groups.health.countdown import retention_facts
from sprawl.broker.partitions.key_sample import frequent_keys, shown_key
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.transactions.coordinator import TransactionCoordinator
from sprawl.storage.cleanup.log_retention import (
    SegmentExtent,
    extent_of,
    retention_hold_of,
    tombstones_kept_from,
)
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.records import headers

log: Final = logging.getLogger(__name__)

_READ_BYTES: Final = 16 * 1024
_PAGE_SECONDS: Final = 0.5
_QUESTIONS_PER_ITERATION: Final = 16


class UnreadQueries:
    def __init__(
        self,
        find: Callable[[str, int], Partition | None],
        tiered: Callable[[UUID, int, Sequence[int]], Awaitable[Sequence[SegmentExtent]]],
        transactions: TransactionCoordinator,
        runtime: Runtime,
        config: Callable[[], BrokerConfig],
        authorizer: Authorizer,
    ) -> None:
        """Creates the service. `tiered` returns the extents of a partition's uploaded segments around some offsets."""
        self._find = find
        self._tiered = tiered
        self._transactions = transactions
        self._config = config
        self._runtime = runtime
        self._authorizer = authorizer

    async def unread(self, requester: Requester, query: UnreadQuery) -> list[UnreadFacts | None]:
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        try:
            async with asyncio.timeout(UNREAD.seconds):  # local queries have no other timeout
                return [
                    await self._facts(part) async for part in cooperatively(query.questions, _QUESTIONS_PER_ITERATION)
                ]
        except TimeoutError:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "reading the records timed out") from None

    async def open_transactions(self, requester: Requester, query: ProducersQuery) -> list[OpenTransaction]:
        """Returns the unfinished transactions of some producers, as far as this node coordinates them."""
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        producers = set(query.producers)
        now_ms, coordinator = self._runtime.clock.agreed_ms(), self._transactions
        return [
            OpenTransaction(
                metadata.producer_id,
                name,
                coordinator.clients.get(name, ""),
                (now_ms - metadata.started_ms) / 1000,
                metadata.timeout_ms / 1000,
            )
            async for name, metadata in cooperatively(coordinator.unfinished())
            if metadata.producer_id in producers
        ]

    async def _facts(self, question: UnreadQuestion) -> UnreadFacts | None:
        partition = self._find(question.topic, question.partition)
        if partition is None or not partition.leading:
            return None
        first, on_disk = max(question.offset, partition.log.log_start_offset), partition.log.local_start_offset
        try:
            async with asyncio.timeout(_PAGE_SECONDS):
                chain = await self._tiered(
                    partition.topic_id, partition.index, (first, on_disk) if first < on_disk else ()
                )
        except (ApiError, TimeoutError) as problem:
            log.debug("%s: cannot read the tier's catalog, retrying at the next check: %r", partition, problem)
            return None
        next_record = keys = None
        try:
            if question.read_from is not None:
                next_record = await _next_record(partition, question.read_from)
            if question.wants_keys:
                keys = await self._keys(partition)
        except (ApiError, ProtocolError) as problem:
            log.debug("%s: cannot examine unread records, retrying at the next check: %s", partition, problem)
        stable = partition.last_stable_offset
        open_at = partition.log.producers.unstable.open
        return UnreadFacts(
            stable=stable,
            open_producer=next((producer for producer, first in islice(open_at.items(), 1) if first == stable), None),
            retention=self._retention(partition, question.offset, chain),
            next_record=next_record,
            tombstones=_tombstones(partition, question.offset),
            keys=keys,
            resets=partition.readers.resets(),
            starts=partition.readers.starts_at(question.offset),
        )

    def _retention(self, partition: Partition, offset: int, chain: Sequence[SegmentExtent]) -> RetentionFacts | None:
        here, config = partition.log, partition.config
        if here.segments.active.next_offset <= offset < partition.high_watermark:
            with suppress(ApiError):  # the record is in no segment then, and gets no countdown
                here.flusher.write_logged()
        now_ms = self._runtime.clock.wall_ms()
        local = [extent_of(segment, now_ms) for segment in here.segments.all]
        cold = [extent for extent in chain if here.log_start_offset < extent.next_offset <= here.local_start_offset]
        active = here.segments.active
        began_ms = active.first_timestamp if active.first_timestamp > 0 else active.created_ms
        return retention_facts(
            [*cold, *local],
            here.log_start_offset,
            offset,
            config,
            began_ms + config.closing_ms,
            retention_hold_of(here),
        )

    async def _keys(self, partition: Partition) -> KeySample:
        """Returns a partition's most frequent key, masked if necessary, and its share of the records.

        Raises `ApiError`, `ProtocolError`.
        """
        keys = await frequent_keys(partition, self._runtime.in_thread)
        if not keys:
            return KeySample(None, 0.0)
        return KeySample(shown_key(keys[0], self._config().sprawl_masked_fields), keys[0].records_share)


def _tombstones(partition: Partition, offset: int) -> TombstoneFacts | None:
    here, config = partition.log, partition.config
    if not config.compacts:
        return None
    spans = tuple(span for span in here.index.tombstones() if offset <= span.last_offset < here.log_end_offset)
    return TombstoneFacts(
        spans, config.delete_retention_ms, are_kept=tombstones_kept_from(here, table_end_offset=None) <= offset
    )


async def _next_record(partition: Partition, offset: int) -> NextRecord:
    """Finds the next record by reading a few batches. Raises `ApiError`, `ProtocolError`."""
    read = await partition.read(offset, _READ_BYTES, partition.high_watermark, minimum_one=True, with_aborted=True)
    markers_until = offset
    for _, header in headers(b"".join(read.buffers)):
        if header.is_control:
            markers_until = header.next_offset if header.base_offset <= markers_until else markers_until
        elif header.record_count and not any(
            aborted.producer_id == header.producer_id
            and aborted.first_offset <= header.base_offset < aborted.last_offset
            for aborted in read.aborted
        ):
            time_ms = header.max_timestamp if header.log_append_time else header.base_timestamp
            return NextRecord(max(header.base_offset, offset), time_ms, markers_until)
    return NextRecord(max(read.next_offset, offset), None, markers_until)
