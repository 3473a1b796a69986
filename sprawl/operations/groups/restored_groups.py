"""Converts the backed-up groups, their offsets and the start offsets of share groups for a restored cluster.

Restored groups have no members, and their offsets expire as if they had just been committed. Offsets are rewound to the
restore point (`tiers/restore/restore_moment.py`), and never exceed the log end offset.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.restore import DrawnBack
from sprawl.broker.groups.offsets import CommittedOffset
from sprawl.broker.groups.records import GroupRecord, OffsetRecord, decode, encode
from sprawl.broker.groups.share.records import ShareEpochRecord, ShareStatesRecord
from sprawl.tiers.backup.backup import GROUPS, SHARES, SharesBody, share_key
from sprawl.tiers.backup.backup_history import SectionHistory
from sprawl.tiers.backup.backup_reading import Backup
from sprawl_protocol.errors import ProtocolError


@dataclass(slots=True)
class RestoredGroups:
    records: dict[int, list[tuple[bytes, bytes]]] = field(default_factory=dict)
    """Records by partition of the topic."""
    shares: dict[int, SharesBody] = field(default_factory=dict)
    """Start offsets by partition of `__share_group_state`."""
    groups: set[str] = field(default_factory=set)
    drawn_back: list[DrawnBack] = field(default_factory=list)
    """Offsets that were past the end of their log."""
    rewound: list[DrawnBack] = field(default_factory=list)
    may_skip: set[str] = field(default_factory=set)
    """Groups that keep an offset from after the restore point."""
    unreadable: int = 0
    """Records of unknown kinds, or damaged."""


def restore_groups(
    backup: Backup, logs: Mapping[tuple[str, int], range], moment_ms: int | None, now_ms: int, *, newest: bool = False
) -> RestoredGroups:
    """Builds the group and offset records of a restored cluster.

    `logs` has each partition's offset range. `moment_ms` is None if no record was lost. With `newest`, no group is
    rewound.
    """
    restored = RestoredGroups()
    for index, body in sorted(backup.groups.items()):
        kept = restored.records[index] = []
        for key, value in body.records:
            record = None
            with suppress(ProtocolError):
                record = decode(key, value)
            if isinstance(record, GroupRecord) and record.stored is not None:
                empty = replace(record.stored, protocol_name=None, leader=None, since_ms=now_ms, members=())
                record = GroupRecord(record.group_id, empty)
            elif isinstance(record, OffsetRecord) and record.committed and (record.topic, record.partition) in logs:
                then = _at_moment(backup.histories[f"{GROUPS}{index}"], key, record.committed, moment_ms)
                chosen = _choose(restored, record, then, logs[record.topic, record.partition], newest=newest)
                record = with_fields(record, committed=with_fields(chosen, committed_ms=now_ms, expires_ms=None))
            elif not isinstance(record, ShareEpochRecord | ShareStatesRecord):
                # Members rejoin, and offsets of missing topics are dropped.
                restored.unreadable += record is None
                continue
            restored.groups.add(record.group_id)
            packed, encoded = encode(record)
            assert encoded is not None, "no tombstone"
            kept.append((packed, encoded))
    return restored


def restore_share_starts(
    restored: RestoredGroups,
    backup: Backup,
    logs: Mapping[tuple[str, int], range],
    moment_ms: int | None,
    *,
    newest: bool,
) -> None:
    """Adds the start offsets of share groups, by the same rules as committed offsets."""
    names = {topic.id: topic.name for topic in backup.cluster.topics}
    for index, body in sorted(backup.shares.items()):
        starts = {}
        for key, start in body.starts.items():
            topic = names.get(key.topic_id, "")
            if (log := logs.get((topic, key.partition))) is None:
                continue
            lowest, is_known = _start_at_moment(backup.histories[f"{SHARES}{index}"], share_key(key), moment_ms)
            last, then = (CommittedOffset(max(offset, log.start), -1, "", 0) for offset in (start, lowest))
            record = OffsetRecord(key.group_id, topic, key.partition, last)
            starts[key] = _choose(restored, record, (then, is_known), log, newest=newest).offset
            restored.groups.add(key.group_id)
        restored.shares[index] = SharesBody(starts)


def _start_at_moment(history: SectionHistory, key: str, moment_ms: int | None) -> tuple[int, bool]:
    """Like `_at_moment`, for the start offset of a share partition."""
    seen = history.of(key)
    before = [at for at, observation in enumerate(seen) if moment_ms is None or observation.time_ms <= moment_ms]
    return min(int(value or 0) for _, value in seen[max(before, default=0) :]), bool(before)


def _at_moment(
    history: SectionHistory, key: bytes, last: CommittedOffset, moment_ms: int | None
) -> tuple[CommittedOffset, bool]:
    """Returns the lowest offset since that moment, because a seek may have followed. True if the history reaches it.

    A group without an offset returns to the log's start, because `auto.offset.reset` could skip all records."""
    if moment_ms is None:
        return last, True
    seen = history.of(base64.b64encode(key).decode())
    before = [at for at, observation in enumerate(seen) if observation.time_ms <= moment_ms]
    offsets = []
    for _, value in seen[max(before, default=0) :]:
        record = None if value is None else decode(key, base64.b64decode(value))
        if (
            isinstance(record, OffsetRecord)
            and record.committed is not None
            and record.committed.belongs_to(last.topic_id)
        ):
            offsets.append(record.committed)
        else:
            offsets.append(with_fields(last, offset=0, leader_epoch=-1, metadata=""))
    return min(offsets, key=lambda committed: committed.offset), bool(before) or offsets[0].committed_ms <= moment_ms


def _choose(
    restored: RestoredGroups, record: OffsetRecord, at_moment: tuple[CommittedOffset, bool], log: range, *, newest: bool
) -> CommittedOffset:
    """Chooses the offset to restore, and records the choice in `restored`."""
    assert record.committed is not None, "no tombstone"
    place, (then, is_known) = (record.group_id, record.topic, record.partition), at_moment
    last = _within(record.committed, min(record.committed.offset, log.start), log.stop)
    then = _within(then, min(last.offset, log.start), last.offset)
    chosen = last if newest or not log else then
    if last.offset < record.committed.offset:
        restored.drawn_back.append(DrawnBack(*place, record.committed.offset, last.offset))
    has_other_progress = bool(log) and then.metadata != last.metadata  # a delay copier keeps its progress there
    if chosen.offset < last.offset or (has_other_progress and not newest):
        restored.rewound.append(DrawnBack(*place, last.offset, chosen.offset))
    if chosen.offset > (then.offset if is_known else log.start) or (has_other_progress and newest):
        restored.may_skip.add(record.group_id)
    return chosen


def _within(committed: CommittedOffset, minimum: int, maximum: int) -> CommittedOffset:
    """Limits an offset to its log. A changed offset loses its leader epoch, which is unknown."""
    offset = min(max(committed.offset, minimum), maximum)
    return committed if offset == committed.offset else with_fields(committed, offset=offset, leader_epoch=-1)
