"""Verifies with the transaction coordinator that a partition belongs to a transaction (KIP-890).

A leader does this before it appends a transaction's first batch. Checks for the same coordinator are batched into
AddPartitionsToTxn requests of version 4 or later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.wire.client import ClientError
from sprawl.broker.transactions import topic_ids
from sprawl.broker.transactions.metadata import TransactionPartition, indexes_by_topic
from sprawl.broker.transactions.node_batches import NodeBatches
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.voters import NOBODY
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
)

_TRANSACTIONS_PER_REQUEST: Final = 200

TopicPartition = tuple[str, int, UUID]
PendingVerification = tuple[AddPartitionsToTxnTransaction, asyncio.Future[Mapping[tuple[str, int], ErrorCode]]]


AskCoordinator = Callable[[int, AddPartitionsToTxnRequest, str], Awaitable[AddPartitionsToTxnResponse]]
"""Sends a request to a broker over a channel. Requests in different channels do not block each other.

Raises `ClientError`, `ApiError`.
"""


class CoordinatorClient:
    """Implements `TransactionVerifier` of `sprawl.broker.partitions.transaction_verification`."""

    def __init__(
        self, coordinator_of: Callable[[str], int | None], ask: AskCoordinator, image: Callable[[], MetadataImage]
    ) -> None:
        """Creates the verifier. `coordinator_of` returns the coordinator of a transactional ID, if any."""
        self._coordinator_of = coordinator_of
        self._send_request = ask
        self._image = image
        self._batches: NodeBatches[PendingVerification] = NodeBatches(
            "verification", self._send_batch, _TRANSACTIONS_PER_REQUEST
        )

    async def stop(self) -> None:
        await self._batches.stop()

    async def verify(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Sequence[TopicPartition],
        *,
        add: bool,
    ) -> Mapping[TopicPartition, ErrorCode]:
        """Returns the partitions that may not be written to, each with its error. Raises `ApiError`."""
        node_id = self._coordinator_of(transactional_id)
        if node_id is None or node_id == NOBODY:
            raise ApiError(
                ErrorCode.COORDINATOR_NOT_AVAILABLE,
                f"transactional ID {transactional_id!r} currently has no coordinator",
            )
        wire_name = partial(topic_ids.wire_name, self._image())
        on_wire = {partition: (wire_name(TransactionPartition(*partition)), partition[1]) for partition in partitions}
        topics = indexes_by_topic(on_wire.values())
        transaction = AddPartitionsToTxnTransaction(
            transactional_id=transactional_id,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            verify_only=not add,
            topics=[AddPartitionsToTxnTopic(name=name, partitions=indexes) for name, indexes in topics.items()],
        )
        future: asyncio.Future[Mapping[tuple[str, int], ErrorCode]] = asyncio.get_running_loop().create_future()
        self._batches.put(node_id, (transaction, future))
        errors = await future
        return {partition: errors[sent] for partition, sent in on_wire.items() if sent in errors}

    async def _send_batch(self, node_id: int, channel: str, verifications: list[PendingVerification]) -> None:
        waiting = [entry for entry in verifications if not entry[1].done()]
        try:
            request = AddPartitionsToTxnRequest(transactions=[transaction for transaction, _ in waiting])
            response = await self._send_request(node_id, request, channel)
            if response.error_code:
                raise ApiError(
                    ErrorCode(response.error_code), f"broker {node_id} rejected the transaction verification request"
                )
            if len(response.results_by_transaction) != len(waiting):
                raise ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"broker {node_id} returned an incomplete response")
        except (ClientError, ApiError) as problem:
            code = problem.code if isinstance(problem, ApiError) else ErrorCode.NETWORK_EXCEPTION
            for _, future in waiting:
                if not future.done():
                    future.set_exception(ApiError(code, f"the transaction coordinator does not respond: {problem}"))
            return
        for (_, future), result in zip(waiting, response.results_by_transaction, strict=True):
            if not future.done():
                future.set_result(
                    {
                        (topic.name, partition.partition_index): ErrorCode(partition.partition_error_code)
                        for topic in result.topic_results
                        for partition in topic.results_by_partition
                        if partition.partition_error_code
                    }
                )
