"""Makes the stopped nodes of one machine the cluster, after the loss of a majority of the voters.

In: their data directories. Out: a plan (`controller/survivors.py` decides), and on request a new metadata snapshot.

The node with the newest metadata becomes the only voter, and adds the others once they run. Its snapshot is the one
step that counts, and is atomic: before it the old cluster is intact, and after it any other survivor can fetch the
snapshot. So a crash leaves nothing to clean up, and the command can simply run again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass, replace
from typing import Final

from sprawl.config.broker import BrokerConfig
from sprawl.config.identity import LOCK_FILE, Identity, identity_in, open_kept_twice
from sprawl.config.topics import TopicConfig
from sprawl.controller.leadership import all_partitions
from sprawl.controller.survivors import (
    LogEnds,
    PartitionFate,
    SurvivingPartition,
    Survivors,
    image_before_failed_stop,
    recovered_image,
    surviving_partitions,
)
from sprawl.metadata.addresses import peer_address
from sprawl.metadata.features import check_features
from sprawl.metadata.image import (
    METADATA_TOPIC,
    METADATA_TOPIC_ID,
    TIER_TOPIC,
    MetadataImage,
    TopicIdPartition,
    TopicImage,
)
from sprawl.metadata.own_settings import topic_settings
from sprawl.metadata.snapshots import MetadataSnapshotId, Snapshot, write_snapshot
from sprawl.metadata.voters import NOBODY, Address, QuorumState, ReplicaKey, Voters, keep, state_in
from sprawl.node.node import GIVEN_UP_KEY, power_failed
from sprawl.raft.history import MetadataHistory
from sprawl.raft.metadata_log import DamagedMetadataError, MetadataLog, metadata_topic_config
from sprawl.runtime import Runtime, SmallState
from sprawl.storage.damage_notes import lost_records, was_damage_found
from sprawl.storage.directories import partition_directories
from sprawl.storage.log import Log
from sprawl.storage.manager import LogManager, logs_to_restore
from sprawl.storage.producers import ProducerStates
from sprawl.tiers.archiver import divergence
from sprawl.tiers.catalog import Catalog
from sprawl.tiers.topic import catalogs_in
from sprawl_protocol.identifiers import uuid_of

_OPEN_AT_ONCE: Final = 200
"""Number of logs, because each needs some open files."""


class RecoveryRefusedError(Exception):
    """The directories cannot become the cluster. The text has the next step."""


@dataclass(frozen=True, slots=True)
class _OwnMetadata:
    """The whole metadata log of a node. Its last records may not be committed, but may as well be."""

    image: MetadataImage
    voters: Voters
    before_stop: MetadataImage | None
    """See `image_before_failed_stop`. None unless this node wrote the last records itself, as the controller."""


class StoppedNode:
    """A data directory that this process has locked."""

    def __init__(self, runtime: Runtime, directory: str, state: SmallState, identity: Identity) -> None:
        self._runtime = runtime
        self.directory = directory
        self._state = state
        self.identity = identity
        self.key = ReplicaKey(identity.node_id, uuid_of(identity.directory_id))
        self.metadata: _OwnMetadata | None = None
        """None if the metadata log is empty or damaged."""

    @property
    def may_vote(self) -> bool:
        return self.metadata is not None and not state_in(self._state).log_lost and GIVEN_UP_KEY not in self._state

    async def read_metadata(self) -> None:
        """Raises `OSError`, `ApiError`."""
        async with self._metadata_log() as metadata_log:
            try:
                loaded = await metadata_log.load()
            except DamagedMetadataError:
                return
        history = MetadataHistory(self.identity.cluster_id)
        history.restore(loaded.image, loaded.voters)
        for batch in loaded.batches:
            history.take(batch)
        image = history.newest()
        check_features(image.features)
        vote, me = state_in(self._state), self.key.node_id
        was_controller = (vote.epoch, vote.voted_id) == (image.epoch, me) and vote.leader_id in (NOBODY, me)
        if image.brokers:
            before_stop = image_before_failed_stop(loaded.image, loaded.batches, image) if was_controller else None
            self.metadata = _OwnMetadata(image, history.voters, before_stop)

    async def install(self, snapshot: Snapshot, *, is_voter: bool) -> None:
        """Raises `OSError`, `ApiError`."""
        image = snapshot.image
        data = write_snapshot(snapshot, self._runtime.clock.wall_ms())
        async with self._metadata_log() as metadata_log:
            if self.metadata is None:
                await metadata_log.begin_anew()
            await metadata_log.install(data, MetadataSnapshotId(image.offset + 1, image.epoch))
        epoch = max(image.epoch, state_in(self._state).epoch + 1)
        keep(self._state, QuorumState(epoch, begun=True, others_vote=not is_voter))
        self._state.pop(GIVEN_UP_KEY, None)

    async def open_logs(
        self, image: MetadataImage, keys: Sequence[TopicIdPartition]
    ) -> AsyncIterator[tuple[TopicIdPartition, Log]]:
        """Recovers the logs as a start would. Raises `OSError`."""
        for first in range(0, len(keys), _OPEN_AT_ONCE):
            async with self._logs() as logs:
                for topic_id, index in keys[first : first + _OPEN_AT_ONCE]:
                    topic = image.topics_by_id[topic_id]
                    yield (topic_id, index), await logs.open(topic_id, topic.name, index, _keeping_all(image, topic))

    @asynccontextmanager
    async def _logs(self) -> AsyncIterator[LogManager]:
        failed = power_failed(self._state, self._runtime)
        async with logs_to_restore(self._runtime, self.directory, power_failed=failed) as logs:
            yield logs

    @asynccontextmanager
    async def _metadata_log(self) -> AsyncIterator[MetadataLog]:
        async with self._logs() as logs:
            replica = await logs.open(METADATA_TOPIC_ID, METADATA_TOPIC, 0, metadata_topic_config(BrokerConfig.of({})))
            yield MetadataLog(replica, replica.directory, self._runtime, self.identity.cluster_id, logs.begin_anew)


def _keeping_all(image: MetadataImage, topic: TopicImage) -> TopicConfig:
    config = topic_settings(image, topic.name).in_force(None)
    return replace(config, retention_ms=-1, retention_bytes=-1, local_retention_ms=-1, local_retention_bytes=-1)


@asynccontextmanager
async def stopped_nodes(runtime: Runtime, directories: Iterable[str]) -> AsyncIterator[list[StoppedNode]]:
    """Locks the directories, and reads their metadata. Raises `RecoveryRefusedError`, `OSError`, `ApiError`."""
    nodes: list[StoppedNode] = []
    async with AsyncExitStack() as held:
        for directory in directories:
            try:
                held.callback(runtime.files.lock(f"{directory}/{LOCK_FILE}"))
            except BlockingIOError:
                raise RecoveryRefusedError(f"a running node is using {directory}: stop it first") from None
            state = held.enter_context(closing(open_kept_twice(runtime, directory)))
            if (identity := identity_in(state)) is not None:
                nodes.append(StoppedNode(runtime, directory, state, identity))
        if len({node.identity.cluster_id for node in nodes}) > 1:
            clusters = ", ".join(f"{node.directory} to {node.identity.cluster_id}" for node in nodes)
            raise RecoveryRefusedError(f"the nodes belong to several clusters ({clusters}): move the others away")
        for node in nodes:
            await node.read_metadata()
        yield nodes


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
    partitions: Sequence[SurvivingPartition]
    tier_ahead: Mapping[TopicIdPartition, Catalog]
    """Partitions of which the cloud tier has more records than their first leader."""

    def with_fate(self, fate: PartitionFate) -> list[SurvivingPartition]:
        return [part for part in self.partitions if part.fate is fate]

    @property
    def endangers_tier(self) -> bool:
        """True if the survivors may not know all segments in the bucket. They would delete these as orphans."""
        return any(
            part.topic.name == TIER_TOPIC and part.fate is not PartitionFate.COMPLETE for part in self.partitions
        )

    def address_of(self, node_id: int) -> Address | None:
        broker = self.image.brokers.get(node_id)
        return self.voters.address_of(node_id) if broker is None else peer_address(broker)


async def plan_recovery(runtime: Runtime, stopped: Sequence[StoppedNode], kept: Collection[int]) -> RecoveryPlan | None:
    """Returns None if the survivors are a majority of the voters. `kept`: surviving nodes of other machines.

    Raises `RecoveryRefusedError`, `OSError`, `ApiError`.
    """
    known = [(node, node.metadata) for node in stopped if node.metadata is not None]
    if not known:
        raise RecoveryRefusedError(
            "no node here has an intact metadata log: run the command on another surviving machine, or restore the "
            "cluster from its bucket (docs/tiers.md)"
        )
    source, newest = max(known, key=lambda pair: (pair[1].image.epoch, pair[1].image.offset, -pair[0].key.node_id))
    image, voters = newest.image, newest.voters
    if unknown := sorted(set(kept) - image.brokers.keys()):
        registered = ", ".join(map(str, sorted(image.brokers)))
        raise RecoveryRefusedError(f"--keep {unknown[0]}: the cluster has no such node, only {registered}")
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
    partitions = list(surviving_partitions(image, survivors, await _log_ends(image, nodes, survivors)))
    ahead = await _tier_ahead(image, nodes, partitions)
    partitions = [
        replace(part, end_offset=ahead[part.key].end_offset) if part.key in ahead else part for part in partitions
    ]
    return RecoveryPlan(image, voters, source, nodes, sorted(elsewhere), lost, partitions, ahead)


def _survivors(
    runtime: Runtime, nodes: Mapping[int, StoppedNode], elsewhere: set[int], before_stop: MetadataImage
) -> Survivors:
    files = runtime.files
    directories: dict[int, set[TopicIdPartition]] = defaultdict(set)
    damaged: set[tuple[int, TopicIdPartition]] = set()
    for node_id, node in nodes.items():
        for directory in partition_directories(files, node.directory):
            key = (directory.topic_id, directory.partition)
            directories[node_id].add(key)
            if was_damage_found(files, directory.path) or lost_records(files, directory.path) is not None:
                damaged.add((node_id, key))
    return Survivors(nodes.keys(), elsewhere, directories, damaged, before_stop)


async def _log_ends(
    image: MetadataImage, nodes: Mapping[int, StoppedNode], survivors: Survivors
) -> Mapping[TopicIdPartition, LogEnds]:
    """Opens the logs of partitions without a complete replica."""
    wanted: dict[int, list[TopicIdPartition]] = defaultdict(list)
    for topic, partition in all_partitions(image):
        if not topic_settings(image, topic.name).is_diskless and not survivors.complete(topic, partition):
            for node_id in survivors.holders(topic, partition):
                wanted[node_id].append((topic.id, partition.index))
    ends: dict[TopicIdPartition, dict[int, tuple[int, int]]] = defaultdict(dict)
    for node_id, node in nodes.items():
        async for key, log in node.open_logs(image, wanted[node_id]):
            ends[key][node_id] = (log.last_epoch, log.log_end_offset)
    return ends


async def _tier_ahead(
    image: MetadataImage, nodes: Mapping[int, StoppedNode], partitions: Sequence[SurvivingPartition]
) -> dict[TopicIdPartition, Catalog]:
    """Returns the catalogs of partitions whose first leader lacks uploaded records."""
    incomplete = [part for part in partitions if part.fate is not PartitionFate.COMPLETE]
    if not incomplete:
        return {}
    catalogs: dict[TopicIdPartition, Catalog] = {}
    tier = [part for part in partitions if part.topic.name == TIER_TOPIC and part.fate is not PartitionFate.NO_REPLICA]
    for node_id, node in nodes.items():
        async for _, log in node.open_logs(image, [part.key for part in tier if part.eligible[0] == node_id]):
            catalogs |= await catalogs_in(log)
    tiered = [part for part in incomplete if part.key in catalogs and catalogs[part.key].chain]
    ahead = {part.key: catalogs[part.key] for part in tiered if part.fate is PartitionFate.NO_REPLICA}
    for node_id, node in nodes.items():
        own = [part.key for part in tiered if part.eligible == (node_id,) and part.key not in ahead]
        async for key, log in node.open_logs(image, own):
            catalog = catalogs[key]
            here = (log.epochs.entries, log.local_start_offset, log.log_end_offset)
            if divergence(catalog.epochs(), catalog.end_offset, *here) is not None:
                ahead[key] = catalog
    return ahead


async def recover(plan: RecoveryPlan) -> None:
    """Raises `OSError`, `ApiError`."""
    for node_id, node in plan.nodes.items():
        behind = [part.key for part in plan.partitions if part.key in plan.tier_ahead and part.eligible == (node_id,)]
        async for key, log in node.open_logs(plan.image, behind):
            catalog = plan.tier_ahead[key]
            start = min(max(catalog.start_offset, log.log_start_offset), catalog.end_offset)
            await log.truncation.begin_behind_tier(catalog.end_offset, start, catalog.epochs(), ProducerStates())
    image = recovered_image(plan.image, plan.nodes.keys(), plan.lost, plan.partitions)
    voters = Voters({plan.source.key: plan.address_of(plan.source.key.node_id)})
    snapshot = Snapshot(image, voters.to_record())
    await plan.source.install(snapshot, is_voter=True)
    for node in plan.nodes.values():
        if node is not plan.source:
            await node.install(snapshot, is_voter=False)
