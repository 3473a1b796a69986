"""Handles `topic grow` on the active controller, by recording the replication factor that topics should reach."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from sprawl.base.contract.topics import GrowingTopic, GrowthOrder
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.broker.events.event_log import Audit
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.controller.wanted_replicas import ENTRIES_PER_COMMIT, Shortage, WantedReplicas, fewest_replicas
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl_protocol.errors import ApiError, ErrorCode


class GrowthOrders:
    def __init__(self, controller: Controller, authorizer: Authorizer, audit: Audit) -> None:
        self._controller = controller
        self._authorizer = authorizer
        self._audit = audit

    async def grow(self, requester: Requester, order: GrowthOrder) -> list[GrowingTopic]:
        """Returns the topics that have fewer replicas than ordered. Raises `ApiError`."""
        check_access(self._authorizer, requester, Operation.ALTER, CLUSTER)
        image = self._controller.context().image
        growing: list[GrowingTopic] = []
        notes: list[WantedReplicas] = []
        async for name in cooperatively(sorted(set(order.topics) or image.topics)):
            topic = image.topics.get(name)
            if topic is None:
                raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Topic '{name}' does not exist.")
            if reason := _why_left_out(image, topic):
                if order.topics:
                    raise ApiError(ErrorCode.INVALID_REQUEST, f"Topic '{name}' {reason}: omit it.")
            elif (replicas := fewest_replicas(topic)) < order.replicas:
                growing.append(GrowingTopic(name, len(topic.partitions), replicas, order.replicas))
                notes.append(WantedReplicas(topic.id, order.replicas, Shortage.MACHINES))
        if growing and not order.plan:
            for first in range(0, len(notes), ENTRIES_PER_COMMIT):
                await self._controller.commit(partial(_records, notes[first : first + ENTRIES_PER_COMMIT]))
            self._audit.done(requester, "replicas-wanted", [topic.name for topic in growing])
        return growing


def _why_left_out(image: MetadataImage, topic: TopicImage) -> str | None:
    if topic.is_own:
        return "is internal, and gets more replicas automatically"
    return "is diskless, and needs only one replica" if topic_settings(image, topic.name).is_diskless else None


def _records(notes: Sequence[WantedReplicas], _: DecisionContext) -> list[MetadataRecord]:
    return [wanted.to_record() for wanted in notes]
