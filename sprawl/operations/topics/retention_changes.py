"""Counts the records that a change of settings would delete, on one topic or on all that inherit a broker's value."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from typing import Final

from sprawl.base.config.definitions import split_list, text_of
from sprawl.base.config.topics import TOPIC_DEFINITIONS, WAIT_BYTES, WAIT_GROUPS
from sprawl.base.contract.diagnosis import counted
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import described_settings, level_of
from sprawl.operations.disks import disks_of
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl.operations.layout import layout
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, leaders_of, offsets_at
from sprawl_protocol.messages import DescribeConfigsResourceResult
from sprawl_protocol.text import whole_number

AGE: Final = "retention.ms"
POLICY: Final = "cleanup.policy"
_SIZE: Final = "retention.bytes"
_LIMITS: Final = {AGE: "delete", _SIZE: "delete", "delete.retention.ms": "compact"}
"""Each limit with the cleanup policy under which it applies."""
DELETING_SETTINGS: Final = frozenset({*_LIMITS, POLICY, WAIT_GROUPS, WAIT_BYTES})
_OUTSIDE_DISKS: Final = ("remote.storage.enable", "diskless.enable")
_DESCRIBED: Final = sorted({*DELETING_SETTINGS, *_OUTSIDE_DISKS})
_FACTORS: Final = {
    synonym.name: synonym.factor for key in DELETING_SETTINGS for synonym in TOPIC_DEFINITIONS[key].synonyms
}
"""The brokers' settings from which topics inherit, each with the factor to the topic's unit."""


@dataclass(frozen=True, slots=True)
class RetentionChange:
    """A topic's settings before and after a change."""

    present: Mapping[str, str]
    wanted: Mapping[str, str]

    @classmethod
    def of(
        cls, settings: Sequence[DescribeConfigsResourceResult], level: int, changes: Mapping[str, str | None]
    ) -> RetentionChange:
        """`level` is the source that the changes have, as `level_of` returns it. None removes a value there."""
        present = {setting.name: setting.value or "" for setting in settings}
        return cls(present, {setting.name: _value_after(setting, level, changes) for setting in settings})

    @property
    def stricter(self) -> list[str]:
        """The settings that delete records sooner."""
        return [key for key in self.present if key in DELETING_SETTINGS and self._deletes_sooner(key)]

    @property
    def starts_compaction(self) -> bool:
        return "compact" in self._added(POLICY)

    @property
    def is_on_disks_only(self) -> bool:
        return all(self.present.get(key) != "true" for key in _OUTSIDE_DISKS)

    def new_limit(self, key: str) -> float:
        """Returns the limit of age or size if it takes effect with this change; otherwise infinity."""
        is_new = "delete" in self._added(POLICY) or not {key, WAIT_GROUPS, WAIT_BYTES}.isdisjoint(self.stricter)
        return _limit(self.wanted[key]) if is_new and "delete" in self.wanted[POLICY] else inf

    def _added(self, key: str) -> set[str]:
        return set(split_list(self.wanted[key])) - set(split_list(self.present[key]))

    def _deletes_sooner(self, key: str) -> bool:
        if key == POLICY:
            return bool(self._added(key))
        if key == WAIT_GROUPS:
            return not set(split_list(self.present[key])) <= set(split_list(self.wanted[key]))
        applies = bool(self.present[WAIT_GROUPS]) if key == WAIT_BYTES else _LIMITS[key] in self.wanted[POLICY]
        return applies and _limit(self.wanted[key]) < _limit(self.present[key])


async def record_losses(cluster: ClusterQueries, kind: str, name: str, changes: Mapping[str, str | None]) -> list[str]:
    """Describes the existing records that the changes delete. The list is empty only if there are certainly none."""
    if changes.keys().isdisjoint({"topic": DELETING_SETTINGS, "broker": _FACTORS}.get(kind, ())):
        return []
    try:
        topics = [name] if kind == "topic" else {place.topic for place in await layout(cluster) if not place.internal}
        stricter = {}
        async for result in described_settings(cluster, "topic", topics, _DESCRIBED, synonyms=True):
            must_succeed(f"topic {result.resource_name}", result)
            change = RetentionChange.of(result.configs, level_of(kind, name), changes)
            if change.stricter:
                stricter[result.resource_name] = change
        return await _losses(cluster, stricter) if stricter else []
    except ClusterRefusedError as refusal:
        if kind == "topic" and refusal.exit_code == NOT_FOUND:
            return []  # the change itself is rejected
        return [f"this may delete records, which could not be counted: {refusal}"]


async def _losses(cluster: ClusterQueries, changes: Mapping[str, RetentionChange]) -> list[str]:
    """Raises `ClusterRefusedError`."""
    leaders = await leaders_of(cluster, changes)
    starts = await offsets_at(cluster, leaders, EARLIEST)
    ends = await offsets_at(cluster, leaders, LATEST)
    stored = {part: ends[part] - starts[part] for part in leaders if ends[part] > starts[part]}

    by_age: defaultdict[float, list[Partition]] = defaultdict(list)
    max_bytes: dict[Partition, float] = {}
    async for part in cooperatively(stored):
        by_age[changes[part[0]].new_limit(AGE)].append(part)
        if (limit := changes[part[0]].new_limit(_SIZE)) < inf:
            max_bytes[part] = limit

    expired: dict[Partition, int] = {}
    for age in by_age.keys() - {inf}:
        kept = await offsets_at(cluster, by_age[age], max(cluster.now_ms() - int(age), 0))
        expired |= {part: stored[part] if first < 0 else first - starts[part] for part, first in kept.items()}
    sizes = await _sizes(cluster, {leaders[part] for part in max_bytes if changes[part[0]].is_on_disks_only})
    too_large = {
        part: stored[part]
        for part, limit in max_bytes.items()
        if not changes[part[0]].is_on_disks_only or sizes.get(part, inf) > limit
    }
    compacted = {part: count for part, count in stored.items() if changes[part[0]].starts_compaction}

    losses = (
        (expired, f"this deletes {{}}, older than the new {AGE}"),
        (too_large, f"this deletes the oldest of {{}}, until each partition fits the new {_SIZE}"),
        (compacted, "this deletes all but the newest record of each key among {}"),
    )
    return [text.format(_records_text(counts)) for counts, text in losses if any(counts.values())]


async def _sizes(cluster: ClusterQueries, brokers: Collection[int]) -> dict[Partition, int]:
    """Returns the size of each partition's largest replica on these brokers. Raises `ClusterRefusedError`."""
    sizes: dict[Partition, int] = {}
    for broker in brokers:
        for replica in (replica for disk in await disks_of(cluster, broker) for replica in disk.held):
            part = replica.topic, replica.partition
            sizes[part] = max(sizes.get(part, 0), replica.size)
    return sizes


def _records_text(counts: Mapping[Partition, int]) -> str:
    topics = sorted({topic for (topic, _), count in counts.items() if count})
    others = f" and {counted(len(topics) - 1, 'other topic')}" if len(topics) > 1 else ""
    return f"{counted(sum(counts.values()), 'record')} of {topics[0]}{others}"


def _value_after(setting: DescribeConfigsResourceResult, level: int, changes: Mapping[str, str | None]) -> str:
    """Returns a topic's value after the changes. A finer unit takes precedence, and then the nearer source."""
    names = [setting.name, *(synonym.name for synonym in TOPIC_DEFINITIONS[setting.name].synonyms)]
    if changes.keys().isdisjoint(names):
        return setting.value or ""

    values = {(synonym.name, synonym.source): synonym.value for synonym in setting.synonyms}
    values |= {(name, level): value for name, value in changes.items()}
    for name in names:
        given = [value for (key, _), value in sorted(values.items()) if key == name and value is not None]
        if given:
            number = whole_number(given[0].strip().removeprefix("+"))
            return given[0] if number is None else str(number * _FACTORS.get(name, 1))
    return text_of(TOPIC_DEFINITIONS[setting.name].default) or ""


def _limit(text: str) -> float:
    """Parses a limit. Both -1 and a value that the broker will reject count as unlimited."""
    return float(text) if text.isdecimal() else inf
