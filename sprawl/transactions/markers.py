"""The markers that partitions still need after the decision on a transaction, and the answers of partition leaders.

`MarkerSender` sends the markers. All else is pure.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import Final

from sprawl.quorum.image import MetadataImage
from sprawl.quorum.voters import NOBODY
from sprawl.runtime.pauses import pause_after
from sprawl.transactions.metadata import ProducerIdentity, TransactionPartition, TransactionProtocol, indexes_by_topic
from sprawl.transactions.node_batches import NodeBatches
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    TopicPartitionIndexes,
    WritableTxnMarker,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

_ENDED: Final = frozenset(
    {
        ErrorCode.NONE,
        # The partition has seen a newer epoch of the producer, so that this transaction cannot be open there.
        ErrorCode.INVALID_PRODUCER_EPOCH,
    }
)
"""Answers after which a partition needs no marker. All others are answered by another attempt."""


@dataclass(eq=False, slots=True)
class PendingMarkers:
    """The markers of one decided transaction."""

    transactional_id: str
    identity: ProducerIdentity
    commit: bool
    protocol: TransactionProtocol
    coordinator_epoch: int
    remaining: set[TransactionPartition]
    """The partitions that have no marker yet."""
    all_written: Callable[[], None]
    """Is called once no partition remains, unless the markers are cancelled."""
    attempts: int = 0
    """Number of times that markers had to be sent again."""
    settled: bool = False
    """True if no marker is to be sent any more."""

    def cancel(self) -> None:
        """This node no longer coordinates the transaction. The next coordinator sends all markers again."""
        self.settled = True

    def written(self, partitions: Iterable[TransactionPartition]) -> None:
        """These partitions need no marker any more."""
        self.remaining.difference_update(partitions)
        if not self.remaining and not self.settled:
            self.settled = True
            self.all_written()


LeaderMarkers = tuple[PendingMarkers, Collection[TransactionPartition]]
"""The markers of a transaction for one leader, with the partitions that it leads."""


def request_of(batch: Sequence[LeaderMarkers]) -> WriteTxnMarkersRequest:
    return WriteTxnMarkersRequest(
        markers=[
            WritableTxnMarker(
                producer_id=markers.identity.producer_id,
                producer_epoch=markers.identity.epoch,
                transaction_result=markers.commit,
                topics=[
                    TopicPartitionIndexes(name=name, partition_indexes=indexes)
                    for name, indexes in indexes_by_topic(partitions).items()
                ],
                coordinator_epoch=markers.coordinator_epoch,
                transaction_version=int(markers.protocol),
            )
            for markers, partitions in batch
        ]
    )


def answers_of(
    batch: Sequence[LeaderMarkers], response: WriteTxnMarkersResponse
) -> Iterator[tuple[PendingMarkers, dict[TransactionPartition, ErrorCode]]]:
    """Yields the answer for each partition. A partition that the response leaves out has UNKNOWN_SERVER_ERROR."""
    for (markers, partitions), result in zip_longest(batch, response.markers[: len(batch)]):
        codes = {
            TransactionPartition(topic.name, partition.partition_index): ErrorCode(partition.error_code)
            for topic in (() if result is None else result.topics)
            for partition in topic.partitions
        }
        yield markers, {partition: codes.get(partition, ErrorCode.UNKNOWN_SERVER_ERROR) for partition in partitions}


def needs_no_marker(answer: ErrorCode) -> bool:
    """False if the marker must be sent again."""
    return answer in _ENDED


log: Final = logging.getLogger(__name__)

_TRANSACTIONS_PER_REQUEST: Final = 100
_LONGEST_PAUSE_MS: Final = 1000
_WARN_EVERY: Final = 20
"""Attempts, which are a second apart by then."""


AskLeader = Callable[[int, WriteTxnMarkersRequest, str], Awaitable[WriteTxnMarkersResponse]]
"""Takes the node, the request and a lane. Requests in different lanes do not wait for each other.

Raises `ClientError`, `ApiError`.
"""


class MarkerSender:
    """Sends markers of decided transactions to the leaders of their partitions, until each partition has one.

    The markers for one leader travel together, and a dead leader delays only its own partitions. A marker that was not
    written is sent again, to the leader that the partition then has. Partitions of deleted topics need no marker.
    """

    def __init__(self, image: Callable[[], MetadataImage], ask: AskLeader, retry_ms: int) -> None:
        self._image = image
        self._ask = ask
        self._retry_ms = retry_ms
        self._batches = NodeBatches("markers", self._send_batch, _TRANSACTIONS_PER_REQUEST)
        self._stopped = False

    async def stop(self) -> None:
        self._stopped = True
        await self._batches.stop()

    def send(self, markers: PendingMarkers) -> None:
        """Returns at once. `markers` reports when all are written."""
        self._route(markers, tuple(markers.remaining))

    def _route(self, markers: PendingMarkers, partitions: Iterable[TransactionPartition]) -> None:
        if self._stopped or markers.settled:
            return
        topics = self._image().topics
        deleted: list[TransactionPartition] = []
        by_leader: dict[int, list[TransactionPartition]] = {}
        for partition in partitions:
            topic = topics.get(partition.topic)
            if topic is None or partition.partition >= len(topic.partitions):
                log.info("%s: %s was deleted and needs no marker", markers.transactional_id, partition)
                deleted.append(partition)
                continue
            by_leader.setdefault(topic.partitions[partition.partition].leader, []).append(partition)
        for leader, led in by_leader.items():
            if leader == NOBODY:
                self._route_later(markers, led, "no leader")
            else:
                self._batches.put(leader, (markers, led))
        markers.written(deleted)

    def _route_later(self, markers: PendingMarkers, partitions: Iterable[TransactionPartition], reason: str) -> None:
        pause = pause_after(markers.attempts, self._retry_ms, _LONGEST_PAUSE_MS)
        markers.attempts += 1
        if markers.attempts % _WARN_EVERY == 0:
            log.warning(
                "%s: no marker in %s after %d attempts, retrying; read_committed consumers wait there: %s",
                markers.transactional_id,
                ", ".join(map(str, partitions)),
                markers.attempts,
                reason,
            )
        asyncio.get_running_loop().call_later(pause / 1000, self._route, markers, partitions)

    async def _send_batch(self, node_id: int, lane: str, items: list[LeaderMarkers]) -> None:
        batch = [item for item in items if not item[0].settled]
        if not batch:
            return
        try:
            response = await self._ask(node_id, request_of(batch), lane)
        except (ClientError, ApiError) as problem:
            for markers, partitions in batch:
                self._route_later(markers, partitions, f"node {node_id}: {problem}")
            return
        for markers, answers in answers_of(batch, response):
            refused = {partition: answer for partition, answer in answers.items() if not needs_no_marker(answer)}
            if refused:
                self._route_later(markers, tuple(refused), next(iter(refused.values())).name)
            markers.written(answers.keys() - refused.keys())
