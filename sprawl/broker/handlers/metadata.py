"""Topics and their leaders: Metadata (3), DescribeTopicPartitions (75).

Responses come from the image alone, with the addresses of the client's listener. If auto-creation is enabled (it is off
by default), Metadata creates the requested topics, and returns them once they are ready.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from bisect import bisect_left
from collections.abc import Hashable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.security.access import (
    CLUSTER,
    EVERYWHERE,
    NO_OPERATIONS_ASKED,
    NOWHERE,
    OPERATIONS_ON,
    Authorizer,
    Operation,
    ResourceType,
    authorized_operations,
    bits,
    topic,
)
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.handlers.encoded_metadata import EncodedMetadata, EncodedTopics
from sprawl.broker.handlers.topics import Settled
from sprawl.broker.quotas.client_quotas import MutationCharges, MutationQuota
from sprawl.broker.routing.endpoints import AdvertisedAddress, Endpoints, Routes
from sprawl.broker.routing.isolation import Isolation
from sprawl.cluster.controller.controller_client import AnyController
from sprawl.cluster.controller.topic_changes import DEFAULT, WantedTopic, is_topic_name
from sprawl.cluster.metadata.features import LINKS
from sprawl.cluster.metadata.image import (
    INTERNAL_TOPICS,
    METADATA_TOPIC,
    ConfigKind,
    MetadataImage,
    PartitionImage,
    TopicImage,
)
from sprawl.cluster.metadata.link_settings import is_reserved_by_link
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from sprawl_protocol.primitives import NO_ID

log = logging.getLogger(__name__)

_THROTTLED_SINCE: Final = 3
_LISTENER_ERRORS_SINCE: Final = 6
_OPERATIONS_SINCE: Final = 8
_CLUSTER_OPERATIONS: Final = range(8, 11)
_REQUESTS_BY_ID_SINCE: Final = 12
_AUTO_CREATION_SECONDS: Final = 10.0
_NO_LEADER: Final = -1
_MAX_REPORTED: Final = 1000
_TOPICS_AT_ONCE: Final = 200
"""Topics to authorize for one operation per event loop iteration. This takes up to 3 ms with many ACLs."""
_TOPICS_WITH_RIGHTS_AT_ONCE: Final = 20
"""Topics per event loop iteration if the response lists all authorized operations."""
_KINDS_OF_CLIENTS: Final = 8
"""Number of client kinds with cached topics. Each kind costs about 100 bytes per partition."""
_NOT_FOR_CLIENTS: Final = INTERNAL_TOPICS | {METADATA_TOPIC}
"""Topics that are never auto-created, because their owners create them with specific settings."""


class MetadataHandlers(ApiHandlers):
    def __init__(
        self,
        controller: AnyController,
        quorum: MetadataQuorum,
        broker: BrokerConfig,
        endpoints: Endpoints,
        authorizer: Authorizer,
        settled: Settled,
        mutations: MutationQuota,
    ) -> None:
        self._controller = controller
        self._quorum = quorum
        self._broker = broker
        self._endpoints = endpoints
        self._authorizer = authorizer
        self._settled = settled
        self._mutations = mutations
        self._recorded: set[str] = set()
        """Missing topics that clients wait for. Each is logged once."""
        self._encodings: dict[Hashable, EncodedTopics] = {}
        """Cached topics by `_View.kind`, the last used at the end."""

    # Metadata

    @api(ApiKey.METADATA, access=Access.PER_ITEM)
    async def metadata(self, context: RequestContext, request: MetadataRequest) -> EncodedMetadata:
        requested = request.topics
        refused: Mapping[str, ErrorCode] = {}
        charges = self._mutations.for_request(context, strict=False)
        if requested:
            refused = await self._make_missing(context, request, requested, charges)
        view = self._view(context)
        encodings = self._encodings_for(view)
        tells = request.include_topic_authorized_operations and context.api_version >= _OPERATIONS_SINCE
        topics: Sequence[bytes]
        if requested is None or (not requested and context.api_version == 0):
            topics, count = await self._all(context, view, encodings, tells=tells)
        else:
            unique = {(topic.name, topic.topic_id): topic for topic in requested}
            described = (self._one(context, view, topic, refused) for topic in unique.values())
            topics = [
                encodings.layout.topic(topic)
                if isinstance(topic, MetadataResponseTopic)
                else await encodings.topic(view, topic, self._operations(context, topic.name, tells=tells))
                for topic in described
            ]
            count = len(topics)
        image, shown = view.image, view.routes.shown
        answer = MetadataResponse(
            brokers=[
                MetadataResponseBroker(node_id=id_, host=at.host, port=at.port, rack=view.routes.rack_of(id_, image))
                for id_, at in shown.items()
            ],
            cluster_id=image.cluster_id,
            controller_id=controller_for_clients(self._quorum, shown),
            cluster_authorized_operations=self._cluster_operations(context, request),
            throttle_time_ms=charges.throttle_ms if context.api_version >= _THROTTLED_SINCE else 0,
        )
        encoded = encodings.layout.answer(answer, topics, count)
        return self._endpoints.isolation.send_on(context, encoded) if count else encoded

    async def _all(
        self, context: RequestContext, view: _View, encodings: EncodedTopics, *, tells: bool
    ) -> tuple[Sequence[bytes], int]:
        """Returns the topics that the client may describe, and their count."""
        scope = self._authorizer.scope(context, Operation.DESCRIBE, ResourceType.TOPIC)
        operations = self._operations_everywhere(context, tells=tells)
        if scope is not None and operations is not None:
            whole, count = await encodings.all(view, view.image, operations, scope)
            return [whole], count
        topics = []
        at_once = _TOPICS_WITH_RIGHTS_AT_ONCE if tells else _TOPICS_AT_ONCE
        for number, topic_entry in enumerate(view.image.topics.values(), 1):
            if self._may(context, Operation.DESCRIBE, topic_entry.name, quiet=True):
                allowed = self._operations(context, topic_entry.name, tells=tells)
                topics.append(await encodings.topic(view, topic_entry, allowed))
            if number % at_once == 0:
                await sleep(0)
        return [b"".join(topics)], len(topics)

    def _operations_everywhere(self, context: RequestContext, *, tells: bool) -> int | None:
        """Returns the authorized operations for every topic, or None if they differ between topics."""
        if not tells:
            return NO_OPERATIONS_ASKED
        kind = ResourceType.TOPIC
        scopes = {operation: self._authorizer.scope(context, operation, kind) for operation in OPERATIONS_ON[kind]}
        if any(scope not in (EVERYWHERE, NOWHERE) for scope in scopes.values()):
            return None
        return bits(operation for operation, scope in scopes.items() if scope == EVERYWHERE)

    def _operations(self, context: RequestContext, name: str, *, tells: bool) -> int:
        return authorized_operations(self._authorizer, context, topic(name)) if tells else NO_OPERATIONS_ASKED

    def _encodings_for(self, view: _View) -> EncodedTopics:
        """Returns the encoded topics that all clients with the same view share."""
        kind = view.kind
        encodings = self._encodings.pop(kind, None) or EncodedTopics(view.version)
        self._encodings[kind] = encodings  # most recently used last
        if len(self._encodings) > _KINDS_OF_CLIENTS:
            del self._encodings[next(iter(self._encodings))]
        encodings.forget_former(view.image)
        return encodings

    def _view(self, context: RequestContext) -> _View:
        return _View(
            self._quorum.image, self._endpoints.routes(context), self._endpoints.isolation, context.api_version
        )

    def _one(
        self, context: RequestContext, view: _View, requested: MetadataRequestTopic, refused: Mapping[str, ErrorCode]
    ) -> TopicImage | MetadataResponseTopic:
        """Returns a requested topic, or its error."""
        if requested.topic_id != NO_ID:
            if view.version < _REQUESTS_BY_ID_SINCE:
                return _no_topic(ErrorCode.INVALID_REQUEST, requested)
            topic = view.image.topics_by_id.get(requested.topic_id)
            if topic is None:
                return MetadataResponseTopic(
                    error_code=ErrorCode.UNKNOWN_TOPIC_ID, name=None, topic_id=requested.topic_id
                )
            if not self._may(context, Operation.DESCRIBE, topic.name):
                return MetadataResponseTopic(
                    error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED, name=None, topic_id=requested.topic_id
                )
            return topic
        if requested.name is None:
            return _no_topic(ErrorCode.INVALID_REQUEST, requested)
        if not self._may(context, Operation.DESCRIBE, requested.name):
            return _no_topic(ErrorCode.TOPIC_AUTHORIZATION_FAILED, requested)
        topic = view.image.topics.get(requested.name)
        if topic is not None:
            return topic
        return _no_topic(refused.get(requested.name) or _missing(requested.name), requested)

    def _cluster_operations(self, context: RequestContext, request: MetadataRequest) -> int:
        if not request.include_cluster_authorized_operations or context.api_version not in _CLUSTER_OPERATIONS:
            return NO_OPERATIONS_ASKED
        if not self._authorizer.authorize(context, Operation.DESCRIBE, CLUSTER, quiet=True):
            return 0
        return authorized_operations(self._authorizer, context, CLUSTER)

    async def _make_missing(
        self,
        context: RequestContext,
        request: MetadataRequest,
        requested: Sequence[MetadataRequestTopic],
        charges: MutationCharges,
    ) -> dict[str, ErrorCode]:
        """Creates missing topics if the client allows it. Returns the error of each topic that was not created."""
        if not request.allow_auto_topic_creation:
            return {}
        present = self._quorum.image.topics
        absent = [
            name
            for name in dict.fromkeys(
                topic.name for topic in requested if topic.name is not None and topic.topic_id == NO_ID
            )
            if name not in present and is_topic_name(name) and name not in _NOT_FOR_CLIENTS
            if self._may(context, Operation.DESCRIBE, name, quiet=True)  # `_one` asks again, for the audit
        ]
        if not self._broker.auto_create_topics_enable:
            self._mark_unmade(context, absent)
            return {}
        if absent and any(self._quorum.image.configured(ConfigKind.LINK)):
            absent = [name for name in absent if not is_reserved_by_link(self._quorum.image, name)]
        elif (
            self._broker.sprawl_follow or self._broker.sprawl_follow_config
        ) and LINKS not in self._quorum.image.features:
            return {}  # the link is about to be created
        refused: dict[str, ErrorCode] = {}
        missing: list[str] = []
        may_create_any = self._authorizer.authorize(context, Operation.CREATE, CLUSTER, quiet=True)
        for name in absent:
            if may_create_any or self._may(context, Operation.CREATE, name):
                missing.append(name)
            else:
                refused[name] = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        if missing:
            results = await self._controller.create_topics([self._wanted(name) for name in missing])
            for name, result in zip(missing, results, strict=True):
                if isinstance(result, TopicImage):
                    charges.charge(len(result.partitions))
                elif not _may_come(result.code):
                    refused[name] = result.code
            with suppress(TimeoutError):  # if this node is slow to open the topics, the client asks again
                async with asyncio.timeout(_AUTO_CREATION_SECONDS):
                    await self._settled(self._quorum.image.offset)
        return refused

    def _wanted(self, name: str) -> WantedTopic:
        """Returns the topic to create. This broker's defaults take precedence over the controller's."""
        broker = self._broker
        return WantedTopic(
            name,
            partitions=broker.num_partitions if "num.partitions" in broker.given else DEFAULT,
            replication_factor=broker.default_replication_factor if broker.names_replicas else DEFAULT,
        )

    def _mark_unmade(self, context: RequestContext, names: Sequence[str]) -> None:
        """Logs a topic that was not auto-created, because most clients wait silently, expecting Kafka's default."""
        for name in names:
            if name not in self._recorded and len(self._recorded) < _MAX_REPORTED:
                self._recorded.add(name)
                log.warning(
                    "client %s requests topic %s, which does not exist: create it, or set auto.create.topics.enable",
                    context.client_id or context.client_host,
                    name,
                )

    def _may(self, context: RequestContext, operation: Operation, name: str, *, quiet: bool = False) -> bool:
        return self._authorizer.authorize(context, operation, topic(name), quiet=quiet)

    # DescribeTopicPartitions

    @api(ApiKey.DESCRIBE_TOPIC_PARTITIONS, access=Access.PER_ITEM)
    async def describe_topic_partitions(
        self, context: RequestContext, request: DescribeTopicPartitionsRequest
    ) -> DescribeTopicPartitionsResponse:
        """Returns topics in name order from the cursor, with as many partitions as the limits allow (KIP-966)."""
        view = self._view(context)
        image, cursor = view.image, request.cursor
        wanted = sorted({each.name for each in request.topics} or image.topics)
        start = 0
        if cursor is not None:
            if cursor.partition_index < 0:
                raise ApiError(
                    ErrorCode.INVALID_REQUEST, f"The cursor's partition is {cursor.partition_index}, below 0."
                )
            wanted = wanted[bisect_left(wanted, cursor.topic_name) :]
            if request.topics and wanted[:1] != [cursor.topic_name]:
                raise ApiError(
                    ErrorCode.INVALID_REQUEST, f"The cursor's topic '{cursor.topic_name}' is not in the request."
                )
            start = cursor.partition_index if wanted[:1] == [cursor.topic_name] else 0
        left = max(min(request.response_partition_limit, self._broker.max_request_partition_size_limit), 1)
        response = DescribeTopicPartitionsResponse()
        for number, name in enumerate(wanted, 1):
            if number % _TOPICS_WITH_RIGHTS_AT_ONCE == 0:
                await sleep(0)
            if not self._may(context, Operation.DESCRIBE, name, quiet=not request.topics):
                if request.topics:
                    denied = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                    response.topics.append(DescribeTopicPartitionsResponseTopic(error_code=denied, name=name))
                continue
            if left == 0:
                response.next_cursor = Cursor(topic_name=name, partition_index=0)
                break
            topic = image.topics.get(name)
            if topic is None:
                response.topics.append(DescribeTopicPartitionsResponseTopic(error_code=_missing(name), name=name))
                continue
            shown = topic.partitions[start : start + left]
            response.topics.append(self._described(context, view, topic, shown))
            end, start = start + len(shown), 0
            left -= len(shown)
            if end < len(topic.partitions):
                response.next_cursor = Cursor(topic_name=name, partition_index=end)
                break
        return response

    def _described(
        self, context: RequestContext, view: _View, found: TopicImage, partitions: Sequence[PartitionImage]
    ) -> DescribeTopicPartitionsResponseTopic:
        only_broker = self._endpoints.only_broker(context)

        def leader_of(partition: PartitionImage) -> int:
            leader = view.reachable_leader(found, partition)
            return leader if only_broker is None or leader == _NO_LEADER else only_broker

        return DescribeTopicPartitionsResponseTopic(
            name=found.name,
            topic_id=found.id,
            is_internal=found.internal,
            partitions=[
                DescribeTopicPartitionsResponsePartition(
                    partition_index=partition.index,
                    leader_id=leader_of(partition),
                    leader_epoch=partition.leader_epoch,
                    replica_nodes=list(partition.replicas),
                    isr_nodes=list(partition.isr),
                    eligible_leader_replicas=list(partition.eligible_leader_replicas),
                    last_known_elr=list(partition.last_known_elr),
                    offline_replicas=sorted({*view.offline(partition), *partition.lost, *partition.offline}),
                )
                for partition in partitions
            ],
            topic_authorized_operations=authorized_operations(self._authorizer, context, topic(found.name)),
        )


@dataclass(frozen=True, slots=True)
class _View:
    """The inputs of one response: an image, and the brokers that the client can reach."""

    image: MetadataImage
    routes: Routes
    isolation: Isolation
    version: int

    @property
    def kind(self) -> Hashable:
        """Returns the cache key: everything other than the topic that its encoding depends on."""
        fenced = frozenset(broker.id for broker in self.image.brokers.values() if broker.fenced)
        return (
            self.version,
            frozenset(self.routes.reachable),
            self.routes.representative,
            frozenset(self.image.brokers),
            fenced,
            self.isolation.doubted,
        )

    def offline(self, partition: PartitionImage) -> list[int]:
        return [replica for replica in partition.replicas if replica not in self.routes.reachable]

    def topic(self, found: TopicImage) -> MetadataResponseTopic:
        """Returns the topic without its partitions."""
        return MetadataResponseTopic(name=found.name, topic_id=found.id, is_internal=found.internal)

    def reachable_leader(self, found: TopicImage, partition: PartitionImage) -> int:
        leader = self.isolation.leader_of(found, partition.index)
        return leader if leader in self.routes.reachable else _NO_LEADER

    def partition(self, found: TopicImage, partition: PartitionImage) -> MetadataResponsePartition:
        error = ErrorCode.NONE
        leader = self.routes.shown_as(self.reachable_leader(found, partition))
        if leader is None:
            leads = self.image.brokers.get(self.isolation.leader_of(found, partition.index))
            error = ErrorCode.LEADER_NOT_AVAILABLE
            if leads is not None and not leads.fenced and self.version >= _LISTENER_ERRORS_SINCE:
                error = ErrorCode.LISTENER_NOT_FOUND
            leader = _NO_LEADER
        replicas, isr, offline = list(partition.replicas), list(partition.isr), self.offline(partition)
        if self.version == 0 and offline:
            # Version 0 has no list of offline replicas, so they are omitted and reported as unavailable.
            replicas = [replica for replica in replicas if replica not in offline]
            isr = [replica for replica in isr if replica not in offline]
            error = error or ErrorCode.REPLICA_NOT_AVAILABLE
        return MetadataResponsePartition(
            error_code=error,
            partition_index=partition.index,
            leader_id=leader,
            leader_epoch=partition.leader_epoch,
            replica_nodes=replicas,
            isr_nodes=isr,
            offline_replicas=offline,
        )


def controller_for_clients(quorum: MetadataQuorum, reachable: Mapping[int, AdvertisedAddress]) -> int:
    """Returns the quorum leader, or this broker if there is none or clients cannot reach it.

    Any broker accepts controller requests.
    """
    for node_id in (quorum.leader_id, quorum.node_id):
        if node_id in reachable:
            return node_id
    return min(reachable, default=-1)


def _may_come(refusal: ErrorCode) -> bool:
    """Returns True if clients should wait for the topic. librdkafka treats any error but an unknown topic as fatal."""
    return refusal.retriable or refusal is ErrorCode.TOPIC_ALREADY_EXISTS


def _missing(name: str) -> ErrorCode:
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if is_topic_name(name) else ErrorCode.INVALID_TOPIC_EXCEPTION


def _no_topic(code: ErrorCode, requested: MetadataRequestTopic) -> MetadataResponseTopic:
    return MetadataResponseTopic(error_code=code, name=requested.name or "", topic_id=requested.topic_id)
