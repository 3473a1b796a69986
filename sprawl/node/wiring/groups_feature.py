"""Classic, consumer, share and streams groups: their coordinator, offsets and lag."""

from __future__ import annotations

from collections.abc import Coroutine, Iterable, Mapping
from typing import Any, Final
from uuid import UUID

from sprawl.base.client.topic_client import EARLIEST, LATEST
from sprawl.base.config.topics import WAIT_GROUPS
from sprawl.base.contract.groups import (
    BEFORE_SEEK,
    COMMIT_TIMES,
    REBALANCE_NOW,
    REBALANCES,
    CommitTime,
    OneGroup,
    Rebalance,
    RebalanceQuery,
)
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Operation, Requester, check_access, group, may_see_topic
from sprawl.broker.coordinators.topic import CoordinatorKind
from sprawl.broker.groups.coordinator.retention_waits import RetentionWaits
from sprawl.broker.groups.health.consumer_lag import ConsumerLag
from sprawl.broker.groups.pause_calls import GroupPauseCalls
from sprawl.broker.groups.records import TOPIC
from sprawl.broker.groups.service import GroupService
from sprawl.broker.groups.settings import GroupSettings
from sprawl.broker.handlers.api import ApiHandlers
from sprawl.broker.handlers.consumer_groups import ConsumerGroupHandlers
from sprawl.broker.handlers.coordinators import CoordinatorHandlers, Coordinators
from sprawl.broker.handlers.groups import GroupHandlers
from sprawl.broker.handlers.offsets import OffsetHandlers
from sprawl.broker.handlers.share_groups import ShareGroupHandlers
from sprawl.broker.handlers.streams_groups import StreamsGroupHandlers
from sprawl.broker.handlers.transactional_offsets import TransactionalOffsetHandlers
from sprawl.broker.internal_topics.common_topic import NodeChannel
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.broker.share.settings import ResetPoint
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl.node.wiring.shares_feature import SharesFeature
from sprawl.node.wiring.transactions_feature import TransactionsFeature

_NODE_SECONDS: Final = 5.0


class GroupsFeature(NodeFeature):
    def __init__(
        self,
        node: NodeParts,
        metadata: MetadataFeature,
        records: RecordsFeature,
        transactions: TransactionsFeature,
        shares: SharesFeature,
    ) -> None:
        self._node, self._metadata, self._shares = node, metadata, shares
        runtime = node.runtime
        self.share_states = shares.states
        self.service = GroupService(
            runtime,
            GroupSettings.of(node.config),
            records.coordinator_node,
            KeyedLog(TOPIC, records.router, runtime.clock, transactions.guard),
            shares.states,
        )
        self.coordinators: Coordinators = {
            CoordinatorKind.GROUP: self.service.topic,
            CoordinatorKind.TRANSACTION: transactions.service.topic,
            CoordinatorKind.SHARE: shares.state.topic,
        }
        self.consumer_lag = ConsumerLag(
            self.service.coordinator,
            shares.states,
            self._share_group_begins_at,
            records.partitions.find,
            metadata.topic_dependencies,
            runtime.clock,
        )
        self.retention_waits = RetentionWaits(
            NodeChannel(metadata.topic_dependencies, "retention", _NODE_SECONDS),
            self.service.topic.leader_of,
            records.partitions.find,
        )
        metadata.calls.serve(COMMIT_TIMES, self._commit_times)
        metadata.calls.serve(REBALANCES, self._rebalances)
        metadata.calls.serve(REBALANCE_NOW, self._rebalance)
        metadata.calls.serve(BEFORE_SEEK, self._before_seek)
        self.pauses = GroupPauseCalls(
            node.image,
            node.runtime.clock,
            metadata.calls,
            metadata.authorizer,
            metadata.events,
            self.service.topic.led,
            self.service.coordinator.activity,
            self.consumer_lag,
            shares.partitions.reload,
        )
        self.pauses.serve()

    async def _commit_times(self, requester: Requester, query: OneGroup) -> list[CommitTime]:
        check_access(self._metadata.authorizer, requester, Operation.DESCRIBE, group(query.group))
        offsets = await self.service.coordinator.offsets(query.group, stable=False)
        return [
            CommitTime(topic, partition, commit.committed_ms)
            async for topic in cooperatively(offsets.topics())
            if may_see_topic(self._metadata.authorizer, requester, topic)
            for partition in offsets.partitions(topic)
            if (commit := offsets.get(topic, partition)) is not None
        ]

    async def _rebalances(self, requester: Requester, query: OneGroup) -> list[Rebalance]:
        check_access(self._metadata.authorizer, requester, Operation.DESCRIBE, group(query.group))
        return list(self.service.coordinator.classic_group(query.group).rebalance_history.past)

    async def _rebalance(self, requester: Requester, query: RebalanceQuery) -> None:
        """Starts a rebalance, which requires the same permission as LeaveGroup."""
        check_access(self._metadata.authorizer, requester, Operation.READ, group(query.group))
        await self.service.coordinator.rebalance(query.group, query.member)
        removed = "" if query.member is None else f", and removed member {query.member}"
        reason = f"{requester.principal} asked for a rebalance{removed}"
        self._metadata.events.audit("group-rebalanced", f"group {query.group}", reason)

    async def _before_seek(self, requester: Requester, query: OneGroup) -> list[tuple[UUID, int, int]]:
        check_access(self._metadata.authorizer, requester, Operation.DESCRIBE, group(query.group))
        saved = self.service.coordinator.before_seek(query.group)
        return [(place.topic_id, place.partition, former.offset) for place, former in saved.items()]

    async def _let_retention_wait(self) -> None:
        await self._node.until_topic(WAIT_GROUPS, lambda own: own.awaited_groups)
        await self.retention_waits.run()

    def _share_group_begins_at(self, group_id: str) -> int | None:
        begins: Mapping[ResetPoint, int] = {ResetPoint.EARLIEST: EARLIEST, ResetPoint.LATEST: LATEST}
        return begins.get(self._shares.partitions.settings(group_id).reset.point)

    def handlers(self) -> Iterable[ApiHandlers]:
        node, metadata, access = self._node, self._metadata, self._metadata.authorizer
        coordinator, image, clock = self.service.coordinator, node.image, node.runtime.clock
        return (
            ConsumerGroupHandlers(coordinator, image, access, node.config.consumer_group_assignors),
            CoordinatorHandlers(self.coordinators, metadata.endpoints, access),
            GroupHandlers(coordinator, access),
            OffsetHandlers(coordinator, image, access, clock, metadata.audit.done),
            ShareGroupHandlers(coordinator, self._shares.states, self.consumer_lag.ends, image, access),
            StreamsGroupHandlers(coordinator, metadata.any_controller, image, access),
            TransactionalOffsetHandlers(coordinator, image, access, clock),
        )

    async def start(self) -> None:
        self._node.quorum.subscribe(self.service.image_changed)
        self.service.topic.start()

    async def stop(self) -> None:
        await self.service.topic.stop()

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {
            "positions in added partitions": self.service.start_added_partitions(),
            "retention that waits for groups": self._let_retention_wait(),
        }
