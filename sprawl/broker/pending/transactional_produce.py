"""Holds transactional produce requests while the coordinator verifies their new partitions (KIP-890).

A producer's later requests wait behind its earlier ones, so that its batches stay in order. Other producers' requests
pass, even on the same connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.runtime.tasks import shielded
from sprawl.base.security.access import Authorizer, Operation, topic
from sprawl.base.security.reserved_names import check_transactional_id
from sprawl.base.wire.dispatch import Hangup, Outcome, RequestContext, response_of
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.transaction_verification import TransactionGuard, TransactionSupport
from sprawl.broker.routing.router import Router
from sprawl_protocol.batches import TRANSACTIONAL
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.message import Response
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, TopicProduceData
from sprawl_protocol.records import BatchHeader, read_header

Batches = Sequence[tuple[Partition, BatchHeader]]
UnservedPartitions = dict[tuple[str, UUID, int], ApiError]
"""The error of each partition that this broker did not serve when the request arrived, by name, topic ID and index.

The error applies even if the partition opens before the append, because the coordinator was not asked about it, and
clients do not retry an unverified batch.
"""

_ABORTABLE_SINCE: Final = 11
_ADDED_SINCE: Final = 12


class TransactionalProduce:
    def __init__(self, router: Router, authorizer: Authorizer, guard: TransactionGuard | None) -> None:
        """Creates the verification step of the Produce handler.

        Without a `guard`, partitions reject new transactions, because there is no coordinator to verify them.
        """
        self._router = router
        self._authorizer = authorizer
        self._guard = guard
        self._newest: dict[int, asyncio.Task[Outcome]] = {}
        """The latest waiting request of each producer ID, until its batches are appended."""

    def produce(
        self, context: RequestContext, request: ProduceRequest, append_request: Callable[[UnservedPartitions], Outcome]
    ) -> Outcome:
        """Calls `append_request` after the verification, or immediately if none is needed. Raises `ApiError`."""
        unserved: UnservedPartitions = {}
        append = partial(append_request, unserved)
        try:
            batches = self._transactional_batches(context, request, unserved)
        except ApiError as error:
            if request.acks == 0:
                raise Hangup(
                    f"a Produce request with acks=0 was rejected: {error.code.name}: {error.message}"
                ) from None
            raise

        if not batches or self._guard is None:
            return append()
        producer_id = batches[0][1].producer_id
        previous = self._newest.get(producer_id)
        if previous is None and not any(partition.must_verify(header) for partition, header in batches):
            return append()

        support = TransactionSupport.of_request(
            context.api_version, abortable_since=_ABORTABLE_SINCE, added_since=_ADDED_SINCE
        )
        waiting = asyncio.create_task(
            self._admit(self._guard, previous, request.transactional_id or "", batches, support, append),
            name="verify transaction",
        )
        self._newest[producer_id] = waiting
        waiting.add_done_callback(lambda done: self._done(producer_id, done))
        return self._answer(waiting, request.acks)

    def _transactional_batches(
        self, context: RequestContext, request: ProduceRequest, unserved: UnservedPartitions
    ) -> Batches:
        """Returns the batches that may be appended, and fills `unserved`. Raises `ApiError`."""
        name = request.transactional_id or ""
        sent = [
            (topic_data, data, header)
            for topic_data in request.topic_data
            for data in topic_data.partition_data
            if (header := _header_of(data)) is not None
        ]
        if not sent:
            return []

        check_transactional_id(self._authorizer, context, name)
        batches = [
            (partition, header)
            for topic_data, data, header in sent
            if (partition := self._partition(context, topic_data, data.index, unserved)) is not None
        ]

        producers = {(header.producer_id, header.producer_epoch) for _, header in batches}
        if len(producers) > 1:
            raise ApiError(
                ErrorCode.INVALID_PRODUCER_ID_MAPPING,
                f"the request has batches of {len(producers)} producers, but one transactional ID",
            )
        return batches

    def _partition(
        self, context: RequestContext, topic_data: TopicProduceData, index: int, unserved: UnservedPartitions
    ) -> Partition | None:
        """Returns the partition, or None if this client may not write to it here."""
        name = self._router.topic_name(topic_data.name, topic_data.topic_id)
        if name and not self._authorizer.authorize(context, Operation.WRITE, topic(name)):
            return None
        try:
            return self._router.find(topic_data.name, topic_data.topic_id, index)
        except ApiError as error:
            unserved[topic_data.name, topic_data.topic_id, index] = error
            return None

    async def _admit(
        self,
        guard: TransactionGuard,
        previous: asyncio.Task[Outcome] | None,
        transactional_id: str,
        batches: Batches,
        support: TransactionSupport,
        append: Callable[[], Outcome],
    ) -> Outcome:
        if previous is not None:
            await asyncio.wait({previous})
        await guard.admit(transactional_id, batches, support)
        return append()

    async def _answer(self, waiting: asyncio.Task[Outcome], acks: int) -> Response | None:
        """Responds once the records are appended. If the client disconnects, they are dropped, except with acks=0."""
        return await response_of(await (shielded(waiting) if acks == 0 else waiting))

    def _done(self, producer_id: int, done: asyncio.Task[Outcome]) -> None:
        if self._newest.get(producer_id) is done:
            del self._newest[producer_id]


def _header_of(data: PartitionProduceData) -> BatchHeader | None:
    """Returns a transactional batch's header, and otherwise None. `append` rejects a corrupt batch."""
    try:
        header = read_header(data.records or b"")
    except ProtocolError:
        return None
    return header if header.attributes & TRANSACTIONAL and header.producer_id >= 0 else None
