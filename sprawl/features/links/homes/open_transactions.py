"""Aborts the source's open transactions in promoted topics, because no local coordinator owns them."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Callable, Sequence
from typing import Final

from sprawl.base.client.topic_client import LATEST, BrokerRequests, Leader, check, offsets_of
from sprawl.base.runtime import Clock
from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.features.links.changes import linked_topic
from sprawl.features.links.producer_ids import may_be_own
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    ProducerState,
    TopicPartitionIndexes,
    WritableTxnMarker,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

_TIMEOUT_SECONDS: Final = 10.0
_BACKOFF_SECONDS: Final = 0.1
_MAX_CONCURRENT_PARTITIONS: Final = 50


async def abort_open(
    image: Callable[[], MetadataImage], topics: Sequence[str], nodes: BrokerRequests, clock: Clock
) -> dict[str, str]:
    """Aborts the source's open transactions in those topics that are promoted. Returns the reason for each failure."""
    until = clock.monotonic() + _TIMEOUT_SECONDS
    promoted = [topic for topic in topics if linked_topic(image(), topic).is_promoted]
    left = [(topic, partition.index) for topic in promoted for partition in image().topics[topic].partitions]
    reasons: dict[str, str] = {}
    while left and clock.monotonic() < until:
        places, left = left[:_MAX_CONCURRENT_PARTITIONS], left[_MAX_CONCURRENT_PARTITIONS:]
        problems = await asyncio.gather(*(_abort(image(), *place, nodes) for place in places))
        if failed := {place: problem for place, problem in zip(places, problems, strict=True) if problem}:
            left += failed
            reasons |= {topic: problem for (topic, _), problem in failed.items()}
            await sleep(_BACKOFF_SECONDS)
    return {topic: reasons.get(topic, f"not reached within {_TIMEOUT_SECONDS:g} s") for topic, _ in left}


async def _abort(image: MetadataImage, topic: str, index: int, nodes: BrokerRequests) -> str | None:
    """Returns the reason why a transaction of the source may still be open in the partition; None if none is."""
    ends = linked_topic(image, topic).ends
    if index >= len(ends):
        return None  # the partition was added, or the topic was deleted, after the promotion
    partition = image.topics[topic].partitions[index]
    place = [TopicPartitionIndexes(name=topic, partition_indexes=[index])]
    try:
        bounds = await offsets_of(nodes, {(topic, index): Leader(partition.leader, partition.leader_epoch)}, LATEST)
        # In its former epoch, the leader may still copy the beginning of a transaction.
        check(bounds[topic, index].error_code, f"partition {index} has no leader in its new epoch")
        answer = await nodes.ask(DescribeProducersRequest(topics=place), DescribeProducersResponse, partition.leader)
        (described,) = answer.topics[0].partitions
        check(described.error_code, f"partition {index} did not report its producers")
        markers = [
            _marker(producer, place)
            for producer in described.active_producers
            if producer.current_txn_start_offset >= 0
            and (producer.current_txn_start_offset < ends[index] or not may_be_own(image, producer.producer_id))
        ]
        if not markers:
            return None
        written = await nodes.ask(WriteTxnMarkersRequest(markers=markers), WriteTxnMarkersResponse, partition.leader)
        for marker in written.markers:
            check(marker.topics[0].partitions[0].error_code, f"partition {index} rejected a transaction marker")
    except (ApiError, ClientError) as problem:
        return str(problem)
    return None


def _marker(producer: ProducerState, place: Sequence[TopicPartitionIndexes]) -> WritableTxnMarker:
    return WritableTxnMarker(
        producer_id=producer.producer_id,
        producer_epoch=producer.producer_epoch,
        transaction_result=False,
        topics=list(place),
        coordinator_epoch=max(0, producer.coordinator_epoch),  # none is known before the first marker
    )
