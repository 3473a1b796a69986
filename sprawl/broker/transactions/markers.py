"""Tracks the markers that partitions still need after a transaction is decided. Only `MarkerSender` does I/O.

A request that has timed out may still arrive. If the producer's epoch has not changed, its marker would end a later
transaction in only one partition. A leader therefore rejects markers that were sent to another leader epoch, and those
older than a request that replaced them (`MarkerFence`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import zip_longest
from typing import Final
from uuid import UUID

from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.wire.client import ClientError
from sprawl.broker.transactions import topic_ids
from sprawl.broker.transactions.metadata import (
    ProducerIdentity,
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
    TransactionStatus,
    indexes_by_topic,
)
from sprawl.broker.transactions.node_batches import NodeBatches
from sprawl.broker.transactions.topic_ids import WireName, with_recreated_topics
from sprawl.cluster.metadata.deleted_topics import find_kept
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.voters import NOBODY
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
"""Results after which a partition needs no marker. All others cause a retry."""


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
    owe: Callable[[UUID], None] | None = None
    """Called with a deleted topic that can be restored. If None, the markers wait for the topic."""
    decided_ms: int = -1
    """The timestamp of all markers. With -1, each leader uses its own time."""
    attempts: int = 0
    """Number of times that markers had to be sent again."""
    settled: bool = False
    """True once all markers are written, or sending was cancelled."""

    @classmethod
    def of(
        cls,
        transactional_id: str,
        decision: TransactionMetadata,
        coordinator_epoch: int,
        all_written: Callable[[], None],
    ) -> PendingMarkers:
        return cls(
            transactional_id,
            decision.identity,
            commit=decision.status is TransactionStatus.PREPARE_COMMIT,
            protocol=decision.protocol,
            coordinator_epoch=coordinator_epoch,
            remaining=set(decision.partitions),
            all_written=all_written,
            decided_ms=decision.updated_ms,
        )

    def cancel(self) -> None:
        """Stops sending, because this broker is no longer the coordinator. Its successor resends all markers."""
        self.settled = True

    def written(self, partitions: Iterable[TransactionPartition]) -> None:
        """Marks these partitions as no longer needing a marker."""
        self.remaining.difference_update(partitions)
        if not self.remaining and not self.settled:
            self.settled = True
            self.all_written()


LeaderMarkers = tuple[PendingMarkers, Collection[TransactionPartition]]
"""The markers of a transaction for one leader, with the partitions that it leads."""


def _encode_marker(
    markers: PendingMarkers, partitions: Iterable[TransactionPartition], image: MetadataImage, wire_name: WireName
) -> WritableTxnMarker:
    epochs: dict[tuple[str, int], int] = {}
    for partition in partitions:
        live = image.partition(partition.topic_id, partition.partition)
        epochs[wire_name(partition), partition.partition] = -1 if live is None else live.leader_epoch
    topics = indexes_by_topic(epochs)
    return WritableTxnMarker(
        producer_id=markers.identity.producer_id,
        producer_epoch=markers.identity.epoch,
        transaction_result=markers.commit,
        topics=[TopicPartitionIndexes(name=name, partition_indexes=indexes) for name, indexes in topics.items()],
        coordinator_epoch=markers.coordinator_epoch,
        transaction_version=int(markers.protocol),
        leader_epochs=[epochs[name, index] for name, indexes in topics.items() for index in indexes],
        decided_ms=markers.decided_ms,
    )


class MarkerFence:
    """Detects marker requests that their sender may have abandoned."""

    def __init__(self) -> None:
        self._highest_epochs: dict[int, int] = {}
        """The highest sender epoch of each node."""

    def check(self, node_id: int, sender_epoch: int) -> None:
        """Rejects markers with a stale sender epoch. Raises `ApiError`.

        Brokers of earlier releases send the epoch -1, which always passes.
        """
        if 0 <= sender_epoch < self._highest_epochs.get(node_id, -1):
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"broker {node_id} has sent newer transaction markers: retry")
        self._highest_epochs[node_id] = max(sender_epoch, self._highest_epochs.get(node_id, -1))


def marker_results(
    batch: Sequence[LeaderMarkers], response: WriteTxnMarkersResponse, wire_name: WireName
) -> Iterator[tuple[PendingMarkers, dict[TransactionPartition, ErrorCode]]]:
    """Yields the result for each partition. A partition that the response leaves out has UNKNOWN_SERVER_ERROR."""
    for (markers, partitions), result in zip_longest(batch, response.markers[: len(batch)]):
        codes = {
            (topic.name, partition.partition_index): ErrorCode(partition.error_code)
            for topic in (() if result is None else result.topics)
            for partition in topic.partitions
        }
        yield (
            markers,
            {
                partition: codes.get((wire_name(partition), partition.partition), ErrorCode.UNKNOWN_SERVER_ERROR)
                for partition in partitions
            },
        )


def needs_no_marker(code: ErrorCode) -> bool:
    """Returns whether this result is final, so that the marker is not resent."""
    return code in _ENDED


log: Final = logging.getLogger(__name__)

_TRANSACTIONS_PER_REQUEST: Final = 100
_MAX_BACKOFF_MS: Final = 1000
_WARN_EVERY: Final = 20
"""Attempts between warnings. By then, attempts are one second apart."""
_EPOCHS_PER_OFFSET: Final = 1 << 24
"""Sender epochs begin at the metadata offset times this, so that they also grow when the sending node restarts."""


AskLeader = Callable[[int, WriteTxnMarkersRequest, str], Awaitable[WriteTxnMarkersResponse]]
"""Sends a request to a broker over a channel. Requests in different channels do not block each other.

Raises `ClientError`, `ApiError`.
"""


class MarkerSender:
    """Sends markers of decided transactions to the leaders of their partitions, until each partition has one.

    The markers for one leader travel together, and a dead leader delays only its own partitions. A marker that was not
    written is sent again, to the leader that the partition then has. Partitions of topics that are gone for
    good need no marker.
    """

    def __init__(self, image: Callable[[], MetadataImage], ask: AskLeader, retry_ms: int) -> None:
        self._image = image
        self._send_request = ask
        self._retry_ms = retry_ms
        self._batches = NodeBatches("markers", self._send_batch, _TRANSACTIONS_PER_REQUEST)
        self._awaiting_undelete: list[LeaderMarkers] = []
        """Markers for soft-deleted topics, which wait until the topic is undeleted or purged."""
        self._sender_epochs: dict[int, int] = {}
        """The current sender epoch for each destination broker."""
        self._stopped = False

    async def stop(self) -> None:
        self._stopped = True
        await self._batches.stop()

    def image_changed(self, old: MetadataImage | None, new: MetadataImage) -> None:
        if old is None or old.maps_version != new.maps_version:
            waiting, self._awaiting_undelete = self._awaiting_undelete, []
            for markers, partitions in waiting:
                asyncio.get_running_loop().call_soon(self._route, markers, partitions)

    def targets(self, partitions: Iterable[TransactionPartition]) -> set[TransactionPartition]:
        """Returns the partitions that need a marker: the given ones, and those of recreated topics."""
        return with_recreated_topics(self._image(), partitions)

    def send(self, markers: PendingMarkers) -> None:
        """Starts sending, and returns immediately. `markers` reports when all are written."""
        self._route(markers, tuple(markers.remaining))

    def _route(self, markers: PendingMarkers, partitions: Iterable[TransactionPartition]) -> None:
        if self._stopped or markers.settled:
            return
        image = self._image()
        deleted: list[TransactionPartition] = []
        kept: list[TransactionPartition] = []
        by_leader: dict[int, list[TransactionPartition]] = {}
        for partition in partitions:
            live = image.partition(partition.topic_id, partition.partition)
            if live is not None:
                by_leader.setdefault(live.leader, []).append(partition)
            elif find_kept(image, partition.topic_id) is not None:
                kept.append(partition)
            else:
                log.info("%s: %s was deleted and needs no marker", markers.transactional_id, partition)
                deleted.append(partition)
        for leader, led in by_leader.items():
            if leader == NOBODY:
                self._route_later(markers, led, "no leader")
            else:
                self._batches.put(leader, (markers, led))
        if markers.owe is not None:
            for topic_id in sorted({partition.topic_id for partition in kept}):
                markers.owe(topic_id)
        elif kept:
            self._awaiting_undelete.append((markers, kept))
        markers.written(deleted)

    def _route_later(self, markers: PendingMarkers, partitions: Iterable[TransactionPartition], reason: str) -> None:
        backoff_ms = backoff_delay(markers.attempts, self._retry_ms, _MAX_BACKOFF_MS)
        markers.attempts += 1
        if markers.attempts % _WARN_EVERY == 0:
            log.warning(
                "%s: cannot write the transaction marker to %s after %d attempts, which blocks read_committed "
                "consumers; retrying: %s",
                markers.transactional_id,
                ", ".join(map(str, partitions)),
                markers.attempts,
                reason,
            )
        asyncio.get_running_loop().call_later(backoff_ms / 1000, self._route, markers, partitions)

    async def _send_batch(self, node_id: int, channel: str, items: list[LeaderMarkers]) -> None:
        batch = [item for item in items if not item[0].settled]
        if not batch:
            return
        image = self._image()
        wire_name = partial(topic_ids.wire_name, image)
        request = WriteTxnMarkersRequest(
            markers=[_encode_marker(markers, partitions, image, wire_name) for markers, partitions in batch],
            sender_epoch=self._sender_epochs.setdefault(node_id, image.offset * _EPOCHS_PER_OFFSET),
        )
        try:
            response = await self._send_request(node_id, request, channel)
        except (ClientError, ApiError) as problem:
            self._sender_epochs[node_id] += 1
            for markers, partitions in batch:
                self._route_later(markers, partitions, f"broker {node_id}: {problem}")
            return
        for markers, codes in marker_results(batch, response, wire_name):
            failed = {partition: code for partition, code in codes.items() if not needs_no_marker(code)}
            if failed:
                self._route_later(markers, tuple(failed), next(iter(failed.values())).name)
            markers.written(codes.keys() - failed.keys())
