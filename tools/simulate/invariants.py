"""Checks conditions that must always hold inside a cluster, whatever faults strike it.

`poll` inspects the running nodes, and raises `InvariantError` if one of these invariants is violated:

- A partition has at most one leader per leader epoch, in the metadata and on the nodes.
- A follower that knows a new leader takes no more records from the former one.
- A high watermark never goes back while a node lives, unless the replica is known to have lost its data.
- A record that is acknowledged with acks=all is below its leader's high watermark.
- Readers of committed records get none of an aborted transaction whose marker is not replicated yet.
- The quorum has at most one leader per epoch, and one metadata log: equal offsets have equal epochs and contents.
- The voters that lack committed metadata on their disks are too few to elect a leader. Three never become one.
- A node's quorum epoch never goes back, and the node votes once in each.
- In-sync and eligible replicas have all committed records, and records that a log calls durable are on the disk.
- The leader of a diskless partition has all committed records, however often the partition moves.
- Records of a diskless partition are durable only if the store has their object and all earlier ones of the journal.
- A node gives up its journal only at a seal, and finds the seal whenever it wakes up.
- Committed records are the same everywhere. If two replicas have committed an offset, both have the same batch there.
  The same holds for the metadata. In a compacted topic, they have the same record there unless one has removed it.
"""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from sprawl.base.config.identity import KeptTwice
from sprawl.base.config.topics import Durability
from sprawl.base.runtime.deferred_state import DeferredState
from sprawl.broker.coordinators.led_partitions import partition_of
from sprawl.broker.groups.records import TOPIC as GROUPS_TOPIC
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.controller.voter_changes import wanted_size
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.voters import KEY as QUORUM_KEY
from sprawl.cluster.metadata.voters import NOBODY, QuorumState, ReplicaKey, load_quorum_state
from sprawl.cluster.raft.raft import Role
from sprawl.storage.files.index import log_id
from sprawl.storage.log.log import Log
from sprawl.storage.wal.generation import stored_generations
from sprawl.storage.wal.write_ahead_frames import WalSegmentContents, WalSegmentName, read_wal_segments
from sprawl.storage.wal.write_ahead_replay import WAL_DIRECTORY
from sprawl.tiers.diskless.objects import key_of, seal_of
from sprawl.tiers.diskless.writer import JournalWriter
from sprawl_protocol.errors import ApiError
from sprawl_protocol.identifiers import uuid_of
from sprawl_protocol.records import headers, records_of
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, SimulatedMember, services_of

_MAX_READ_BYTES: Final = 1 << 22
_MAX_VOTERS: Final = 3


class InvariantError(AssertionError):
    """An invariant of the cluster is violated."""


class Invariants:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._leaders: dict[tuple[TopicIdPartition, int], int] = {}
        self._led_since: dict[tuple[TopicIdPartition, int], tuple[float, int]] = {}
        """The election time and the leader of each leader epoch."""
        self._newest_epochs: dict[TopicIdPartition, int] = {}
        self._recorded: MetadataImage | None = None
        """The newest committed image, whose leaders are in `_led_since`."""
        cluster.on_image = self._record_leaders
        self._quorum_leaders: dict[int, int] = {}
        self._peak_voters = 0
        self._metadata: dict[int, tuple[int, int]] = {}
        """The quorum epoch and the image's checksum at each metadata offset."""
        self._votes: dict[ReplicaKey, tuple[int, int]] = {}
        """Each replica's quorum epoch, and its vote in that epoch."""
        self._committed: dict[TopicIdPartition, int] = {}
        self._watermarks: dict[Partition, int] = {}
        self._images: dict[int, MetadataImage] = {}
        self._newest: MetadataImage | None = None
        """Newest image ever seen. The node that has it may be down."""
        self._polled_states: dict[Partition, _ReplicaState] = {}
        """The state of each open replica at the last poll. An unchanged replica is not checked again."""
        self._writers: dict[int, JournalWriter] = {}
        """The writer of each node's diskless journal at the last poll."""
        self._seals: dict[JournalWriter, int] = {}
        """The object number at which another node has sealed a running node's journal."""
        self._quorum_states: dict[int, tuple[object, ...]] = {}
        """The state of each node's quorum replica at the last poll."""

    # -- at every poll ----------------------------------------------------------------------------------------------

    def poll(self) -> None:
        """Checks all invariants. Raises `InvariantError`."""
        replicas: dict[TopicIdPartition, dict[int, Partition]] = defaultdict(dict)
        """Open replicas of a partition by node."""
        states: dict[Partition, _ReplicaState] = {}
        image_before = self._newest
        for member in self._cluster.up:
            services = member.node.services if member.node is not None else None
            if services is None:
                continue
            self._check_quorum_state(member)
            self._check_metadata_logs_agree(member, services.quorum.image)
            if services.tiers.service is not None and services.tiers.service.diskless is not None:
                self._check_diskless_journal(member, services.tiers.service.diskless.writer)
            for partition in services.records.partitions:
                replicas[partition.topic_id, partition.index][member.node_id] = partition
                states[partition] = state = _replica_state(partition)
                if state == self._polled_states.get(partition):
                    continue
                if partition not in self._polled_states:
                    _check_failed_syncs_were_rewritten(member, partition.log)
                self._check_high_watermark(member, partition)
                self._check_durable_records_are_synced(member, partition)
                if partition.leading:
                    key = (partition.topic_id, partition.index)
                    _check_last_stable_offset(member, partition, self._committed.get(key, 0))
                    self._check_one_leader_per_epoch(key, partition.leader_epoch, member.node_id, partition.topic)

        self._check_metadata_is_on_a_majority()
        image = self.newest_image()
        if image is not None and (self._newest is None or image.offset > self._newest.offset):
            self._newest = image
        if self._newest is not image_before or states != self._polled_states:
            self._check_isr_has_committed_records(replicas)
            for by_node in replicas.values():
                self._check_former_leader_is_fenced(by_node)
        self._polled_states = states

    def _check_quorum_state(self, member: SimulatedMember) -> None:
        """Checks that a node acts on its stored epoch and vote, and that a quorum epoch has one leader."""
        replica = services_of(member).quorum._replica
        if not replica.started or replica._stopped:
            return
        assert isinstance(replica._state, DeferredState), "nodes store their state in a thread"
        on_disk = replica._state._state
        assert isinstance(on_disk, KeptTwice), "nodes of a simulated cluster keep their state twice"
        state = (replica, on_disk._rows.get(QUORUM_KEY), replica.raft.state, replica.raft.role)
        if self._quorum_states.get(member.node_id) == state:
            return
        self._quorum_states[member.node_id] = state
        _check_failed_syncs_were_rewritten(member, member.node.services.quorum._log._replica)
        kept, in_memory = load_quorum_state(replica._state), replica.raft.state
        if (in_memory.epoch, in_memory.voted_id) != (kept.epoch, kept.voted_id):
            raise InvariantError(
                f"node {member.node_id} is in quorum epoch {in_memory.epoch} and voted for {in_memory.voted_id}; it "
                f"stores epoch {kept.epoch} and {kept.voted_id}"
            )
        self._check_one_vote_per_epoch(member, replica.me, load_quorum_state(on_disk))
        if replica.raft.role is Role.LEADER:
            epoch = replica.raft.epoch
            known = self._quorum_leaders.setdefault(epoch, member.node_id)
            if known != member.node_id:
                raise InvariantError(f"nodes {known} and {member.node_id} both lead the quorum in epoch {epoch}")

    def _check_metadata_is_on_a_majority(self) -> None:
        """Checks that the voters whose disks lack committed metadata cannot form a majority."""
        quorums = [member.node.services.quorum for member in self._cluster.up if member.node and member.node.services]
        replicas = [quorum._replica for quorum in quorums if quorum._replica.started and not quorum._replica._stopped]
        for leader in (quorum for quorum in quorums if quorum.leading):
            self._peak_voters = max(self._peak_voters, len(leader.voters))
            if len(leader.voters) == 1 and self._peak_voters >= _MAX_VOTERS:
                raise InvariantError(f"the quorum had {self._peak_voters} voters, and now commits on one disk")
            committed = leader._replica.raft.high_watermark
            lacking = {
                replica.me for replica in replicas if replica.log.durable_offset < committed
            } & leader.voters.keys
            if len(lacking) >= leader.voters.majority:
                raise InvariantError(f"the metadata are committed up to {committed}, but most voters' disks lack that")

    def _check_one_vote_per_epoch(self, member: SimulatedMember, me: ReplicaKey, kept: QuorumState) -> None:
        """Checks that the stored quorum epoch never decreases, and that its vote never changes."""
        epoch, voted = self._votes.get(me, (0, NOBODY))
        if kept.epoch < epoch:
            raise InvariantError(f"node {member.node_id} was in quorum epoch {epoch}, and is in {kept.epoch}")
        if kept.epoch == epoch and voted not in (NOBODY, kept.voted_id):
            raise InvariantError(f"node {member.node_id} voted for {voted} in epoch {epoch}, then for {kept.voted_id}")
        self._votes[me] = (kept.epoch, kept.voted_id)

    def _check_isr_has_committed_records(self, replicas: Mapping[TopicIdPartition, dict[int, Partition]]) -> None:
        """Checks that in-sync and eligible replicas have all committed records on their disks."""
        for topic in self._newest.topics.values() if self._newest is not None else ():
            for each in topic.partitions:
                key = (topic.id, each.index)
                here = replicas.get(key, {})
                newer = False
                for partition in here.values():
                    insync = partition.replica.insync
                    if partition.replica.may_commit != partition.replica.has_enough_in_sync():
                        raise InvariantError(f"{partition} has an outdated decision on whether it may commit")
                    if insync is not None:
                        mark = self._committed.get(key, 0)
                        self._committed[key] = max(mark, partition.high_watermark)
                        newer |= insync.partition_epoch > each.partition_epoch
                if newer:
                    continue  # the leader's ISR is newer than that in any running node's image
                committed = self._committed.get(key, 0)
                counted = {*each.isr, *each.eligible_leader_replicas}
                if any(partition.config.diskless_enable for partition in here.values()):
                    counted = {node for node in here if here[node].leader_epoch == each.leader_epoch}
                for node in counted & here.keys():
                    log = here[node].log
                    if log.damaged or log.failed or log.durable_offset >= committed:
                        continue
                    raise InvariantError(
                        f"{here[node]} is committed up to {committed}; node {node} counts as having that, and has "
                        f"{log.durable_offset}"
                    )

    def _check_former_leader_is_fenced(self, replicas: Mapping[int, Partition]) -> None:
        """Checks that a follower appends no records from a former leader once it knows the new epoch.

        The new leader has no records of an earlier epoch after the start of its own, so it cannot have sent them.
        """
        for node, follower in replicas.items():
            before, log = self._polled_states.get(follower), follower.log
            leader = replicas.get(follower.replica.leader)
            if before is None or before.damaged or leader is None or leader is follower or not leader.leading:
                continue
            is_same_term = before.leader_epoch == follower.leader_epoch == leader.leader_epoch
            has_appended = log.local_start_offset <= before.log_end_offset < log.log_end_offset
            is_foreign = log.last_epoch < leader.leader_epoch and log.log_end_offset > leader.replica.epoch_start
            if is_same_term and has_appended and is_foreign:
                raise InvariantError(
                    f"{follower} on node {node} is in leader epoch {follower.leader_epoch}, and took records up to "
                    f"{log.log_end_offset} from the leader of epoch {log.last_epoch}"
                )

    def _check_durable_records_are_synced(self, member: SimulatedMember, partition: Partition) -> None:
        log = partition.log
        if log.config.durability is not Durability.FSYNC:
            return
        if log.failed or log.damaged or log.durable_offset < log.servable_offset or log.truncating:
            return
        active = log.segments.active
        if not member.machine.disk.names.exists(active.file.path):
            return
        inode = member.machine.disk.names.get(active.file.path)
        size, stable = active.size + log.tail.logged_bytes, inode.intact
        if stable < size and log.generation.has_entries:
            stable = _synced_bytes_with_wal(member, log, stable)
        if stable < size:
            raise InvariantError(
                f"{partition} on node {member.node_id} calls offset {log.durable_offset} durable: of {size} "
                f"bytes only {stable} are on the disk"
            )

    def _check_diskless_journal(self, member: SimulatedMember, writer: JournalWriter) -> None:
        """Checks that durable records are in the store, and that a node abandons its journal only at a seal."""
        former, self._writers[member.node_id] = self._writers.get(member.node_id, writer), writer
        if former is not writer and former.sealed.is_set():
            last = former._under_way[0][0]
            if self._journal_object(former, last.header.number) == last.data:
                raise InvariantError(f"node {member.node_id} gave up journal {former.journal} at an object of its own")
        first = None
        for wanted, _ in writer._under_way:
            if first is None and self._journal_object(writer, wanted.header.number) != wanted.data:
                first = wanted.header.number
            for part, section in zip(wanted.header.parts, wanted.sections, strict=True):
                if first is not None and not section.ended and section.log.durable_offset > part.base_offset:
                    raise InvariantError(
                        f"{section.log} calls offset {part.base_offset} durable, but object {first} is not stored"
                    )
        first = self._seals.get(writer, writer.next_number if first is None else first)
        if self._journal_object(writer, first) == seal_of(writer.journal):
            self._seals[writer] = first
        elif writer in self._seals:
            raise InvariantError(f"node {member.node_id} has not seen the seal of its journal yet, and it is gone")

    def _journal_object(self, writer: JournalWriter, number: int) -> bytes:
        """Returns an object of a diskless journal, or empty bytes if it does not exist."""
        assert self._cluster.tier is not None, "a journal needs one"
        found = self._cluster.tier.bucket.objects.get(key_of(writer.journal, number))
        return b"" if found is None else found[0]

    def _check_metadata_logs_agree(self, member: SimulatedMember, image: MetadataImage) -> None:
        if self._images.get(member.node_id) is image or image.offset < 0:
            return
        self._images[member.node_id] = image
        seen = (image.epoch, _checksum(image))
        known = self._metadata.setdefault(image.offset, seen)
        if known != seen:
            raise InvariantError(
                f"node {member.node_id} has another metadata log: at offset {image.offset} "
                f"epoch {seen[0]} instead of {known[0]}, or another content"
            )
        for topic in image.topics.values():
            for each in topic.partitions:
                if each.leader >= 0:
                    self._check_one_leader_per_epoch((topic.id, each.index), each.leader_epoch, each.leader, topic.name)

    def _check_one_leader_per_epoch(self, key: TopicIdPartition, epoch: int, leader: int, topic: str) -> None:
        known = self._leaders.setdefault((key, epoch), leader)
        if known != leader:
            raise InvariantError(f"{topic}-{key[1]} has two leaders in epoch {epoch}: nodes {known} and {leader}")

    def _record_leaders(self, image: MetadataImage) -> None:
        if self._recorded is not None and image.offset <= self._recorded.offset:
            return
        self._recorded = image
        now = self._cluster.world.driver.runtime.clock.monotonic()
        for topic in image.topics.values():
            for each in topic.partitions:
                self._led_since.setdefault(((topic.id, each.index), each.leader_epoch), (now, each.leader))
                self._newest_epochs[topic.id, each.index] = each.leader_epoch

    def _check_high_watermark(self, member: SimulatedMember, partition: Partition) -> None:
        """Checks that the high watermark never decreases, and on a leader covers only durable records."""
        if partition.replica.lost:  # the damaged part is truncated, and the replica has left the ISR
            self._watermarks.pop(partition, None)
            return
        before = self._watermarks.get(partition, 0)
        if partition.high_watermark < before:
            raise InvariantError(
                f"{partition} on node {member.node_id}: high watermark {partition.high_watermark}, was {before}"
            )
        end = partition.log.durable_offset
        if partition.leading and partition.high_watermark > end:
            raise InvariantError(f"{partition} on node {member.node_id}: high watermark beyond what is durable there")
        if partition.high_watermark <= end:  # a follower may still lose records that are not durable
            self._watermarks[partition] = partition.high_watermark

    def check_undamaged(self, member: SimulatedMember, *, allows_disputes: bool = False) -> None:
        """Checks that a broker with intact files reports neither damage nor a leader that lacks records.

        Raises `InvariantError`.
        """
        services = member.node.services if member.up and member.node is not None else None
        for partition in () if services is None else services.records.partitions:
            if partition.log.damaged is not None:
                raise InvariantError(f"{partition} on node {member.node_id} is intact, but {partition.log.damaged}")
            if partition.replica.disputed is not None and not allows_disputes:
                raise InvariantError(f"the leader of {partition} lacks offsets {partition.replica.disputed}")

    def check_acknowledged(self, topic: str, index: int, offset: int) -> None:
        """Checks that an acknowledged record is committed, if the current leader appended it."""
        for member in self._cluster.up:
            services = member.node.services if member.node is not None else None
            partition = None if services is None else services.records.partitions.find(topic, index)
            if partition is None or not partition.leading or partition.config.diskless_enable:
                continue
            is_newest = partition.leader_epoch >= self._newest_epochs.get((partition.topic_id, index), 0)
            if is_newest and max(partition.replica.epoch_start, partition.high_watermark) <= offset:
                raise InvariantError(
                    f"{partition}: offset {offset} is acknowledged, but node {member.node_id} has committed only up to "
                    f"{partition.high_watermark}"
                )

    # -- cluster state ----------------------------------------------------------------------------------------------

    def replicas(self) -> list[tuple[int, ...]]:
        """Returns the replicas of each partition that clients write to."""
        topics = self._newest.topics.values() if self._newest is not None else ()
        return [each.replicas for topic in topics for each in topic.partitions if len(each.replicas) > 1]

    def follow_repaired_cluster(self) -> None:
        """Resets the newest known image, because a repaired cluster may have lower metadata offsets."""
        self._recorded = self.newest_image()

    def agreed_epoch(self, group: str) -> int | None:
        """Returns the leader epoch of the group's coordinator, or None if a node does not know it yet."""
        image = self._recorded
        topic = image.topics.get(GROUPS_TOPIC) if image is not None else None
        if topic is None:
            return None
        index = partition_of(group, len(topic.partitions))
        epoch = topic.partitions[index].leader_epoch
        for member in self._cluster.up:
            services = member.node.services if member.node is not None else None
            known = services.quorum.image.topics.get(GROUPS_TOPIC) if services is not None else None
            if known is None or known.partitions[index].leader_epoch != epoch:
                return None
        return epoch

    def terms(self, topic: str) -> list[tuple[float, int, int]]:
        """Returns the election time, partition and leader of each of a topic's leader epochs, in order."""
        image = self.newest_image()
        topic_id = image.topics[topic].id if image is not None else None
        return sorted(
            (since, key[1], leader) for (key, _), (since, leader) in self._led_since.items() if key[0] == topic_id
        )

    def newest_image(self) -> MetadataImage | None:
        images = [
            member.node.services.quorum.image for member in self._cluster.up if member.node and member.node.services
        ]
        return max(images, key=lambda image: image.offset, default=None)

    def newest_known_image(self) -> MetadataImage:
        """Returns the newest metadata that any broker has committed, even if that broker is down now."""
        assert self._recorded is not None, "no broker has committed any metadata yet"
        return self._recorded

    def leaders(self) -> list[int]:
        """Returns the nodes that lead a partition or the quorum."""
        image = self.newest_image()
        led = [each.leader for topic in image.topics.values() for each in topic.partitions] if image else []
        quorum = [m.node_id for m in self._cluster.up if m.node and m.node.services and m.node.services.quorum.leading]
        return sorted({*led, *quorum} & self._cluster.members.keys())

    def partitions(self, key: TopicIdPartition) -> dict[int, Partition]:
        """Returns the open replicas by node."""
        found: dict[int, Partition] = {}
        for member in self._cluster.up:
            if member.node is not None and member.node.services is not None:
                partition = member.node.services.records.partitions.find_by_id(*key)
                if partition is not None:
                    found[member.node_id] = partition
        return found

    def unhealthy_reason(self) -> str:
        """Returns why the cluster is not fully healthy, or an empty string if all nodes and replicas are in sync."""
        image = self.newest_image()
        if image is None:
            return "no node has any metadata"
        for member in self._cluster.members.values():
            if not member.up or member.node is None or not member.node.ready:
                return f"node {member.node_id} is not ready"
            broker = image.brokers.get(member.node_id)
            if broker is None or not broker.active:
                return f"node {member.node_id} is not active"
            assert member.node.services is not None
            if member.node.services.quorum.image.offset < image.offset:
                return f"node {member.node_id} has not caught up with the metadata"
            if uuid_of(member.node.services.identity.directory_id) not in broker.directories and broker.directories:
                return f"node {member.node_id} is not known with its new disk"
        return self._unhealthy_voters(image) or self._unhealthy_partitions(image)

    def _unhealthy_voters(self, image: MetadataImage) -> str:
        leaders = [m for m in self._cluster.up if m.node and m.node.services and m.node.services.quorum.leading]
        if not leaders:
            return "the quorum has no leader"
        for leader in leaders:
            if (refusal := services_of(leader).quorum._proposals.rejection) is not None:
                return f"the controller rejects changes: {refusal}"
            voters = leader.node.services.quorum.voters
            if len(voters) < wanted_size(len(self._cluster.members), _MAX_VOTERS):
                return f"the quorum has {len(voters)} voters"
            for key in voters.keys:
                broker = image.brokers.get(key.node_id)
                if broker is None or (broker.directories and key.directory_id not in broker.directories):
                    return f"the voter {key.node_id} is gone"
        return ""

    def _unhealthy_partitions(self, image: MetadataImage) -> str:
        for topic in image.topics.values():
            for each in topic.partitions:
                name = f"{topic.name}-{each.index}"
                if each.leader < 0:
                    return f"{name} has no leader"
                if set(each.isr) != set(each.replicas) or each.adding_replicas or each.removing_replicas:
                    return f"{name}: of the replicas {each.replicas} only {each.isr} are in sync"
                here = self.partitions((topic.id, each.index))
                maximum = max((partition.high_watermark for partition in here.values()), default=0)
                for node in (each.leader,) if topic_settings(image, topic.name).is_diskless else each.replicas:
                    if node not in here or here[node].log.damaged or here[node].log.durable_offset < maximum:
                        return f"{name} lacks data on node {node}"
                if not here[each.leader].leading:
                    return f"{name} is not led yet by node {each.leader}"
        return ""

    # -- at the end -------------------------------------------------------------------------------------------------

    async def compare(self, damaged: Callable[[SimulatedMember], bool]) -> int:
        """Checks that all replicas have the same committed batches, and returns their number.

        A read error is tolerated on a node for which `damaged` returns True, because its disk has injected damage.
        Raises `InvariantError`.
        """
        image = self.newest_image()
        assert image is not None, "no node has any metadata"
        compared = await self._compare("the metadata", self._metadata_logs(), damaged)
        for topic in image.topics.values():
            for each in topic.partitions:
                here = self.partitions((topic.id, each.index))
                in_sync = {node: (here[node].log, here[node].high_watermark) for node in each.isr if node in here}
                compared += await self._compare(f"{topic.name}-{each.index}", in_sync, damaged)
        return compared

    def _metadata_logs(self) -> dict[int, tuple[Log, int]]:
        found = {}
        for member in self._cluster.up:
            if member.node is not None and member.node.services is not None:
                quorum = member.node.services.quorum
                found[member.node_id] = (quorum._log._replica, quorum._replica.raft.high_watermark)
        return found

    async def _compare(
        self, name: str, logs: dict[int, tuple[Log, int]], damaged: Callable[[SimulatedMember], bool]
    ) -> int:
        compared = 0
        first: dict[int, tuple[tuple[int, int], int]] = {}
        for node, (log, high_watermark) in sorted(logs.items()):
            member = self._cluster.members[node]
            try:
                batches = await member.machine.run(_committed_checksums(log, high_watermark))
            except ApiError:
                if damaged(member):
                    continue
                raise
            for base, seen in batches.items():
                known, where = first.setdefault(base, (seen, node))
                compared += 1
                if known != seen:
                    raise InvariantError(f"{name}: nodes {where} and {node} differ at offset {base}")
        return compared


class _ReplicaState(NamedTuple):
    high_watermark: int
    durable_offset: int
    written_offset: int
    log_end_offset: int
    leader_epoch: int
    partition_epoch: int | None
    lost: bool
    failed: object
    damaged: object
    truncates: bool


def _synced_bytes_with_wal(member: SimulatedMember, log: Log, stable: int) -> int:
    """Returns how many bytes of the active segment are synced, in the segment itself or in the write-ahead log."""
    names, wal_path = member.machine.disk.names, f"{DIRECTORY}/{WAL_DIRECTORY}"
    wal_files = names.entries(wal_path) if names.exists(wal_path) else ()
    contents = _wal_contents(tuple((name, names.get(f"{wal_path}/{name}").synced_data()) for name in wal_files))
    for generation in stored_generations(member.machine.runtime.files, log.directory):
        for entry in contents.entries.get(log_id(log.topic_id, log.partition) + generation, ()):
            if entry.segment == log.segments.active.base_offset and entry.position <= stable:
                stable = max(stable, entry.position + entry.size)
    return stable


@lru_cache(maxsize=8)
def _wal_contents(files: tuple[tuple[str, bytes], ...]) -> WalSegmentContents:
    """Parses a node's WAL. Cached, because all partitions of the node share it."""
    return read_wal_segments([(WalSegmentName.parse(name), data) for name, data in files], None)


def _check_failed_syncs_were_rewritten(member: SimulatedMember, log: Log) -> None:
    """Checks that a restarted node has rewritten the bytes of a failed fsync, which no later fsync would write."""
    names = member.machine.disk.names
    for path in (segment.file.path for segment in log.segments.all):
        if not log.failed and names.exists(path) and names.get(path).intact < names.get(path).stable:
            raise InvariantError(f"node {member.node_id} relies on bytes of {path} that a failed sync has lost")


def _replica_state(partition: Partition) -> _ReplicaState:
    """Returns all state on which the invariants of one replica depend."""
    replica, log = partition.replica, partition.log
    insync = replica.insync
    return _ReplicaState(
        replica.high_watermark,
        log.durable_offset,
        log.written_offset,
        log.log_end_offset,
        replica.leader_epoch,
        None if insync is None else insync.partition_epoch,
        bool(replica.lost),
        log.failed,
        log.damaged,
        log.truncating is not None,
    )


async def _committed_checksums(log: Log, high_watermark: int) -> dict[int, tuple[int, int]]:
    """Returns the checksum and leader epoch of each local batch below the high watermark, by offset.

    For a compacted topic it returns those of each record, because replicas rewrite their batches at different times.
    """
    found: dict[int, tuple[int, int]] = {}
    offset, until = log.local_start_offset, min(high_watermark, log.log_end_offset)
    while offset < until:
        read = await log.reader.read(offset, _MAX_READ_BYTES, until)
        data = b"".join(read.buffers)
        if not data:
            break
        for position, header in headers(data):
            epoch = log.epochs.epoch_of(header.last_offset)
            if header.partition_leader_epoch != epoch:
                raise InvariantError(
                    f"{log}: the batch at {header.base_offset} is of leader epoch {header.partition_leader_epoch}; "
                    f"the log counts it to {epoch}"
                )
            if log.config.compacts:
                for record in records_of(data, position):
                    found[record.offset] = (zlib.crc32(record.value or b"", zlib.crc32(record.key or b"")), epoch)
            else:
                found[header.base_offset] = (header.crc, epoch)
            offset = header.next_offset
    return found


def _check_last_stable_offset(member: SimulatedMember, partition: Partition, committed: int) -> None:
    """Checks that the last stable offset does not pass an aborted transaction until its marker is replicated.

    Otherwise the next leader could lack the marker. After a restart or an undelete, the high watermark may start inside
    a transaction whose marker was replicated earlier. `committed` is the highest one that any leader has had.
    """
    if partition.high_watermark in (partition.log.log_end_offset, partition.log.local_start_offset):
        return
    for transaction in partition.log.aborted_transactions(partition.high_watermark, partition.log.log_end_offset):
        if transaction.last_offset >= committed and partition.last_stable_offset > transaction.first_offset:
            raise InvariantError(
                f"{partition} on node {member.node_id} is stable up to {partition.last_stable_offset}, but the marker "
                f"at {transaction.last_offset}, for the transaction at {transaction.first_offset}, is not replicated"
            )


def _checksum(image: MetadataImage) -> int:
    """Hashes the parts of an image that nodes act on. `controller_id` is excluded, because each node has its own."""
    content = repr(
        (
            [(topic.name, topic.id, topic.partitions) for topic in sorted(image.topics.values(), key=lambda t: t.name)],
            [(each.id, each.epoch, each.fenced, each.shutting_down) for _, each in sorted(image.brokers.items())],
        )
    )
    return zlib.crc32(content.encode())
