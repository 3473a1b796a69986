"""Share groups (KIP-932): the share coordinator, and the share partitions that this broker leads.

The groups themselves are in `groups_feature.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable, Mapping
from functools import partial
from typing import Any

from sprawl.base.contract.deliveries import (
    DELIVERIES,
    WAITING,
    DeliveryCount,
    PartitionDeliveries,
    WaitingQuery,
    WaitingRecord,
)
from sprawl.base.contract.groups import OneGroup
from sprawl.base.contract.queues import ACKNOWLEDGE_RECEIPTS
from sprawl.base.security.access import Operation, Requester, check_access, group, may_see_topic, topic
from sprawl.base.wire.dispatch import Handler
from sprawl.broker.any_node.shares import AnyNodeShares
from sprawl.broker.handlers.api import ApiHandlers
from sprawl.broker.handlers.forwarder import Forwarder
from sprawl.broker.handlers.share_fetch import ShareFetchHandlers
from sprawl.broker.handlers.share_groups import ShareStateHandlers
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.broker.share.dead_letter_queue import DeadLetterQueue
from sprawl.broker.share.key_promises import KeyPromises
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.receipt_handler import ReceiptHandler
from sprawl.broker.share.settings import TOPIC, ShareSettings, ShareStateSettings
from sprawl.broker.share.share_partitions import SharePartitions
from sprawl.broker.share.state_client import ShareStateClient
from sprawl.broker.share.state_service import ShareStateService
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl.records.reading.mask_rules import MaskRules
from sprawl_protocol.api import ApiKey


class SharesFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature, records: RecordsFeature) -> None:
        self._quorum = node.quorum
        self._access = metadata.authorizer
        self._masks_of = metadata.masks_of
        config = node.config
        clock = node.runtime.clock
        self.state = ShareStateService(
            clock,
            ShareStateSettings.of(config),
            records.coordinator_node,
            KeyedLog(TOPIC, records.router, clock),
        )
        self.states = ShareStateClient(self.state.topic, node.ask_coordinator)
        self.key_promises = KeyPromises(
            metadata.topic_dependencies, metadata.calls, self.states, node.runtime.in_thread
        )
        self.dead_letters = DeadLetterQueue(
            metadata.topic_dependencies, node.present, node.settings.log_config, node.runtime.in_thread
        )
        self.partitions = SharePartitions(
            records.router,
            self.states,
            self.dead_letters,
            ShareSettings.of(config),
            node.image,
            clock,
            config.group_share_max_share_sessions,
            metadata.client_counters,
        )
        metadata.endpoints.isolation.on_doubt(self.partitions.doubt_began)
        self.fetch = ShareFetchHandlers(
            self.partitions,
            metadata.authorizer,
            clock,
            config.fetch_max_bytes,
            metadata.leader_hints,
            node.listeners.answers,
            records.read_scheduler,
            node.runtime.in_thread,
            metadata.old_rights,
            records.traffic.consumers,
        )
        self._old_rights = metadata.old_rights
        self._memory = node.listeners.answers
        receipts = ReceiptHandler(self.partitions, metadata.authorizer, self.fetch.prepare_acknowledgements)
        metadata.calls.serve(ACKNOWLEDGE_RECEIPTS, receipts.acknowledge)
        metadata.calls.serve(DELIVERIES, self._deliveries)
        metadata.calls.serve(WAITING, self._waiting)
        self._budget = node.long_requests
        self._tasks: set[asyncio.Task[None]] = set()

    async def _deliveries(self, requester: Requester, query: OneGroup) -> list[PartitionDeliveries]:
        check_access(self._access, requester, Operation.DESCRIBE, group(query.group))
        return [
            PartitionDeliveries(
                topic_name,
                index,
                summary.locked,
                None if summary.oldest_lock_ms is None else summary.oldest_lock_ms / 1000,
                [DeliveryCount(count, records) for count, records in summary.by_count.items()],
            )
            for group_id, topic_name, index, summary in self.partitions.summaries()
            if group_id == query.group and may_see_topic(self._access, requester, topic_name)
        ]

    async def _waiting(self, requester: Requester, query: WaitingQuery) -> list[WaitingRecord]:
        """Returns the waiting records. This requires READ on their topics, because it reveals their keys."""
        check_access(self._access, requester, Operation.DESCRIBE, group(query.group))
        of_user = self._masks_of(requester)
        masks = MaskRules(of_user.rules, of_user.may_alter)
        records = []
        self._load_idle(query)
        for share in self.partitions.of_group(query.group):
            check_access(self._access, requester, Operation.READ, topic(share.partition.topic))
            self._old_rights.check(requester, share.partition)
            if query.idle:
                await self.fetch.queue_reader(share).read_waiting_keys(query.maximum)
            records += await share.waiting(query.maximum, masks, partial(self._budget.in_thread, requester))
        return records

    def _load_idle(self, query: WaitingQuery) -> None:
        """Starts to load a queue's idle partitions that this broker leads. Raises `ApiError`."""
        if not query.idle or self.partitions.settings(query.group).delivery.queue is None:
            return
        self.partitions.prepare_session(query.group)
        topics = self._quorum.image.topics
        for name, index in query.idle:
            partitions = topics[name].partitions if name in topics else ()
            if 0 <= index < len(partitions) and partitions[index].leader == self._quorum.node_id:
                self.partitions.get(SharePartitionKey(query.group, topics[name].id, index))

    def run_until_stop(self, work: Coroutine[Any, Any, None], name: str) -> None:
        """Runs work that outlasts a request, until it ends or the node stops."""
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def handlers(self) -> Iterable[ApiHandlers]:
        return (self.fetch, ShareStateHandlers(self.state.coordinator, self._access))

    def any_node_routes(self, forwarder: Forwarder) -> Mapping[ApiKey, Handler]:
        return AnyNodeShares(self.fetch, forwarder, self._memory).routes()

    async def start(self) -> None:
        self._quorum.subscribe(self.state.topic.image_changed)
        self.state.topic.start()
        self._quorum.subscribe(self.partitions.image_changed)

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
        self.partitions.stop()
        await self.state.topic.stop()
