"""Prevents producer ID collisions between two clusters, both of which count from 0.

A broker would treat two producers with the same ID as one, and drop the second one's records as duplicates. The first
link therefore moves this cluster's IDs to a separate range. Running producers keep their *older* IDs until they
restart.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from sprawl.base.contract.link_calls import LowProducer
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.cluster.metadata.features import LINKS, UNIQUE_PRODUCERS_SINCE
from sprawl.cluster.metadata.image import MetadataImage

if TYPE_CHECKING:
    from sprawl.broker.partitions.partition import Partition

RANGE: Final = 2**32
"""The size of each cluster's producer ID range. Kafka, and IDs from before the first link, use the first range."""
_ACTIVE_MINUTES: Final = 10


def first_producer_id(cluster_id: str) -> int:
    """Returns the beginning of this cluster's own producer ids. They stay below 2^53, for JSON."""
    number = int.from_bytes(hashlib.sha256(cluster_id.encode()).digest()[:8], "big")
    return (1 + number % (2**21 - 1)) * RANGE


def has_older_ids(image: MetadataImage) -> bool:
    """Returns True if this cluster allocated producer IDs before its first link."""
    level = image.features.get(LINKS)
    return level < UNIQUE_PRODUCERS_SINCE if level else 0 < image.next_producer_id < RANGE


def may_be_own(image: MetadataImage, producer_id: int) -> bool:
    """Returns True if this cluster may have allocated the ID."""
    if producer_id < RANGE:
        return has_older_ids(image)
    return first_producer_id(image.cluster_id) <= producer_id < image.next_producer_id


async def low_ids(partitions: Iterable[Partition], now_ms: int) -> list[LowProducer]:
    """Returns the producers with IDs in the first range: all of them in linked topics, and the active ones
    elsewhere.
    """
    producers: dict[tuple[str, int], LowProducer] = {}
    async for partition in cooperatively(list(partitions)):
        is_linked = bool(partition.config.sprawl_link or partition.config.sprawl_link_promoted)
        for number, state in partition.log.producers.items() if partition.leading else ():
            if number < RANGE and (is_linked or not state.is_idle_since(now_ms - _ACTIVE_MINUTES * 60_000)):
                transactional = state.coordinator_epoch >= 0 or state.transaction_start >= 0
                producers[partition.topic, number] = LowProducer(partition.topic, number, is_linked, transactional)
    return list(producers.values())


def producer_id_collisions(producers: Sequence[LowProducer], topics: Iterable[str]) -> dict[str, str]:
    """Returns the mirrors in which a producer's ID collides with that of an active local producer."""
    own = {producer.id: producer for producer in producers if not producer.linked}
    mirrors = set(topics)
    return {
        producer.topic: (
            f"the source has a producer with the same ID as {_restart_advice(own[producer.id])}, or use --force"
        )
        for producer in producers
        if producer.topic in mirrors and producer.id in own
    }


def why_not_forwarded(producers: Sequence[LowProducer]) -> str | None:
    """Returns the reason why writes cannot be forwarded yet. Ignores transactions, which are never forwarded."""
    own = next((producer for producer in producers if not producer.linked and not producer.transactional), None)
    return None if own is None else f"The source may allocate the same ID as that of {_restart_advice(own)}."


def _restart_advice(producer: LowProducer) -> str:
    advice = "give it another transactional ID" if producer.transactional else "restart it"
    return (
        f"producer {producer.id} of the topic {producer.topic} in this cluster, which got its ID before the first "
        "link was created: "
        f"{advice} and wait {_ACTIVE_MINUTES} minutes"
    )
