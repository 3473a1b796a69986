"""Forms a cluster from one host's stopped brokers, after a majority of the voters has been lost.

It builds a plan from their data directories and the bucket (`cluster/controller/survivors.py` and `logs.py` decide),
and on request changes the logs and writes a new metadata snapshot.

The broker with the latest metadata becomes the only voter, and adds the others once they are running. Its snapshot is
the atomic commit point, after which any other survivor can fetch it. After an earlier crash, the brokers do not start
until the command has been run again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.diagnosis import some_names
from sprawl.base.runtime import Runtime
from sprawl.cluster.controller.survivors import (
    PartitionFate,
    SurvivingPartition,
    Survivors,
    partitions_crc32c,
    recovered_image,
)
from sprawl.cluster.metadata.addresses import peer_address
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import (
    TIER_TOPIC,
    MetadataImage,
    TopicIdPartition,
)
from sprawl.cluster.metadata.kept_settings import InheritedDefaults, cluster_defaults, defaults_by_broker
from sprawl.cluster.metadata.recoveries import (
    ClusterRecovery,
    new_recovery_id,
    producer_id_after_recovery,
    schema_id_after_recovery,
)
from sprawl.cluster.metadata.snapshots import Snapshot
from sprawl.cluster.metadata.voters import Address, ReplicaKey, Voters
from sprawl.server.recovery.bucket import SurvivingBucket
from sprawl.server.recovery.logs import RecoveredLogs
from sprawl.server.recovery.stopped_nodes import RecoveryRefusedError, StoppedNode
from sprawl.storage.files.damage_markers import lost_records, was_damage_found
from sprawl.storage.files.directories import partition_directories
from sprawl.tiers.backup.backup import BadBackup
from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.urls import BadUrl
from sprawl_protocol.identifiers import text_of

_NO_URL: Final = "the bucket may have newer data than this host, but its URL is unknown: add --set sprawl.tier.url=URL"


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    image: MetadataImage
    """The newest metadata on this machine."""
    voters: Voters
    source: StoppedNode
    """The node that has this metadata."""
    nodes: Mapping[int, StoppedNode]
    kept: Collection[int]
    lost: Sequence[ReplicaKey]
    caught_up_ms: int
    """The last known contact of this machine with a controller; 0 if none is known. All that came later is unknown."""
    logs: RecoveredLogs
    bucket: SurvivingBucket | None
    """None without a tier, or if it cannot be read."""
    obstacles: Sequence[str]
    """Reasons to reject the recovery, unless the operator accepts the loss."""

    @property
    def partitions(self) -> list[SurvivingPartition]:
        return list(self.logs.partitions.values())

    @property
    def defaults(self) -> InheritedDefaults:
        if self.bucket is None:
            return InheritedDefaults({}, [])
        is_newer = self.bucket.is_newer_than(self.image, self.caught_up_ms)
        former = self.bucket.backup.cluster.defaults if is_newer else cluster_defaults(self.image)
        return InheritedDefaults.of(former, defaults_by_broker(self.image).values())

    def with_fate(self, fate: PartitionFate) -> list[SurvivingPartition]:
        return [part for part in self.partitions if part.fate is fate]

    def address_of(self, node_id: int) -> Address | None:
        broker = self.image.brokers.get(node_id)
        return self.voters.address_of(node_id) if broker is None else peer_address(broker)


async def plan_recovery(
    runtime: Runtime,
    stopped: Sequence[StoppedNode],
    kept: Collection[int],
    open_bucket: Callable[[], Awaitable[ObjectStore]] | None,
) -> RecoveryPlan | None:
    """Returns None if the survivors are a majority of the voters. `kept`: surviving nodes of other machines.

    `open_bucket` is None if no URL is known. Raises `RecoveryRefusedError`, `OSError`, `ApiError`.
    """
    known = [(node, node.metadata) for node in stopped if node.metadata is not None]
    if not known:
        raise RecoveryRefusedError(
            "no broker here has an intact metadata log: run the command on another surviving host, or restore the "
            "cluster from its bucket (docs/tiers.md)"
        )
    source, newest = max(known, key=lambda pair: (pair[1].image.epoch, pair[1].image.offset, -pair[0].key.node_id))
    image, voters = newest.image, newest.voters
    if unknown := sorted(set(kept) - image.brokers.keys()):
        registered = ", ".join(map(str, sorted(image.brokers)))
        raise RecoveryRefusedError(f"--keep {unknown[0]}: no such broker; registered brokers: {registered}")
    registered_keys = {ReplicaKey(broker.id, image.only_directory(broker.id)) for broker in image.brokers.values()}
    nodes = {node.key.node_id: node for node in stopped if node.key in registered_keys or node is source}
    elsewhere = set(kept) - {node.key.node_id for node in stopped}
    voting = {node.key for node in stopped if node.may_vote} | {
        key for key in registered_keys if key.node_id in elsewhere
    }
    if len(voting & voters.keys) >= voters.majority:
        return None
    surviving = {node.key for node in stopped} | voting
    lost = sorted((registered_keys | voters.keys) - surviving)
    stops = (own.before_stop for _, own in known if own.image.epoch == image.epoch)
    survivors = _survivors(runtime, nodes, elsewhere, next(filter(None, stops), image))
    caught_up_ms = max(own.caught_up_ms for _, own in known)

    async def plan_with(image: MetadataImage, bucket: SurvivingBucket | None, obstacles: list[str]) -> RecoveryPlan:
        logs = RecoveredLogs(runtime, image, source.key.node_id, bucket)
        await logs.plan(nodes, survivors)
        if logs.unchecked and bucket is not None and bucket.is_newer_than(image, caught_up_ms):
            obstacles.append(
                f"the bucket may have newer records than the kept brokers for {some_names(logs.unchecked)}"
            )
        return RecoveryPlan(
            image, voters, source, nodes, sorted(elsewhere), lost, caught_up_ms, logs, bucket, obstacles
        )

    if open_bucket is None:
        return await plan_with(image, None, [_NO_URL] if TIER_TOPIC in image.topics else [])
    try:
        bucket = await SurvivingBucket.read(await open_bucket(), image)
        # Kept nodes of other machines may have these topics themselves.
        completed = image if elsewhere else bucket.with_newer_state_topics(image, caught_up_ms, source.key.node_id)
        return await plan_with(completed, bucket, list(bucket.obstacles(completed, caught_up_ms)))
    except (StoreError, BadUrl, BadBackup, BadSegment) as problem:
        return await plan_with(
            image, None, [f"the bucket cannot be read, and may have newer data than this host: {problem}"]
        )


def _survivors(
    runtime: Runtime, nodes: Mapping[int, StoppedNode], elsewhere: set[int], before_stop: MetadataImage
) -> Survivors:
    files = runtime.files
    directories: dict[int, set[TopicIdPartition]] = defaultdict(set)
    damaged: set[tuple[int, TopicIdPartition]] = set()
    for node_id, node in nodes.items():
        unsynced = node.unsynced_topics(before_stop)
        for directory in partition_directories(files, node.directory):
            key = (directory.topic_id, directory.partition)
            directories[node_id].add(key)
            is_damaged = was_damage_found(files, directory.path) or lost_records(files, directory.path) is not None
            if is_damaged or directory.topic_id in unsynced:
                damaged.add((node_id, key))
    return Survivors(nodes.keys(), elsewhere, directories, damaged, before_stop)


def _marker_of(runtime: Runtime, plan: RecoveryPlan) -> ClusterRecovery:
    image, bucket, recovery_id = plan.image, plan.bucket, new_recovery_id(runtime.token_bytes)
    next_producer_id = max(image.next_producer_id, 0 if bucket is None else bucket.backup.cluster.next_producer_id)
    if bucket is not None and (other := bucket.other_recovery(image)):
        next_producer_id = producer_id_after_recovery(next_producer_id, other)
    directories = [*(node.key.directory_id for node in plan.nodes.values()), *map(image.only_directory, plan.kept)]
    addresses = filter(None, map(plan.address_of, sorted({*plan.kept, *(key.node_id for key in plan.lost)})))
    return ClusterRecovery(
        recovery_id,
        runtime.clock.wall_ms(),
        producer_id_after_recovery(next_producer_id, recovery_id),
        plan.source.key.node_id,
        (image.epoch, image.offset),
        partitions_crc32c(image),
        tuple(map(text_of, directories)),
        tuple((address.host, address.port) for address in addresses),
        (bucket.marker.recovery,) if bucket is not None and bucket.marker.recovery else (),
    )


async def recover(runtime: Runtime, plan: RecoveryPlan) -> str:
    """Returns the id of the recovery. Raises `OSError`, `ApiError`, `StoreError`."""
    recovery, bucket, logs = _marker_of(runtime, plan), plan.bucket, plan.logs
    schema_id, reached = logs.highest_schema_id, (0, 0)
    if bucket is not None:
        await bucket.hand_over(recovery.id, plan.image, logs.catalogs)
        schema_id, reached = max(schema_id, bucket.backup.cluster.schema_id_floor), bucket.position
        if other := bucket.other_recovery(plan.image):
            schema_id = schema_id_after_recovery(schema_id, other)
    image = apply(plan.image, plan.defaults.records, offset=plan.image.offset, epoch=plan.image.epoch)
    image = recovered_image(image, plan.nodes.keys(), plan.lost, plan.partitions, recovery, schema_id, reached)
    for node_id, node in plan.nodes.items():
        node.bar_start(image.epoch)
        own = [key for key, amendment in logs.amendments.items() if amendment.node_id == node_id]
        async for key, log in node.open_logs(plan.image, own, {key for key in own if logs.amendments[key].sets_aside}):
            await logs.amendments[key].write(log)
    voters = Voters({plan.source.key: plan.address_of(plan.source.key.node_id)})
    snapshot = Snapshot(image, voters.to_record())
    await plan.source.install(snapshot, is_voter=True)
    for node in plan.nodes.values():
        if node is not plan.source:
            await node.install(snapshot, is_voter=False)
    return recovery.id
