"""Selects the groups whose lag a coordinator monitors, so that thousands of one-off groups cost almost nothing.

    active     has had a member, repeated commits or a request for its diagnosis in the last five minutes
    permanent  is a service or a recurring job, or an operator has paused or configured it
    other      any other group. Only the most recent ones and those that most resemble a service are monitored

Only the other groups compete with each other, so no number of them displaces a service that has stopped. The stored
history identifies a service, also after a restart. A group that is not monitored has no lag metrics and no diagnosis.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Iterable, Iterator
from heapq import nlargest
from operator import attrgetter
from typing import Final, NamedTuple

from sprawl.base.config.delays import PROGRESS_GROUP
from sprawl.base.config.topics import WAIT_GROUPS
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.reserved_names import REDRIVE_GROUP, TABLE_GROUP
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator, GroupListing
from sprawl.broker.groups.coordinator.coordinator_shard import GroupCoordinatorShard
from sprawl.broker.groups.health.symptom import expects_consumers, is_service
from sprawl.broker.groups.one_off_ids import has_one_off_id
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.own_settings import groups_with_settings, topics_that_set

MAX_RANKED: Final = 500
MAX_RECENT: Final = 250
"""Limits on the other groups. A monitored group takes about 15 KB, and 0.3 ms per poll."""
MAX_REQUESTED: Final = 100
ACTIVE_MS: Final = 300_000
"""Long enough to diagnose why the last consumer has left."""
_MIN_COMMIT_SPAN_MS: Final = 10_000
"""Consumers with `assign()` are not members. Their group is active if its commits span this time."""
_SCANNED_PER_ITERATION: Final = 2000
_REVIEWED_PER_POLL: Final = 2000
"""Number of groups that each poll ranks again although they have not changed, in rotation."""


class GroupStanding(NamedTuple):
    """The facts that decide whether a group without members is monitored."""

    group_id: str
    is_permanent: bool
    expects_consumers: bool
    """True if the group's lag can raise a warning."""
    lifetime_ms: int
    last_used_ms: int

    @property
    def rank(self) -> tuple[bool, bool, int, int]:
        return self.expects_consumers, not has_one_off_id(self.group_id), self.lifetime_ms, self.last_used_ms


def select(groups: Iterable[GroupStanding]) -> list[str]:
    """Returns the IDs of the permanent groups, and of the others that are within the limits."""
    selected: list[GroupStanding] = []
    others: list[GroupStanding] = []
    for group in groups:
        (selected if group.is_permanent else others).append(group)
    ranked = nlargest(MAX_RANKED, others, key=attrgetter("rank"))
    remaining = set(others).difference(ranked)
    recent = nlargest(MAX_RECENT, remaining, key=attrgetter("last_used_ms", "group_id"))
    return [group.group_id for group in (*selected, *ranked, *recent)]


class MonitoredGroups:
    def __init__(self, coordinator: GroupCoordinator) -> None:
        self._coordinator = coordinator
        self._monitored: dict[str, None] = {}
        self._active_at: dict[str, int] = {}
        self._requested_at: dict[str, int] = {}
        self._shards: dict[GroupCoordinatorShard, None] = {}
        """The loaded shards. The one that was reviewed longest ago comes first."""
        self._polled_ms: int | None = None
        self.omitted = 0
        """Number of groups that are not monitored."""

    def request(self, group_id: str, now_ms: int) -> bool:
        """Monitors a group for a while. Returns True if it exists, and the last poll has omitted it."""
        if not self.omitted or self._coordinator.find_listing(group_id) is None:
            return False
        self._requested_at.pop(group_id, None)
        self._requested_at[group_id] = now_ms
        if len(self._requested_at) > MAX_REQUESTED:
            del self._requested_at[next(iter(self._requested_at))]
        return group_id not in self._monitored

    async def update(self, image: MetadataImage, now_ms: int) -> list[GroupListing]:
        """Selects the groups for one poll."""
        shards = self._coordinator.loaded_shards()
        candidates = dict(self._monitored)
        total = 0
        for shard in shards:
            group_ids = [
                group_id for group_id in shard.groups if not group_id.startswith((PROGRESS_GROUP, REDRIVE_GROUP))
            ]
            total += len(group_ids)
            candidates |= await self._scan(shard, group_ids, now_ms)
        self._polled_ms = now_ms
        for shard in self._due_for_review(shards):
            candidates |= dict.fromkeys(shard.groups)

        self._active_at = _unexpired(self._active_at, now_ms)
        self._requested_at = _unexpired(self._requested_at, now_ms)
        exempt = dict.fromkeys([*self._active_at, *self._requested_at, *_configured_groups(image)])
        selected = await self._select(group_id for group_id in candidates if group_id not in exempt)

        find = self._coordinator.find_listing
        listings = [group async for name in cooperatively(sorted([*exempt, *selected])) if (group := find(name))]
        self._monitored = {group.group_id: None for group in listings}
        self.omitted = max(total - len(listings), 0)
        return listings

    async def _scan(self, shard: GroupCoordinatorShard, group_ids: list[str], now_ms: int) -> dict[str, None]:
        """Records the active groups of a shard, and returns those with a commit since the last poll.

        It is the only step that visits every group in each poll, and takes less than a microsecond per group.
        """
        committed: dict[str, None] = {}
        for first in range(0, len(group_ids), _SCANNED_PER_ITERATION):
            some = group_ids[first : first + _SCANNED_PER_ITERATION]
            self._active_at |= dict.fromkeys(shard.with_members(some), now_ms)
            for group_id in shard.with_commits_since(some, self._polled_ms or now_ms - ACTIVE_MS):
                committed[group_id] = None
                first_ms, last_ms = shard.commit_times(group_id)
                if last_ms - first_ms >= _MIN_COMMIT_SPAN_MS:
                    self._active_at[group_id] = now_ms
            await sleep(0)
        return committed

    async def _select(self, group_ids: Iterable[str]) -> list[str]:
        """Applies `select` in steps, because all groups are candidates after a restart."""
        standings: dict[str, GroupStanding] = {}
        limit = _REVIEWED_PER_POLL
        async for group_id in cooperatively(group_ids):
            if (standing := self._standing(group_id)) is not None:
                standings[group_id] = standing
            if len(standings) >= limit:
                standings = {name: standings[name] for name in select(standings.values())}
                limit = len(standings) + _REVIEWED_PER_POLL
        return select(standings.values())

    def _due_for_review(self, shards: list[GroupCoordinatorShard]) -> list[GroupCoordinatorShard]:
        """Returns all shards that were loaded since the last poll, and the next ones in rotation."""
        due = [shard for shard in shards if shard not in self._shards]
        waiting = [shard for shard in self._shards if shard in shards]
        budget = _REVIEWED_PER_POLL
        while waiting and budget > 0:
            due.append(waiting.pop(0))
            budget -= len(due[-1].groups)
        self._shards = dict.fromkeys(waiting + due)
        return due

    def _standing(self, group_id: str) -> GroupStanding | None:
        """Returns None if the group was deleted, has moved to another coordinator, or never has consumers."""
        shard = self._coordinator.find_shard(group_id)
        if shard is None or group_id.startswith(REDRIVE_GROUP):
            return None

        history = shard.history(group_id)
        topics = () if history is None else history.topics.values()
        first_ms, last_ms = shard.commit_times(group_id)
        departures = (topic.departure.at for topic in topics if topic.departure is not None)
        last_used_ms = max([last_ms, *departures])
        began_ms = min([first_ms or last_used_ms, *(topic.began_ms for topic in topics)])
        return GroupStanding(
            group_id,
            is_permanent=(
                group_id.startswith(TABLE_GROUP)
                or shard.pauses.of(group_id) is not None
                or any(is_service(topic, last_used_ms) for topic in topics)
            ),
            expects_consumers=any(map(expects_consumers, topics)),
            lifetime_ms=last_used_ms - began_ms,
            last_used_ms=last_used_ms,
        )


def _unexpired(times_ms: dict[str, int], now_ms: int) -> dict[str, int]:
    return {group_id: at_ms for group_id, at_ms in times_ms.items() if abs(now_ms - at_ms) < ACTIVE_MS}


def _configured_groups(image: MetadataImage) -> Iterator[str]:
    """Yields the groups that have settings of their own, or for which a topic's retention waits."""
    yield from groups_with_settings(image)
    for _, settings in topics_that_set(image, WAIT_GROUPS):
        yield from sorted(settings.awaited_groups)
