"""Aborts transactions of a source that are open in promoted topics, because no coordinator here knows them."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Callable, Sequence
from typing import Final

from sprawl.links.changes import linked_topic
from sprawl.links.producer_ids import may_be_own
from sprawl.quorum.image import MetadataImage
from sprawl.routing.topic_client import LATEST, BrokerRequests, Leader, offsets_of
from sprawl.runtime import Clock
from sprawl.wire.client import ClientError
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

_SECONDS: Final = 10.0
_PAUSE: Final = 0.1
_AT_ONCE: Final = 50


async def abort_open(
    image: Callable[[], MetadataImage], topics: Sequence[str], nodes: BrokerRequests, clock: Clock
) -> set[str]:
    """Writes abort markers to those of the topics that are promoted. Returns topics for which that failed."""
    until = clock.monotonic() + _SECONDS
    promoted = [topic for topic in topics if linked_topic(image(), topic).is_promoted]
    left = [(topic, partition.index) for topic in promoted for partition in image().topics[topic].partitions]
    while left and clock.monotonic() < until:
        places, left = left[:_AT_ONCE], left[_AT_ONCE:]
        done = await asyncio.gather(*(_abort(image(), *place, nodes) for place in places))
        if not all(done):
            left += [place for place, ended in zip(places, done, strict=True) if not ended]
            await sleep(_PAUSE)
    return {topic for topic, _ in left}


async def _abort(image: MetadataImage, topic: str, index: int, nodes: BrokerRequests) -> bool:
    """Returns True if no transaction of the source is open in the partition any more."""
    ends = linked_topic(image, topic).ends
    if index >= len(ends):
        return True  # the partition was added, or the topic was deleted, after the promotion
    partition = image.topics[topic].partitions[index]
    place = [TopicPartitionIndexes(name=topic, partition_indexes=[index])]
    try:
        bounds = await offsets_of(nodes, {(topic, index): Leader(partition.leader, partition.leader_epoch)}, LATEST)
        if bounds[topic, index].error_code:
            return False  # in its former epoch, the leader may still copy the beginning of a transaction
        answer = await nodes.ask(DescribeProducersRequest(topics=place), DescribeProducersResponse, partition.leader)
        (described,) = answer.topics[0].partitions
        markers = [
            _marker(producer, place)
            for producer in described.active_producers
            if producer.current_txn_start_offset >= 0
            and (producer.current_txn_start_offset < ends[index] or not may_be_own(image, producer.producer_id))
        ]
        if described.error_code or not markers:
            return not described.error_code
        written = await nodes.ask(WriteTxnMarkersRequest(markers=markers), WriteTxnMarkersResponse, partition.leader)
    except (ApiError, ClientError):
        return False
    return not any(marker.topics[0].partitions[0].error_code for marker in written.markers)


def _marker(producer: ProducerState, place: Sequence[TopicPartitionIndexes]) -> WritableTxnMarker:
    return WritableTxnMarker(
        producer_id=producer.producer_id,
        producer_epoch=producer.producer_epoch,
        transaction_result=False,
        topics=list(place),
        coordinator_epoch=max(0, producer.coordinator_epoch),  # none is known before the first marker
    )
