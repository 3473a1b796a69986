"""Opens the data directories of stopped brokers for `recover-quorum`, with their state, metadata and logs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Container, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass, replace
from typing import Final
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import LOCK_FILE, Identity, identity_in, open_kept_twice
from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.base.runtime import Runtime, SmallState
from sprawl.cluster.controller.survivors import (
    image_before_failed_stop,
)
from sprawl.cluster.metadata.features import check_features
from sprawl.cluster.metadata.image import (
    METADATA_TOPIC,
    METADATA_TOPIC_ID,
    MetadataImage,
    TopicIdPartition,
    TopicImage,
)
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot, write_snapshot
from sprawl.cluster.metadata.voters import (
    NOBODY,
    QuorumState,
    ReplicaKey,
    Voters,
    load_quorum_state,
    store_quorum_state,
)
from sprawl.cluster.raft.history import MetadataHistory
from sprawl.cluster.raft.last_contact import last_contact_ms
from sprawl.cluster.raft.metadata_log import DamagedMetadataError, MetadataLog, metadata_topic_config
from sprawl.node.node import GIVEN_UP_KEY, RECOVERING_KEY, SETTINGS_KEY, power_failed
from sprawl.storage.files.directory_stamps import forget_stamps
from sprawl.storage.log.log import Log
from sprawl.storage.manager import LogManager, logs_to_restore
from sprawl_protocol.identifiers import uuid_of

_OPEN_AT_ONCE: Final = 200
"""Maximum number of logs that are open concurrently, because each needs several file descriptors."""


class RecoveryRefusedError(Exception):
    """The directories cannot become the cluster. The text has the next step."""


@dataclass(frozen=True, slots=True)
class _OwnMetadata:
    """The whole metadata log of a node. Its last records may or may not be committed."""

    image: MetadataImage
    voters: Voters
    before_stop: MetadataImage | None
    """See `image_before_failed_stop`. None unless this node wrote the last records itself, as the controller."""
    caught_up_ms: int
    """The last known time at which the node had all committed metadata; 0 if there is none."""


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
        return (
            self.metadata is not None
            and not load_quorum_state(self._state).log_lost
            and GIVEN_UP_KEY not in self._state
        )

    async def read_metadata(self) -> None:
        """Loads the broker's metadata log into `metadata`, unless it is damaged or has no brokers.

        Raises `OSError`, `ApiError`.
        """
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
        vote, me = load_quorum_state(self._state), self.key.node_id
        was_controller = (vote.epoch, vote.voted_id) == (image.epoch, me) and vote.leader_id in (NOBODY, me)
        if image.brokers:
            before_stop = image_before_failed_stop(loaded.image, loaded.batches, image) if was_controller else None
            contact_ms = last_contact_ms(self._runtime.files, self.directory)
            # A controller may write its last records after the others have replaced it.
            heard = (batch.timestamp_ms for batch in loaded.batches if not was_controller or batch.epoch < image.epoch)
            self.metadata = _OwnMetadata(image, history.voters, before_stop, max([contact_ms, *heard]))

    @property
    def tier_url(self) -> str:
        """The tier's URL at the last start. Versions up to 0.4.0 did not store it."""
        return str(self._state.get(SETTINGS_KEY, {}).get("sprawl.tier.url", ""))

    def unsynced_topics(self, image: MetadataImage) -> set[UUID]:
        """Returns the topics whose acknowledged records may not have reached this disk."""
        default = self._state.get(SETTINGS_KEY, {}).get("sprawl.durability", Durability.FSYNC.value)
        settings = ClusterSettings(BrokerConfig.of({"sprawl.durability": default}), self.key.node_id)
        unsafe = {Durability.MEMORY}
        if power_failed(self._state, self._runtime) is not False:
            unsafe.add(Durability.DISK)
        return {
            topic.id
            for name, topic in image.topics.items()
            if settings.log_config(image, name).sprawl_durability in unsafe
        }

    def bar_start(self, epoch: int) -> None:
        """Keeps the node from joining the former cluster with changed logs, until a snapshot of that epoch exists."""
        self._state[RECOVERING_KEY] = epoch
        forget_stamps(self._runtime, self.directory)

    def allow_start(self, epoch: int) -> None:
        if RECOVERING_KEY in self._state and self._state[RECOVERING_KEY] <= epoch:
            self._state.pop(GIVEN_UP_KEY, None)
            del self._state[RECOVERING_KEY]

    async def install(self, snapshot: Snapshot, *, is_voter: bool) -> None:
        """Installs the recovered metadata snapshot, and resets the quorum state. Raises `OSError`, `ApiError`."""
        image = snapshot.image
        data = write_snapshot(snapshot, self._runtime.clock.wall_ms())
        async with self._metadata_log() as metadata_log:
            if self.metadata is None:
                await metadata_log.quarantine()
            await metadata_log.install(data, MetadataSnapshotId(image.offset + 1, image.epoch))
        epoch = max(image.epoch, load_quorum_state(self._state).epoch + 1)
        store_quorum_state(self._state, QuorumState(epoch, begun=True, others_vote=not is_voter))
        self.allow_start(image.epoch)

    async def open_logs(
        self, image: MetadataImage, keys: Sequence[TopicIdPartition], set_aside: Container[TopicIdPartition] = ()
    ) -> AsyncIterator[tuple[TopicIdPartition, Log]]:
        """Recovers the logs as a start would, but begins those in `set_aside` anew. Raises `OSError`."""
        for first in range(0, len(keys), _OPEN_AT_ONCE):
            async with self._logs() as logs:
                for topic_id, index in keys[first : first + _OPEN_AT_ONCE]:
                    topic = image.topics_by_id[topic_id]
                    log = await logs.open(topic_id, topic.name, index, _keeping_all(image, topic))
                    if (topic_id, index) in set_aside and log.log_end_offset:
                        log = await logs.quarantine(log, "continues with the records of the bucket")
                    yield (topic_id, index), log

    @asynccontextmanager
    async def _logs(self) -> AsyncIterator[LogManager]:
        failed = power_failed(self._state, self._runtime)
        async with logs_to_restore(self._runtime, self.directory, power_failed=failed) as logs:
            yield logs

    @asynccontextmanager
    async def _metadata_log(self) -> AsyncIterator[MetadataLog]:
        async with self._logs() as logs:
            replica = await logs.open(METADATA_TOPIC_ID, METADATA_TOPIC, 0, metadata_topic_config(BrokerConfig.of({})))
            yield MetadataLog(replica, replica.directory, self._runtime, self.identity.cluster_id, logs.quarantine)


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
                raise RecoveryRefusedError(f"a running broker is using {directory}: stop it first") from None
            state = held.enter_context(closing(open_kept_twice(runtime, directory)))
            if (identity := identity_in(state)) is not None:
                nodes.append(StoppedNode(runtime, directory, state, identity))
        if len({node.identity.cluster_id for node in nodes}) > 1:
            clusters = ", ".join(f"{node.directory} to {node.identity.cluster_id}" for node in nodes)
            raise RecoveryRefusedError(
                f"the brokers belong to several clusters ({clusters}): keep one cluster's directories, and move the "
                "others away"
            )
        for node in nodes:
            await node.read_metadata()
        for node in nodes:
            node.allow_start(max((node.metadata.image.epoch for node in nodes if node.metadata), default=0))
        yield nodes
