"""Writes an event whenever a group loses unread records, including losses that leave no committed offset to check."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.events.event_log import RECORDS_SKIPPED, UNREAD_DELETED, UNREAD_EXPIRED, EventLog
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.health.facts import BEHIND_SECONDS, GroupFacts, LossReason, PartitionLag, UnreadLoss
from sprawl.broker.groups.offsets import TopicNamePartition
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError

_MAX_LISTED: Final = 1000
_REMEMBERED_GROUPS: Final = 200
_EVENTS: Final = {
    LossReason.RESET: RECORDS_SKIPPED,
    LossReason.RETURNED: RECORDS_SKIPPED,
    LossReason.EXPIRED: UNREAD_EXPIRED,
}


class GroupLosses:
    def __init__(self, coordinator: GroupCoordinator, image: Callable[[], MetadataImage], events: EventLog) -> None:
        self._coordinator = coordinator
        self._image = image
        self._events = events
        self._former: Mapping[str, GroupFacts] = {}
        self._former_topics = image().topics
        self._expired: dict[str, list[UnreadLoss]] = {}
        """Unread records whose offsets have expired, until their group commits again."""

    def report(self, group: str, losses: Sequence[UnreadLoss]) -> None:
        for reason in dict.fromkeys(loss.reason for loss in losses):
            alike = [loss for loss in losses if loss.reason is reason]
            offsets = [
                {"topic": loss.topic, "partition": loss.partition, "first": loss.first, "last": loss.last}
                for loss in alike[:_MAX_LISTED]
            ]
            kind = _EVENTS.get(reason, UNREAD_DELETED)
            self._events.record(kind, f"group {group}", reason.sentence(alike), offsets=offsets)

    async def report_vanished(self, present: Mapping[str, GroupFacts], resting: Container[str]) -> None:
        """Reports the unread records of the former poll whose topic or offset is gone."""
        async for group, facts in cooperatively(self._former.items()):
            with suppress(ApiError):  # the next coordinator has the offsets
                if group not in resting and (losses := list(self._vanished(group, facts))):
                    self.report(group, losses)
                    self._remember(group, [loss for loss in losses if loss.reason is LossReason.EXPIRED])
        self._former = present
        self._former_topics = self._image().topics

    def _vanished(self, group: str, facts: GroupFacts) -> Iterator[UnreadLoss]:
        """Yields the unread ranges that a group lost to expiry or to a topic deletion. Raises `ApiError`."""
        for topic, lags in facts.partitions.items():
            former, live = self._former_topics.get(topic), self._image().topics.get(topic)
            is_deleted = former is not None and (live is None or live.id != former.id)
            for lag in lags if is_deleted or facts.expiries else ():
                has_waited = not facts.members or (lag.seconds or 0.0) >= BEHIND_SECONDS
                if lag.records and has_waited and (is_deleted or self._has_expired(group, lag, facts)):
                    reason = LossReason.TOPIC_DELETED if is_deleted else LossReason.EXPIRED
                    yield UnreadLoss(topic, lag.partition, lag.next_offset, lag.end - 1, reason)

    def _has_expired(self, group: str, lag: PartitionLag, facts: GroupFacts) -> bool:
        """Returns False for an offset that an operator has deleted before its time. Raises `ApiError`."""
        place = TopicNamePartition(lag.topic, lag.partition)
        is_due = place in facts.expiries and facts.expiries[place] <= facts.wall_ms + BEHIND_SECONDS * 1000
        return is_due and self._coordinator.shard_of(group).committed(group, place) is None

    def _remember(self, group: str, expired: list[UnreadLoss]) -> None:
        if expired:
            self._expired[group] = (self._expired.pop(group, []) + expired)[:_MAX_LISTED]
        if len(self._expired) > _REMEMBERED_GROUPS:
            del self._expired[next(iter(self._expired))]

    def jumps(self, group: str, partitions: Mapping[str, Sequence[PartitionLag]]) -> Sequence[UnreadLoss]:
        """Returns the records between expired offsets and the first new commits, once."""
        if group not in self._expired:
            return ()
        commits = {(lag.topic, lag.partition): lag.committed for lags in partitions.values() for lag in lags}
        expired = [(loss, commits.get((loss.topic, loss.partition))) for loss in self._expired.pop(group)]
        self._remember(group, [loss for loss, offset in expired if offset is None])
        return [
            replace(loss, last=offset - 1, reason=LossReason.RETURNED)
            for loss, offset in expired
            if offset is not None and offset > loss.last
        ]
