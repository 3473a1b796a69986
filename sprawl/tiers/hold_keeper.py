"""Keeps reassignments from removing replicas whose records the bucket lacks. Runs on the controller.

A new replica starts at the tier's end, so it is in sync without the records in the tier's gaps. A hold
(`cluster/metadata/replica_holds.py`) delays the end of a reassignment until the bucket has those records.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Mapping
from functools import partial
from typing import Final

from sprawl.base.contract.buckets import Region, ReplicaHold
from sprawl.base.contract.fields import with_fields
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.cluster.controller.elections import leadership_rules
from sprawl.cluster.controller.handover import Handovers
from sprawl.cluster.controller.leadership import is_active, partition_change
from sprawl.cluster.metadata.buckets import BucketBinding, bucket_binding
from sprawl.cluster.metadata.deleted_topics import find_kept
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.cluster.metadata.replica_holds import held_partitions, hold_of, hold_record
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.upload.replica_ranges import PartitionCopies, ReplicaRanges
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 3.0
_PARTITIONS_PER_PROPOSAL: Final = 200


def next_hold(hold: ReplicaHold, catalog: Catalog, copies: PartitionCopies) -> ReplicaHold | None:
    """Returns the hold that a partition needs now, or None if each replica and the tier together have the whole log."""
    leader = next((local for local in copies.by_broker.values() if local.is_leader), None)
    if leader is None:
        return hold

    end = max(catalog.end_offset, *(local.start for local in copies.by_broker.values()))
    if copies.unknown:
        end = max(end, hold.end_offset)
    gaps = catalog.missing(leader.log_start, min(end, leader.end))
    if not gaps or not leader.is_tiered:
        return None

    holders = {broker for gap in gaps for broker in copies.holders(gap)}
    return with_fields(hold, brokers=tuple(sorted(holders.union(copies.unknown))))


class HoldKeeper:
    def __init__(
        self,
        quorum: MetadataQuorum,
        handovers: Handovers,
        settings: ClusterSettings,
        catalogs: Catalogs,
        ranges: ReplicaRanges,
    ) -> None:
        self._quorum = quorum
        self._handovers = handovers
        self._settings = settings
        self._catalogs = catalogs
        self._ranges = ranges

    async def run(self) -> None:
        """Updates the holds periodically while this broker is the controller."""
        while True:
            await self._quorum.until_leading()
            await sleep(_POLL_SECONDS)
            with_gaps = [key async for key in cooperatively(self._catalogs.keys()) if len(self._catalogs[key].runs) > 1]
            keys = list(dict.fromkeys([*held_partitions(self._quorum.image), *with_gaps]))
            try:
                for first in range(0, len(keys), _PARTITIONS_PER_PROPOSAL):
                    await self._update(keys[first : first + _PARTITIONS_PER_PROPOSAL])
            except ApiError as problem:
                log.info("cannot update the holds on replicas, retrying: %s", problem)

    async def _update(self, keys: list[TopicIdPartition]) -> None:
        image = self._quorum.image
        binding = bucket_binding(image, Region.FIRST)
        changes: dict[TopicIdPartition, ReplicaHold | None] = {}
        async for key, copies in cooperatively((await self._ranges.collect(keys)).items()):
            current = hold_of(image, key)
            catalog = self._catalogs[key]
            if not copies.replicas:
                wanted = current if find_kept(image, key[0]) is not None else None
            elif binding is not None and catalog.is_abandoned(binding.segment_tag):
                wanted = current
            else:
                wanted = next_hold(current or ReplicaHold(key, copies.replicas), catalog, copies)
            if wanted != current:
                changes[key] = wanted

        if changes:
            await self._handovers.commit(partial(self._records, changes, binding))

    def _records(
        self,
        changes: Mapping[TopicIdPartition, ReplicaHold | None],
        binding: BucketBinding | None,
        image: MetadataImage,
    ) -> list[MetadataRecord]:
        """Returns the records that change the holds, and complete the reassignments that have waited for them."""
        if bucket_binding(image, Region.FIRST) != binding:
            return []

        records = [hold_record(key, hold) for key, hold in changes.items()]
        after = apply(image, records, offset=image.offset + len(records))
        rules_of = leadership_rules(self._settings, after)
        for key in changes:
            partition = after.partition(*key)
            if partition is not None and partition.removing_replicas:
                topic = after.topics_by_id[key[0]]
                if (record := partition_change(topic, partition, rules_of(topic), is_active(after))) is not None:
                    records.append(record)
        return records
