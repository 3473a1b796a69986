"""An internal topic with one partition, which every node can write and read through its leader.

Writes return once the records are committed. Reads return raw record batches. The topic is created on demand. It is an
ordinary replicated topic, reached by ordinary produce and fetch requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sprawl.base.client.topic_client import Leader, TopicClient, check
from sprawl.base.runtime import Clock
from sprawl.base.wire.peers import PeerConnections
from sprawl.broker.internal_topics.replication import OWN_REPLICAS
from sprawl.cluster.controller.controller_client import AnyController
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import MetadataRequest, MetadataRequestTopic, MetadataResponse
from sprawl_protocol.records import Record, build_batch

_TIMEOUT: Final = 5.0
_READ_BYTES: Final = 1 << 18
"""Limits a read, so that decoding it does not block the event loop."""


@dataclass(frozen=True, slots=True)
class TopicDependencies:
    """The services that a node needs to reach any topic."""

    quorum: MetadataQuorum
    any_controller: AnyController
    peers: PeerConnections
    serve_here: Callable[[Request], Awaitable[Response]]
    """Answers a request on this node."""
    clock: Clock

    async def ask[R: Response](self, node: int, request: Request, expect: type[R], timeout: float, channel: str) -> R:
        """Sends a request to any node, including this one. Raises `ApiError`, `ClientError`."""
        if node != self.quorum.node_id:
            return await self.peers.request(node, request, expect=expect, timeout=timeout, channel=channel)
        try:
            async with asyncio.timeout(timeout):
                answer = await self.serve_here(request)
        except TimeoutError:
            raise ApiError(
                ErrorCode.REQUEST_TIMED_OUT, f"the broker's request to itself timed out after {timeout:g} s"
            ) from None
        assert isinstance(answer, expect), "the response does not match the request"
        return answer


class NodeChannel:
    """Implements `ClusterRequests` with the connections between the nodes.

    Requests of one channel wait for each other.
    """

    def __init__(self, dependencies: TopicDependencies, channel: str, seconds: float) -> None:
        """Creates a channel whose requests time out after `seconds` plus their `max_wait_ms`."""
        self._dependencies = dependencies
        self._channel = channel
        self._seconds = seconds

    @property
    def node_id(self) -> int:
        return self._dependencies.quorum.node_id

    @property
    def image(self) -> MetadataImage:
        return self._dependencies.quorum.image

    async def ask[R: Response](
        self, message: Request, answer: type[R], broker: int | None = None, *, version: int | None = None
    ) -> R:
        """Sends a request to a broker, by default the local one.

        `version` is ignored, because brokers negotiate versions themselves.
        """
        seconds = self._seconds + getattr(message, "max_wait_ms", 0) / 1000
        return await self._dependencies.ask(
            self.node_id if broker is None else broker, message, answer, seconds, self._channel
        )

    async def leaders(self, topic: str) -> tuple[UUID | None, dict[int, Leader]]:
        topic_image = self.image.topics.get(topic)
        if topic_image is None:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic} does not exist")
        return topic_image.id, {
            partition.index: Leader(partition.leader, partition.leader_epoch) for partition in topic_image.partitions
        }


class CommonTopic:
    def __init__(
        self,
        name: str,
        dependencies: TopicDependencies,
        configs: Mapping[str, str] | None = None,
        codec: Codec = Codec.NONE,
    ) -> None:
        """Sets up the clients for a topic. `configs` apply when the topic is created."""
        self.name = name
        self._dependencies = dependencies
        self._configs = configs or {}
        self._codec = codec
        self._topic = TopicClient(NodeChannel(dependencies, name, _TIMEOUT), name)
        self._waiting = TopicClient(NodeChannel(dependencies, f"{name}, reading", _TIMEOUT), name)
        """Client for long reads, which must not delay writes."""

    @property
    def exists(self) -> bool:
        return self.name in self._dependencies.quorum.image.topics

    async def confirm_absence(self) -> None:
        """Checks that the controller lacks the topic too, because this broker's metadata may be stale.

        Raises `ApiError` with LEADER_NOT_AVAILABLE if the topic may exist, and `ClientError`.
        """
        controller = self._dependencies.quorum.leader_id
        if controller == self._dependencies.quorum.node_id:
            return
        if controller >= 0:
            request = MetadataRequest(topics=[MetadataRequestTopic(name=self.name)], allow_auto_topic_creation=False)
            response = await self._dependencies.ask(controller, request, MetadataResponse, _TIMEOUT, self.name)
            if response.topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                return
        raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE)

    async def make(self) -> None:
        """Creates the topic. Raises `ApiError`."""
        brokers = self._dependencies.quorum.image.brokers.values()
        alive = sum(broker.active for broker in brokers)
        fewest = min(len(brokers), 2)
        if alive < fewest:
            raise ApiError(
                ErrorCode.INVALID_REPLICATION_FACTOR,
                f"{self.name} cannot be created until at least two brokers are active",
            )
        replicas = min(OWN_REPLICAS, alive)
        while True:
            try:
                return await self._dependencies.any_controller.make_topic(self.name, 1, replicas, self._configs)
            except ApiError as refusal:
                if refusal.code != ErrorCode.INVALID_REPLICATION_FACTOR or replicas <= fewest:
                    raise
                replicas -= 1  # some nodes are being drained

    async def write(self, records: Sequence[tuple[str, bytes]], at_ms: int | None = None) -> None:
        """Writes records and returns once they are committed. `at_ms` sets their timestamp, by default the present
        time.

        Raises `ApiError`, `ClientError`.
        """
        time = self._dependencies.clock.agreed_ms() if at_ms is None else at_ms
        numbered = [Record(at, time, key.encode(), value, []) for at, (key, value) in enumerate(records)]
        await self._topic.find()
        await self._topic.write(0, build_batch(numbered, compression=self._codec), seconds=_TIMEOUT)

    async def offset(self, which: int) -> int:
        """Returns the offset for `EARLIEST`, `LATEST`, or the first record not older than a timestamp; -1 if there is
        none.

        Raises `ApiError`, `ClientError`.
        """
        await self._topic.find()
        return (await self._topic.offsets(which))[0]

    async def read(self, offset: int, max_wait: float = 0.0) -> bytes:
        """Returns record batches, beginning with the one that contains `offset`; empty if none arrives in `max_wait`
        seconds.

        Raises `ApiError`, `ClientError`.
        """
        topic = self._waiting if max_wait else self._topic
        await topic.find()
        wait_ms = int(max_wait * 1000)
        (fetched,) = await topic.fetch({0: offset}, committed=False, wait_ms=wait_ms, partition_bytes=_READ_BYTES)
        check(fetched.error_code, f"{self.name}: read failed")
        return bytes(fetched.records or b"")
