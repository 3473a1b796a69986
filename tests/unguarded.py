"""Builds parts of a node with their safety checks answered as in a healthy node that is alone.

The product's constructors have no such defaults. A test of a check passes its own answer by name.
"""

from functools import partial
from types import SimpleNamespace

from sprawl.broker.coordinators.led_partitions import LedPartitions
from sprawl.broker.coordinators.topic import CoordinatorNode
from sprawl.broker.handlers.fetch import FetchHandlers
from sprawl.broker.handlers.produce import ProduceHandlers
from sprawl.broker.handlers.topics import TopicHandlers
from sprawl.broker.partitions import append
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.replica import Replica
from sprawl.broker.routing.old_rights import OldRights
from sprawl.features.tables.iceberg.lake_table import LakeTable
from sprawl.features.tables.iceberg.topic_table import Lake
from sprawl.storage.cleanup.cleaner import Cleaner
from sprawl.storage.cleanup.log_retention import RetentionLimits
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.objects.deletion import without_history
from sprawl.tiers.upload.archiver import ArchiverDependencies
from sprawl.tiers.upload.compacting import TierCompaction


def _nothing(*_):
    return None


async def _may_grow(topic, count):
    return None


replica = partial(Replica, holds_lease=lambda: True)
partition_manager = partial(PartitionManager, holds_lease=lambda: True)
led_partitions = partial(LedPartitions, clock_in_doubt=lambda: False)
coordinator_node = partial(CoordinatorNode, clock_in_doubt=lambda: False)
produce_handlers = partial(
    ProduceHandlers, guard=None, settings_of=_nothing, partition_count_of=lambda topic: 1, check_schemas=_nothing
)
check_produce = partial(append.check_produce, settings_of=_nothing, partition_count_of=lambda topic: 1)
topic_handlers = partial(TopicHandlers, check_may_grow=_may_grow)
lake = partial(Lake, confirm=without_history)
lake_table = partial(LakeTable, confirm=without_history)
open_fence = SimpleNamespace(confirm=without_history, verify=lambda *keys: without_history(), segment_tag="")
tier_bucket = partial(TierBucket, fence=open_fence, trash_ms=lambda: 0)
cleaner = partial(
    Cleaner,
    unwritten=_nothing,
    expirable_until=lambda log: 0 if log.config.remote_storage_enable else log.log_end_offset,
)
archiver_dependencies = partial(ArchiverDependencies, unwritten=_nothing, page_segments=0)
tier_compaction = partial(
    TierCompaction, unwritten=_nothing, compacted_on_disks=lambda led: led.replica.lowest_local_start
)
retention_limits = partial(
    RetentionLimits, high_watermark_of=lambda log: log.durable_offset, tiered_until=lambda log: 0, unwritten=_nothing
)


fetch_handlers = partial(FetchHandlers, old_rights=OldRights(lambda _: False))
