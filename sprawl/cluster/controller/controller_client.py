"""Sends requests to the active controller, which may be local or remote, and may change between attempts.

It raises `ApiError` after a timeout. A request is retried only if it was definitely not executed, because there was no
leader or the recipient was not the controller.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, cast

from sprawl.base.runtime import Clock
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import WantedTopic
from sprawl.cluster.metadata.image import TopicImage
from sprawl.cluster.metadata.voters import NOBODY
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AllocateProducerIdsRequest,
    AllocateProducerIdsResponse,
    AlterPartitionRequest,
    AlterPartitionResponse,
    AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    CreateTopicsResponse,
)

CHANNEL: Final = "controller"
_MIN_BACKOFF: Final = 0.05
_BACKOFF_FRACTION: Final = 1 / 8
"""Backoff between attempts, as a fraction of the search time so far. Elections can take seconds."""
_ISR_TIMEOUT: Final = 3.0
_RETRIABLE_ERRORS: Final = frozenset({ErrorCode.NOT_CONTROLLER, ErrorCode.BROKER_NOT_AVAILABLE})
"""Errors from a broker that is not the controller, or was elected while still starting. Neither has acted."""

ServeHere = Callable[[Request], Awaitable[Response]]
_CHANGE_TIMEOUT: Final = 10.0


class ControllerClient:
    def __init__(self, quorum: MetadataQuorum, peers: PeerConnections, serve_here: ServeHere, clock: Clock) -> None:
        """Creates the client. `serve_here` handles requests locally while this broker is the controller."""
        self._quorum = quorum
        self._peers = peers
        self._serve_here = serve_here
        self._clock = clock

    async def ask[R: Response](
        self,
        message: Request,
        *,
        expect: type[R],
        timeout: float,
        channel: str = CHANNEL,
        search_timeout: float | None = None,
    ) -> R:
        """Sends a request to the active controller, and retries until there is one.

        `search_timeout` sets a shorter limit than `timeout` for finding the controller. Raises `ApiError`, or
        `ClientError` if a controller was sent the request and did not respond.
        """
        search_timeout = timeout if search_timeout is None else min(search_timeout, timeout)
        started_at = self._clock.monotonic()
        reason = "the metadata quorum has no leader"
        while (elapsed := self._clock.monotonic() - started_at) < search_timeout:
            remaining = timeout - elapsed
            try:
                response = await self._send_once(message, expect, remaining, channel)
                if response is not None and getattr(response, "error_code", 0) not in _RETRIABLE_ERRORS:
                    return response
                if response is not None:
                    reason = f"broker {self._quorum.leader_id} is not the controller yet"
            except ApiError as error:
                if error.code not in _RETRIABLE_ERRORS:
                    raise
                reason = error.message
            except ClientError as problem:
                if not problem.not_done:
                    raise
                reason = str(problem)
            await sleep(min(max(_MIN_BACKOFF, _BACKOFF_FRACTION * elapsed), remaining))
        raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"No controller within {search_timeout:g} s: {reason}.")

    async def alter_partition(self, request: AlterPartitionRequest) -> AlterPartitionResponse:
        """Sends AlterPartition to the controller. Raises the same errors as `ask`."""
        return await self.ask(request, expect=AlterPartitionResponse, timeout=_ISR_TIMEOUT, channel="isr")

    async def assign_directories(self, request: AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse:
        """Sends AssignReplicasToDirs to the controller. Raises the same errors as `ask`."""
        return await self.ask(request, expect=AssignReplicasToDirsResponse, timeout=_ISR_TIMEOUT)

    async def _send_once[R: Response](
        self, message: Request, expect: type[R], timeout: float, channel: str
    ) -> R | None:
        """Sends a request once. Returns None if no leader is known."""
        leader = self._quorum.leader_id
        if self._quorum.leading:
            return cast("R", await self._serve_here(message))
        if leader == NOBODY:
            return None
        return await self._peers.request(leader, message, expect=expect, timeout=timeout, channel=channel)


class AnyController:
    """Lets the services of a node use the active controller, wherever it runs.

    If this node is the controller, it decides directly; otherwise it sends Kafka's requests. A result is visible in
    this node's own image when a call returns.
    """

    def __init__(self, quorum: MetadataQuorum, controller: Controller, client: ControllerClient) -> None:
        self._quorum = quorum
        self._controller = controller
        self._client = client

    async def create_topics(self, topics: Sequence[WantedTopic]) -> list[TopicImage | ApiError]:
        """Creates topics whose replicas the controller places. Returns the results in the order of `topics`."""
        if self._quorum.leading:
            return await self._controller.create_topics(topics)
        request = CreateTopicsRequest(
            topics=[_creatable(topic) for topic in topics], timeout_ms=int(_CHANGE_TIMEOUT * 1000)
        )
        try:
            response = await self._client.ask(request, expect=CreateTopicsResponse, timeout=_CHANGE_TIMEOUT)
        except (ApiError, ClientError) as problem:
            failed = ApiError(ErrorCode.REQUEST_TIMED_OUT, f"The controller does not respond: {problem}")
            return [failed for _ in topics]
        errors: dict[str, ApiError] = {
            topic.name: ApiError(ErrorCode(topic.error_code), topic.error_message or "")
            for topic in response.topics
            if topic.error_code
        }
        created = {topic.name for topic in topics} - errors.keys()
        with suppress(TimeoutError):
            async with asyncio.timeout(_CHANGE_TIMEOUT):
                await self._quorum.until(lambda image: all(name in image.topics for name in created))
        local_topics = self._quorum.image.topics
        return [
            errors.get(topic.name) or local_topics.get(topic.name) or _not_visible_error(topic.name) for topic in topics
        ]

    async def make_topic(self, name: str, partitions: int, replication_factor: int, configs: Mapping[str, str]) -> None:
        """Creates one topic. Raises `ApiError`."""
        (outcome,) = await self.create_topics([WantedTopic(name, partitions, replication_factor, configs=configs)])
        if isinstance(outcome, ApiError):
            raise outcome

    async def allocate_producer_ids(self) -> tuple[int, int]:
        """Returns a block of unused producer ids: the first id and their number. Raises `ApiError`."""
        if self._quorum.leading:
            return await self._controller.allocate_producer_ids()
        broker = self._quorum.image.brokers.get(self._quorum.node_id)
        request = AllocateProducerIdsRequest(
            broker_id=self._quorum.node_id, broker_epoch=-1 if broker is None else broker.epoch
        )
        try:
            response = await self._client.ask(request, expect=AllocateProducerIdsResponse, timeout=_CHANGE_TIMEOUT)
        except ClientError as problem:
            raise ApiError(
                ErrorCode.COORDINATOR_NOT_AVAILABLE, f"No producer IDs available, retry: {problem}"
            ) from problem
        if response.error_code:
            raise ApiError(ErrorCode(response.error_code), "The controller has no producer IDs available: retry.")
        return response.producer_id_start, response.producer_id_len


def _not_visible_error(topic: str) -> ApiError:
    return ApiError(
        ErrorCode.REQUEST_TIMED_OUT,
        f"Topic {topic} was created, but is not in the broker's metadata yet, or has since been deleted: retry.",
    )


def _creatable(topic: WantedTopic) -> CreatableTopic:
    return CreatableTopic(
        name=topic.name,
        num_partitions=topic.partitions,
        replication_factor=topic.replication_factor,
        configs=[CreatableTopicConfig(name=name, value=value) for name, value in topic.configs.items()],
    )
