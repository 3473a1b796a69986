"""Keeps earlier values in a backup section, so that a restore can go back to a consistent point in time.

    section    key                        value
    cluster    topic id                   number of partitions
    cluster    topic id/left out          present while the topic has no backup
    node-N     topic id/partition         high watermark
    groups-N   key of an offset's record  value of that record
    shares-N   topic id/partition/group   start offset

A history is a list of timestamped observations. Old ones are thinned out so that, within the first hour, no gap exceeds
half its age. A constantly changing value therefore has about 30 observations.
"""

from __future__ import annotations

import base64
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final, NamedTuple, Self
from uuid import UUID

import msgspec

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.backup.backup import CLUSTER, GROUPS, NODE, SHARES, BackedTopic, Section

HISTORY: Final = "history"
"""Field of a section's body. Versions up to 0.4.0 write none."""
_DENSE_HISTORY_MS: Final = 3_600_000
OFFSET_KEYS: Final = (b"\0\0", b"\0\1")
"""Kafka's versions of the key of a committed offset."""
_MAX_BYTES: Final = 16 * 1024 * 1024


class BackupObservation(NamedTuple):
    time_ms: int
    value: str | None
    """None if the section did not contain the key at that time."""


@dataclass(frozen=True, slots=True)
class SectionHistory:
    time_ms: int = 0
    """Time of the last poll."""
    values: Mapping[str, str] = field(default_factory=dict)
    """The values at that time."""
    encoded: Mapping[str, str] = field(default_factory=dict)
    """Observations by key, stored as compressed JSON because they are repetitive and most keys rarely change."""

    @classmethod
    def stored_in(cls, section: Section) -> Self:
        """Reads the history from a section. Raises the exceptions of `MALFORMED_JSON`."""
        values = values_in(section.name, section.body)
        encoded = {key: text for key, text in section.body.get(HISTORY, {}).items() if _decode(text)}
        for key in sorted(values.keys() - encoded.keys()):
            encoded[key] = _encode([BackupObservation(section.time_ms, values[key])])
        return cls(section.time_ms, values, encoded)

    def of(self, key: str) -> list[BackupObservation]:
        """Returns a key's observations in chronological order, ending with the last poll."""
        earlier = _decode(self.encoded[key]) if key in self.encoded else []
        last = BackupObservation(self.time_ms, self.values.get(key))
        return earlier if earlier[-1:] == [last] else [*earlier, last]

    def after_poll(self, time_ms: int, values: Mapping[str, str], is_needed: Callable[[str], bool]) -> SectionHistory:
        """Returns a copy with the `values` at `time_ms` added. Keys that they lack are kept only if `is_needed`."""
        encoded = {key: text for key, text in self.encoded.items() if key in values or is_needed(key)}
        for key in {**encoded, **values}:
            if values.get(key) != self.values.get(key):
                encoded[key] = _encode(_thinned([*self.of(key), BackupObservation(time_ms, values.get(key))]))
        return SectionHistory(time_ms, values, encoded)


def log_key(key: TopicIdPartition) -> str:
    return f"{key[0]}/{key[1]}"


def left_out_key(topic_id: UUID) -> str:
    return f"{topic_id}/left out"


def values_in(name: str, body: Mapping[str, Any]) -> dict[str, str]:
    """Extracts the values whose history a section tracks. Raises the exceptions of `MALFORMED_JSON`."""
    if name == CLUSTER:
        topics = list(map(BackedTopic.from_json, body["topics"]))
        left_out = {left_out_key(topic.id): "" for topic in topics if not topic.is_backed_up}
        return {str(topic.id): str(len(topic.leader_epochs)) for topic in topics} | left_out
    if name.startswith(NODE):
        return {log_key((topic_id, index)): str(committed) for topic_id, index, _, _, committed in body["logs"]}
    if name.startswith(GROUPS):
        return {key: value for key, value in body["records"] if base64.b64decode(key).startswith(OFFSET_KEYS)}
    if name.startswith(SHARES):
        return {key: str(offset) for key, offset in body["starts"].items()}
    return {}


def _thinned(observations: Sequence[BackupObservation]) -> list[BackupObservation]:
    kept, now_ms = [observations[0]], observations[-1].time_ms
    for observation, following in pairwise(observations[1:]):
        age_ms = now_ms - following.time_ms
        max_gap_ms = age_ms // 2 if age_ms < _DENSE_HISTORY_MS else 3 * age_ms
        if following.time_ms - kept[-1].time_ms > max_gap_ms or kept[-1].value is None:
            kept.append(observation)
    return [*kept, observations[-1]]


def _encode(observations: Sequence[BackupObservation]) -> str:
    return base64.b64encode(zlib.compress(msgspec.json.encode(observations))).decode()


def _decode(text: str) -> list[BackupObservation]:
    """Decodes the compressed history of one value. Raises `ValueError`."""
    try:
        raw = zlib.decompressobj().decompress(base64.b64decode(text), _MAX_BYTES)
        return msgspec.json.decode(raw, type=list[BackupObservation])
    except (zlib.error, msgspec.DecodeError) as problem:
        raise ValueError(f"no history: {problem}") from problem
