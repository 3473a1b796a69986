"""The share sessions of a broker, and one share partition for each group that reads a partition that it leads."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import inf
from typing import TYPE_CHECKING, Final
from uuid import UUID

from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.runtime import Clock
from sprawl.broker.routing.router import Router
from sprawl.broker.share.dead_letter_queue import DeadLetterSender
from sprawl.broker.share.led_share_partition import LedSharePartition
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.settings import ShareSettings
from sprawl.broker.share.share_partition import DeliverySummary
from sprawl.broker.share.share_sessions import ShareMember, ShareSessions
from sprawl.broker.share.state_client import ShareStateClient
from sprawl.cluster.metadata.features import DEAD_LETTERS_SINCE, SHARE_VERSION, check_share_groups, has_share_groups
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.own_settings import OwnGroupSettings, group_settings
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.broker.share.waiting_records import StuckKey

SESSIONLESS_SECONDS: Final = 5.0
"""Time after a fetch without a session during which the group counts as having a member."""


class SharePartitions:
    def __init__(
        self,
        router: Router,
        states: ShareStateClient,
        dead_letters: DeadLetterSender,
        settings: ShareSettings,
        image: Callable[[], MetadataImage],
        clock: Clock,
        max_sessions: int,
        counters: ClientCounters,
    ) -> None:
        self._counters = counters
        self.sessions: Final = ShareSessions(max_sessions)
        self._router = router
        self._states = states
        self._dead_letters = dead_letters
        self._defaults = settings
        self._image = image
        self._clock = clock
        self._led: dict[SharePartitionKey, LedSharePartition] = {}
        self._settings: dict[str, tuple[OwnGroupSettings, int, ShareSettings]] = {}
        """By group: its overrides, the level of `share.version`, and the effective settings derived from both."""
        self._sessionless: dict[str, float] = {}
        """Time of the last fetch without a session, by group."""

    def check_served(self) -> None:
        """Checks that share groups are enabled. Raises `ApiError`."""
        check_share_groups(self._image().features)

    def settings(self, group_id: str) -> ShareSettings:
        own = group_settings(self._image(), group_id)
        if not own.values:
            self._settings.pop(group_id, None)
            return self._defaults
        known = self._settings.get(group_id)
        level = self._image().features.get(SHARE_VERSION, 0)
        if known is None or known[0] is not own or known[1] != level:
            settings = self._defaults.of_group(own, has_dead_letters=level >= DEAD_LETTERS_SINCE)
            known = self._settings[group_id] = own, level, settings
        return known[2]

    def topic_name(self, topic_id: UUID) -> str:
        """Returns the topic name to authorize against; empty if the id is unknown."""
        return self._router.topic_name("", topic_id)

    def get(self, key: SharePartitionKey) -> LedSharePartition:
        """Returns a share partition that may still have to load its state. Raises `ApiError`."""
        partition = self._router.leader_by_id(key.topic_id, key.partition)
        partition.replica.reject_unless_leading()
        share = self._led.get(key)
        if share is not None and share.partition is partition and share.leader_epoch == partition.leader_epoch:
            return share
        if share is not None:
            self._drop(share)
        share = self._led[key] = LedSharePartition(
            key,
            partition,
            self._states,
            self._dead_letters,
            lambda: self.settings(key.group_id),
            self._clock,
            self._drop,
            self._counters,
        )
        return share

    def _drop(self, share: LedSharePartition) -> None:
        if self._led.get(share.key) is share:
            del self._led[share.key]
        share.stop(ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"share partition {share.key} is loading again: retry"))

    def image_changed(self, old: MetadataImage | None, new: MetadataImage) -> None:
        """Drops the share partitions whose leader has changed, so that their members find the new leader.

        If share groups are disabled, it drops all share partitions and sessions.
        """
        if not has_share_groups(new.features):
            self.sessions.end_all()
            self.stop()
            return
        if old is not None and old.topics_by_id is new.topics_by_id:
            return
        for key, share in tuple(self._led.items()):
            topic = new.topics_by_id.get(key.topic_id)
            if topic is None or topic.partitions[key.partition].leader_epoch != share.leader_epoch:
                self._drop(share)

    def doubt_began(self, topic_id: UUID, index: int) -> None:
        """Fails the waiting requests for a partition whose leadership is uncertain, so that members find its leader."""
        for key, share in tuple(self._led.items()):
            if (key.topic_id, key.partition) == (topic_id, index):
                self._drop(share)

    def stop(self) -> None:
        for share in tuple(self._led.values()):
            self._drop(share)

    def locked_records(self) -> int:
        return sum(share.locked_records() for share in self._led.values())

    def summaries(self) -> Iterator[tuple[str, str, int, DeliverySummary]]:
        """Yields group id, topic, partition and deliveries of each share partition that is served here."""
        for key, share in self._led.items():
            summary = share.summary()
            if summary is not None:
                yield key.group_id, share.partition.topic, key.partition, summary

    def of_group(self, group_id: str) -> list[LedSharePartition]:
        return [share for key, share in self._led.items() if key.group_id == group_id]

    def reload(self, group_id: str) -> None:
        """Drops the group's loaded states, because an administrator has reset its offsets."""
        for share in self.of_group(group_id):
            self._drop(share)

    def stuck(self) -> dict[tuple[str, str, int], StuckKey]:
        """Returns the keys that block many records, by group, topic and partition."""
        return {
            (key.group_id, share.partition.topic, key.partition): stuck
            for key, share in self._led.items()
            if (stuck := share.stuck) is not None
        }

    # Members

    def prepare_session(self, group_id: str) -> None:
        """Prepares for a member's new session.

        The stored states are reloaded for a group's first member, because an administrator may have set offsets or
        deleted the group while it had no members.

        Also drops other groups without members, which may never have any again. Keeps the locks of HTTP workers,
        which have no sessions, and queues with locks or backoffs, which may take long to load.
        """
        since = self._clock.monotonic() - SESSIONLESS_SECONDS
        served = self.sessions.groups() | {group for group, time in self._sessionless.items() if time > since}
        if group_id in served:
            return
        for key, share in tuple(self._led.items()):
            may_keep = share.has_queue or key.group_id in self._sessionless
            is_in_use = key.group_id in served or (may_keep and share.has_locks_or_backoffs)
            if not is_in_use and share.is_stored:
                self._drop(share)
            elif key.group_id == group_id and share.has_queue:
                share.verify()
        for group in self._sessionless.keys() - served - {key.group_id for key in self._led}:
            del self._sessionless[group]

    def prepare_sessionless_fetch(self, group_id: str) -> None:
        """Prepares for a sessionless fetch. Call it before each one."""
        now = self._clock.monotonic()
        if now - self._sessionless.get(group_id, -inf) >= SESSIONLESS_SECONDS:
            self.prepare_session(group_id)
        self._sessionless[group_id] = now

    def release(self, member: ShareMember, *, closes: bool = True) -> None:
        """Ends the member's session, and releases all records that it holds here.

        `closes` is True if the member has requested this.
        """
        self.sessions.close(member)
        for key, share in tuple(self._led.items()):
            if key.group_id == member.group_id:
                share.release_member(member.member_id, closes=closes)

    def disconnected(self, connection_id: int) -> None:
        """Releases the records of members whose connection has ended."""
        for member in self.sessions.disconnected(connection_id):
            self.release(member, closes=False)
