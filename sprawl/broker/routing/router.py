"""Finds the local partition that serves a request, or the reason why this broker cannot serve it.

It returns a `Partition` that the broker leads or, for consumers, follows. Otherwise it raises `ApiError` with the code
that makes a client refresh its metadata, retry or fail. `NearestReplica` selects a preferred read replica for a
consumer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final
from uuid import UUID

from sprawl.broker.partitions.leader_moves import partition_key
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.gossip.digest import Digest
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import PartitionProduceData
from sprawl_protocol.primitives import NO_ID
from sprawl_protocol.records import read_header

TOPIC_IDS_SINCE: Final = 13
"""The first version of Produce and of Fetch that identifies topics by ID."""
_METADATA_SECONDS: Final = 0.2
"""Longest time for which a request waits for metadata that its client may have got from another node."""
_BUSY_CPU: Final = (0.75, 0.9)
"""CPU thresholds, as fractions of a core. A broker is overloaded from the second, and recovers below the first."""
_BUSY_LAG_MS: Final = (100.0, 250.0)
"""The same thresholds for event loop lag."""


class NotYetServed(ApiError):
    """This broker is about to lead the partition, or may lack its metadata. `find_once_open` waits in both cases."""


class PossiblyElected(ApiError):
    """This replica does not lead, but the client may have newer metadata. `find_once_elected` waits for it."""


class Router:
    def __init__(
        self,
        node_id: int,
        partitions: PartitionManager,
        image: Callable[[], MetadataImage],
        may_lag: Callable[[], bool],
    ) -> None:
        """Creates the router. `may_lag` returns True if other nodes may have newer metadata."""
        self._node_id = node_id
        self._partitions = partitions
        self.open_partitions = partitions.open_partitions
        self._image = image
        self._may_lag = may_lag

    def leader(self, topic: str, index: int) -> Partition:
        partition = self._partitions.find(topic, index)
        if partition is not None and partition.leading:
            return partition
        known = self._image().topics.get(topic)
        if known is None:
            raise self._unknown(topic, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {topic!r} does not exist")
        raise self._why_not_here(known, index)

    def leader_by_id(self, topic_id: UUID, index: int) -> Partition:
        partition = self._partitions.find_by_id(topic_id, index)
        if partition is not None and partition.leading:
            return partition
        known = self._image().topics_by_id.get(topic_id)
        if known is None:
            raise self._unknown(topic_id, ErrorCode.UNKNOWN_TOPIC_ID, f"topic ID {topic_id} does not exist")
        raise self._why_not_here(known, index)

    def find(self, topic: str, topic_id: UUID, index: int) -> Partition:
        """Finds a partition by topic name if it is given, else by id. Requests carry one or the other, by version."""
        partition = self._partitions.find(topic, index) if topic else self._partitions.find_by_id(topic_id, index)
        if partition is not None and partition.replica.insync is not None:
            return partition
        return self.leader(topic, index) if topic or topic_id == NO_ID else self.leader_by_id(topic_id, index)

    async def find_once_open(self, topic: str, topic_id: UUID, index: int, began: float, seconds: float) -> Partition:
        """Returns as `find`, but waits for a partition that was just created, or that this node is about to lead.

        Waits at most `seconds` since `began`, the arrival of the request by the event loop's clock."""
        try:
            return self.find(topic, topic_id, index)
        except NotYetServed:
            clock = asyncio.get_running_loop().time
            left = began + min(seconds, _METADATA_SECONDS) - clock()
            known = await self._partitions.until_in_image(lambda: self._topic_with(topic, topic_id, index), left)
            if known is not None:
                await self._partitions.until_open(known.id, index, began + seconds - clock())
            return self.find(topic, topic_id, index)

    async def find_once_elected(
        self, topic: str, topic_id: UUID, index: int, began: float, seconds: float
    ) -> Partition:
        """Like `find_once_open`, but first waits briefly for metadata that makes this broker the leader.

        Otherwise a new leader could reject a producer's batch and accept the next one, which reorders them.
        """

        def topic_if_leader() -> TopicImage | None:
            known = self._topic_with(topic, topic_id, index)
            return known if known is not None and known.partitions[index].leader == self._node_id else None

        now = asyncio.get_running_loop().time()
        if not self._partitions.moves.may_have_stale_clients(partition_key(topic, topic_id, index), now):
            await self._partitions.until_in_image(topic_if_leader, began + min(seconds, _METADATA_SECONDS) - now)
        return await self.find_once_open(topic, topic_id, index, began, seconds)

    def record_early_batch(self, topic: str, topic_id: UUID, data: PartitionProduceData, error: NotYetServed) -> None:
        """Records a batch that was rejected while its partition was opening, so that later ones cannot overtake it."""
        known = self._topic_with(topic, topic_id, data.index)
        if known is not None and data.index >= 0:
            with suppress(ProtocolError):  # a corrupt batch has no sequence number
                self._partitions.record_rejection((known.id, data.index), read_header(data.records or b""), error)

    def _topic_with(self, topic: str, topic_id: UUID, index: int) -> TopicImage | None:
        image = self._image()
        known = image.topics.get(topic) if topic else image.topics_by_id.get(topic_id)
        return known if known is not None and index < len(known.partitions) else None

    def replica(self, topic: str, topic_id: UUID, index: int, *, whole: bool = True) -> Partition:
        """Returns the leader if it is on this node, else a follower that consumers may read from (KIP-392).

        Without `whole`, also returns a damaged follower, whose readable committed records are still correct.
        """
        partition = self.local(topic, topic_id, index)
        if partition is None or partition.leading:
            return self.find(topic, topic_id, index)
        if whole:
            partition.reject_unless_readable()
        return partition

    def local(self, topic: str, topic_id: UUID, index: int) -> Partition | None:
        """Returns this node's replica in any role, if it has one."""
        return self._partitions.find(topic, index) if topic else self._partitions.find_by_id(topic_id, index)

    def topic_name(self, topic: str, topic_id: UUID) -> str:
        """Returns the topic's name, which is empty if the ID is unknown."""
        if topic:
            return topic
        known = self._image().topics_by_id.get(topic_id)
        return known.name if known is not None else ""

    def name_to_authorize(self, topic: str, topic_id: UUID) -> str | None:
        """Returns None for an unknown topic ID. An empty name without an ID is authorized like any other name."""
        return topic if topic_id == NO_ID else self.topic_name(topic, topic_id) or None

    def _unknown(self, topic: str | UUID, code: ErrorCode, message: str) -> ApiError:
        """Returns the error for an unknown partition.

        Requests never wait for a deleted topic, because that would delay the producer's records for other topics.
        """
        may_come = self._may_lag() and not self._partitions.was_deleted(topic)
        return NotYetServed(code, message) if may_come else ApiError(code, message)

    def _why_not_here(self, topic: TopicImage, index: int) -> ApiError:
        if not 0 <= index < len(topic.partitions):
            return self._unknown(
                topic.id,
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
                f"topic {topic.name!r} has partitions 0 to {len(topic.partitions) - 1}, not {index}",
            )
        reason = self._partitions.open_error(topic.id, index)
        if reason is not None:
            return reason
        leader = topic.partitions[index].leader
        if leader == self._node_id:
            return NotYetServed(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{topic.name}-{index} is still opening: try again")
        is_candidate = leader >= 0 and self._node_id in topic.partitions[index].replicas and self._may_lag()
        error = PossiblyElected if is_candidate else ApiError
        return error(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{topic.name}-{index} is led by broker {leader}")


def has_zero_topic_id(topic: str, topic_id: UUID, api_version: int) -> bool:
    """Distinguishes the zero topic ID in Produce or Fetch from an empty topic name, which `find` takes it for."""
    return not topic and topic_id == NO_ID and api_version >= TOPIC_IDS_SINCE


class NearestReplica:
    """Chooses the replica that a consumer should read from: preferably one in its own rack (KIP-392).

    Returns an in-sync follower that has the wanted offset, or None for the leader. Among several followers in the rack,
    the one with the highest end offset wins. Overloaded nodes (`Congestion`) are avoided. Another replica in the
    rack is preferred, then the leader, unless the leader is overloaded too.

    Used only with `sprawl.routing=direct`. Behind one address for all nodes, a consumer cannot choose a replica. It
    would reach different replicas without knowing, and could take an offset that one of them lacks for an offset that
    does not exist.
    """

    def __init__(self, node_id: int, image: Callable[[], MetadataImage], congested: Callable[[int], bool]) -> None:
        """Creates the selector. `congested` returns whether a broker is overloaded."""
        self._node_id = node_id
        self._image = image
        self._congested = congested

    def of(self, partition: Partition, rack: str, offset: int) -> int | None:
        """Returns None for this node, the leader. `rack` is the consumer's rack, or empty if it sent none."""
        brokers, insync = self._image().brokers, partition.replica.insync
        if not rack or insync is None:
            return None
        me, busy = brokers.get(self._node_id), self._congested(self._node_id)
        here = me is not None and me.rack == rack
        if here and not busy:
            return None
        best, maximum = None, (False, offset - 1)
        for follower, state in sorted(insync.followers.items()):
            broker = brokers.get(follower)
            near = broker is not None and broker.active and broker.rack == rack
            if not near or follower not in insync.isr or not state.start <= offset <= state.end_offset:
                continue
            rank = not self._congested(follower), state.end_offset
            if rank > maximum:
                best, maximum = follower, rank
        eased, _ = maximum
        return best if eased or (busy and not here) else None


class Congestion:
    """Detects overloaded nodes from their gossip digests.

    A node without a digest does not count as overloaded. Each limit has two thresholds, and a node between them keeps
    its state, so that consumers do not alternate between replicas.
    """

    def __init__(self, digests: Callable[[], Mapping[int, Digest]]) -> None:
        self._digests = digests
        self._congested: set[int] = set()

    def of(self, node: int) -> bool:
        digest = self._digests().get(node)
        known = () if digest is None else ((digest.cpu, _BUSY_CPU), (digest.loop_lag_ms, _BUSY_LAG_MS))
        known_loads = [(value, marks) for value, marks in known if value is not None]
        if any(value >= maximum for value, (_, maximum) in known_loads):
            self._congested.add(node)
        elif all(value < minimum for value, (minimum, _) in known_loads):
            self._congested.discard(node)
        return node in self._congested
