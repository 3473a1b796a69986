"""The cluster's metadata: its controller, topics, settings and events."""

from __future__ import annotations

import logging
from collections.abc import Coroutine, Iterable, Mapping
from functools import partial
from typing import Any

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.client_facts import ClientFactKind
from sprawl.base.contract.nodes import HANDOVER, RESERVE_NODE_IDS, HandedPartitions, WantedNodeIds
from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.security.access import AllowAll, Authorizer, Operation, Requester, Resource, ResourceType
from sprawl.base.security.authorizer import AclAuthorizer, is_super_user
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.coordinators.topic import WaitUntilApplied
from sprawl.broker.events.event_log import Audit, EventLog, EventTopic
from sprawl.broker.handlers.api import ApiHandlers
from sprawl.broker.handlers.brokers import BrokerHandlers
from sprawl.broker.handlers.cluster import ClusterHandlers, QuorumHandlers
from sprawl.broker.handlers.configs import ConfigHandlers
from sprawl.broker.handlers.metadata import MetadataHandlers
from sprawl.broker.handlers.reassignments import ReassignmentHandlers
from sprawl.broker.handlers.topics import GrowthCheck, TopicHandlers
from sprawl.broker.healing.healing import RingPlacement
from sprawl.broker.internal_topics.common_topic import TopicDependencies
from sprawl.broker.quotas.client_quotas import ClientQuotas, MutationQuota
from sprawl.broker.routing.endpoints import AdvertisedAddress, Endpoints
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl.broker.routing.old_rights import OldRights
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.controller.brokers import weight_of
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.controller_client import AnyController, ControllerClient
from sprawl.cluster.controller.node_ids import reserve
from sprawl.cluster.metadata.addresses import host_label
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.topic_copies import copy_holders, delay_targets, may_have_other_holders
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.records.reading.mask_rules import UserMasks

log = logging.getLogger(__name__)


class MetadataFeature(NodeFeature):
    def __init__(self, node: NodeParts) -> None:
        self._node = node
        config, runtime, quorum = node.config, node.runtime, node.quorum
        weight = config.sprawl_weight
        placement = RingPlacement(
            lambda: quorum.proposed, host_label, lambda broker: weight_of(quorum.proposed, broker, weight)
        )
        self.controller = Controller(quorum, node.settings, runtime, placement, step_down=self._step_down)
        self.controller_client = ControllerClient(quorum, node.peers, node.serve_here, runtime.clock)
        self.any_controller = AnyController(quorum, self.controller, self.controller_client)
        self.calls = NodeCalls(quorum, node.peers, self.controller_client)
        self.calls.serve(RESERVE_NODE_IDS, self._reserve_node_ids)
        self.endpoints = Endpoints(
            node.image, any_node_listeners=config.any_node_listeners, advertised=_advertised(config)
        )
        self.leader_hints = LeaderHints(node.image, self.endpoints)
        self.topic_dependencies = TopicDependencies(
            quorum, self.any_controller, node.peers, node.serve_here, runtime.clock
        )
        self.events = EventLog(
            runtime, quorum, EventTopic(self.topic_dependencies), weight, audits=config.has_authorizer
        )
        self.audit = Audit(self.events, runtime.clock)
        quorum.subscribe_to_batches(self.events.witness)
        node.logs.repairs.publish_to(self.events.record_repair)
        self.client_counters = ClientCounters(node.runtime.clock.monotonic)
        self.authorizer = self._authorizer()
        self.old_rights = OldRights(partial(is_super_user, config.super_principals))

    def handlers(
        self, quotas: ClientQuotas, settled: WaitUntilApplied, check_may_grow: GrowthCheck
    ) -> Iterable[ApiHandlers]:
        node, image, controller, quorum = self._node, self._node.image, self.controller, self._node.quorum
        access = self.authorizer
        mutations = MutationQuota(quotas, node.runtime.clock)
        return (
            BrokerHandlers(controller),
            ClusterHandlers(
                quorum,
                controller,
                self.endpoints,
                access,
                listens_as_controller=bool(node.config.controller_endpoints),
            ),
            ConfigHandlers(controller, image, node.settings, access),
            MetadataHandlers(self.any_controller, quorum, node.config, self.endpoints, access, settled, mutations),
            QuorumHandlers(quorum.service),
            ReassignmentHandlers(controller, image, access, self.calls),
            TopicHandlers(controller, image, node.settings, access, settled, mutations, check_may_grow),
        )

    async def _step_down(self, leader: int, partitions: list[TopicIdPartition]) -> list[TopicIdPartition]:
        """Returns the partitions that the leader could not drain. Raises `ApiError`, `ClientError`."""
        undrained = await self.calls.ask_node(leader, HANDOVER, HandedPartitions(partitions))
        return [] if undrained is None else undrained.partitions

    async def _reserve_node_ids(self, requester: Requester, query: WantedNodeIds) -> int:
        """Reserves node IDs for a joining host, which knows only this broker, and returns the first.

        Raises `ApiError`, `ClientError`.
        """
        quorum = self._node.quorum
        if not quorum.leading:
            return await self.calls.ask_controller(RESERVE_NODE_IDS, query, requester)
        quorum.check_active_controller()
        first, record = reserve(quorum.proposed, query.count)
        await quorum.propose([record])
        return first

    def _authorizer(self) -> Authorizer:
        config, quorum = self._node.config, self._node.quorum
        if not config.has_authorizer:
            return AllowAll()
        if config.refuses_first_acl:
            log.warning("authorizer.class.name is set without super.users: no client can create the first ACL")
        authorizer = AclAuthorizer(
            lambda: quorum.image.security.acls,
            lambda: quorum.has_metadata,
            config.super_principals,
            self._denied,
            open_by_default=config.allow_everyone_if_no_acl_found,
        )

        def follow_delay_targets(before: MetadataImage | None, after: MetadataImage) -> None:
            if before is None or may_have_other_holders(before, after):
                authorizer.follow_delay_targets(delay_targets(copy_holders(after)))

        follow_delay_targets(None, quorum.image)
        quorum.subscribe(follow_delay_targets)
        return authorizer

    def masks_of(self, user: Requester) -> UserMasks:
        return UserMasks(self._node.present().sprawl_masked_fields, self._node.image(), self.authorizer, user)

    def _denied(self, requester: Requester, operation: Operation, resource: Resource) -> None:
        self.audit.denied(requester, operation, resource)
        if isinstance(requester, RequestContext) and operation in (Operation.READ, Operation.DESCRIBE):
            if resource.type is ResourceType.TOPIC:
                self.client_counters.record_request(ClientFactKind.DENIED, requester, topic=resource.name)
            elif resource.type is ResourceType.GROUP:
                self.client_counters.record_request(ClientFactKind.DENIED, requester, group=resource.name)

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"events": self.events.run()}


def _advertised(config: BrokerConfig) -> dict[str, AdvertisedAddress]:
    """Returns the configured addresses by listener. Clients of other listeners get the address through which they
    connected."""
    if not config.advertised_listeners:
        return {}
    return {
        endpoint.name: AdvertisedAddress(endpoint.advertised_host, endpoint.advertised_port)
        for endpoint in config.all_endpoints
        if endpoint.advertised_port
    }
