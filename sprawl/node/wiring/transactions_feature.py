"""Transactions and idempotent producers: the transaction coordinator, and verification of transactional records."""

from __future__ import annotations

from collections.abc import Coroutine, Iterable, Mapping
from typing import Any

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.transactions import UNFINISHED_PRODUCERS
from sprawl.base.security.access import CLUSTER, Operation, Requester, check_access
from sprawl.broker.groups.service import GroupService
from sprawl.broker.handlers.api import ApiHandlers
from sprawl.broker.handlers.producers import ProducerHandlers
from sprawl.broker.handlers.transactions import TransactionHandlers, TransactionMarkerHandlers
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.broker.partitions.transaction_verification import TransactionGuard
from sprawl.broker.transactions.coordinator import TOPIC, TransactionSettings
from sprawl.broker.transactions.former_transactions import FormerTransactions
from sprawl.broker.transactions.service import ProducerIds, TransactionService
from sprawl.broker.transactions.verifier import CoordinatorClient
from sprawl.cluster.metadata.recoveries import first_valid_producer_id
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature


class TransactionsFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature, records: RecordsFeature) -> None:
        self._node, self._access, self._router = node, metadata.authorizer, records.router
        clock = node.runtime.clock
        self._producer_ids = ProducerIds(
            metadata.any_controller.allocate_producer_ids,
            lambda: node.image().next_producer_id,
            lambda: first_valid_producer_id(node.image()),
        )
        self.service = TransactionService(
            clock,
            TransactionSettings.of(node.config),
            records.coordinator_node,
            KeyedLog(TOPIC, records.router, clock),
            self._producer_ids.take,
            node.ask_coordinator,
        )
        self._verifier = CoordinatorClient(self.service.topic.leader_of, node.ask_coordinator, node.image)
        self.guard = TransactionGuard(self._verifier, node.present, clock)
        self._former = FormerTransactions(node.image, metadata.calls, records.partitions, node.serve_here)
        metadata.calls.serve(UNFINISHED_PRODUCERS, self._unfinished_producers)

    async def _unfinished_producers(self, requester: Requester, _: NoQuery) -> dict[int, list[int]]:
        check_access(self._access, requester, Operation.CLUSTER_ACTION, CLUSTER)
        return {led.partition: shard.producers_awaiting_markers() for led, shard in self.service.topic.led.loaded()}

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"former transactions": self._former.run()}

    def handlers(self, groups: GroupService) -> Iterable[ApiHandlers]:
        node, access, router, coordinator = self._node, self._access, self._router, self.service.coordinator
        return (
            ProducerHandlers(
                self._producer_ids,
                coordinator,
                router,
                access,
                lambda: node.runtime.clock.agreed_ms() - node.present().producer_id_expiration_ms,
                node.listeners.harm,
            ),
            TransactionHandlers(coordinator, groups.topic, node.image, access, node.listeners.harm),
            TransactionMarkerHandlers(router, groups.coordinator, access),
        )

    async def start(self) -> None:
        self._node.quorum.subscribe(self.service.image_changed)
        self.service.topic.start()

    async def stop(self) -> None:
        await self._verifier.stop()
        await self.service.stop()
