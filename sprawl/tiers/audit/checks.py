"""The individual checks of an audit. Each returns a `TierFinding` for every defect."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Final

from crc32c import crc32c

from sprawl.base.contract.diagnosis import Level, Subject
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.loads import OVERDUE_FACTOR
from sprawl.base.contract.tiers import GAP_STEP, TierFinding, Trouble
from sprawl.base.runtime.durations import duration_text
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.backup.backup import BACKUP, CLUSTER, NODE, Completeness, NodeBody
from sprawl.tiers.backup.backup_pages import listed_defects
from sprawl.tiers.backup.backup_reading import Backup, body_of
from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.catalog.segments import LOG, MANIFEST, TierSegment, object_name, objects_of
from sprawl.tiers.objects.contract import Content, ListedObject
from sprawl.tiers.objects.errors import Archived, Corrupt, NotFound
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.restorable import Restorable, read_manifest
from sprawl.tiers.restore.restore import holes_in

REPAIRABLE: Final = (Trouble.MISSING, Trouble.SIZE, Trouble.CHECKSUM)
"""Defects that a new upload fixes. An archived segment is intact, and the lifecycle rule would archive a new upload as
well."""
_READ_BYTES: Final = 8 * 1024 * 1024
_MIN_NEW_PARTITION_MS: Final = 60_000


def finding_in(trouble: Trouble, name: str, key: TopicIdPartition, start: int, end: int, cause: str) -> TierFinding:
    """Returns a finding about offsets of a partition. Its subject has the topic's ID instead of its name."""
    subjects = (Subject.partition(str(key[0]), key[1]),)
    last = end - 1 if end >= 0 else None
    return TierFinding(kind=trouble, subjects=subjects, cause=cause, object=name, first_offset=start, last_offset=last)


def check_listing(backup: Backup, objects: Mapping[str, ListedObject]) -> list[TierFinding]:
    """Finds missing and archived objects, and those of the wrong size. `objects` comes from `list_backed`."""
    return [
        finding_in(trouble, name, key, backed.segment.base_offset, backed.segment.end_offset, cause)
        for key, partition in backup.tier.items()
        for backed in partition.segments
        for trouble, name, cause in listed_defects(key, backed.segment, objects)
    ]


def unreferenced(backup: Backup, objects: Mapping[str, ListedObject]) -> list[ListedObject]:
    """Returns the objects that the backup does not reference, which is normal during an upload or before a deletion."""
    referenced = {
        name
        for key, part in backup.tier.items()
        for backed in part.segments
        for name in objects_of(key, backed.segment)
    }
    return [listed for name, listed in objects.items() if name not in referenced]


def orphan(listed: ListedObject) -> TierFinding:
    cause = f"{listed.size} bytes that belong to no segment"
    return TierFinding(kind=Trouble.ORPHANED, level=Level.WARNING, object=listed.key, cause=cause)


def check_plan(contents: Restorable, known: Iterable[TierFinding], *, ignore_diskless: bool) -> list[TierFinding]:
    """Finds unreadable journals, and offsets that a restore would lose in partitions that have no `known` finding."""
    explained = {finding.subjects for finding in known}
    holes = (
        finding_in(Trouble.HOLE, gap.name, gap.key, gap.loss.start, gap.loss.end, gap.loss.why)
        for gap in contents.gaps
        if not (gap.diskless and ignore_diskless) and not gap.loss.is_hole  # `check_holes` and leaders report those
    )
    unreadable = (TierFinding(kind=Trouble.MISSING, object=key, cause=why) for key, why in contents.unreadable.items())
    return [*(hole for hole in holes if hole.subjects not in explained), *unreadable]


def check_holes(backup: Backup) -> Iterator[TierFinding]:
    for key, partition in backup.tier.items():
        log_start = backup.extents[key].start if key in backup.extents else 0
        for hole in holes_in(partition.segments, log_start):
            following = next(backed.segment for backed in partition.segments if backed.end_offset > hole.stop)
            cause = "no segment contains the preceding offsets"
            finding = finding_in(Trouble.HOLE, objects_of(key, following)[0], key, hole.start, hole.stop, cause)
            yield with_fields(finding, step=GAP_STEP)


def check_coverage(contents: Restorable, now_ms: int) -> tuple[list[TierFinding], list[str]]:
    """Finds the tiered partitions that are absent from the bucket, as when their leader writes to another store.

    Also returns the names of the absent partitions that are too new for a finding. Raises `BadBackup`."""
    backup, findings, new_partitions = contents.plan.backup, list[TierFinding](), list[str]()
    present = {*backup.extents, *contents.left, *(key for key, part in backup.tier.items() if part.segments)}
    absent = [
        (topic, index)
        for topic in backup.cluster.topics
        if topic.name not in STATE_TOPICS and topic.is_backed_up
        for index in range(len(topic.leader_epochs))
        if (topic.id, index) not in present
    ]
    if not absent:
        return findings, new_partitions
    due_ms = now_ms - _reporting_delay_ms(backup)
    for topic, index in absent:
        name = f"{topic.name}-{index}"
        counts = backup.histories[CLUSTER].of(str(topic.id))
        if any(time_ms <= due_ms and index < int(count or 0) for time_ms, count in counts):
            cause = "its leader has not written any backup of it to this bucket"
            findings.append(finding_in(Trouble.NO_BACKUP, name, (topic.id, index), 0, -1, cause))
        else:
            new_partitions.append(name)
    return findings, new_partitions


def _reporting_delay_ms(backup: Backup) -> int:
    """Returns how long a new partition may be missing from the backup before the audit reports it.

    Its leader adds it in the next backup round. A broker's renewal period spans at least two rounds, so half of the
    longest period is enough.
    """
    nodes = (body_of(section, NodeBody.from_json) for name, section in backup.sections.items() if name.startswith(NODE))
    return max([_MIN_NEW_PARTITION_MS, *((node.renewal_ms or 0) // 2 for node in nodes)])


def check_age(completeness: Completeness | None, now_ms: int) -> list[TierFinding]:
    """Finds an overdue backup.

    An unknown age is not a finding, because older versions and second regions record none.
    """
    if completeness is None or not 0 <= OVERDUE_FACTOR * completeness.target_ms < now_ms - completeness.until_ms:
        return []
    cause = f"a restore may lose the last {duration_text((now_ms - completeness.until_ms) / 1000)} of data"
    return [TierFinding(kind=Trouble.TOO_OLD, level=Level.WARNING, object=BACKUP, cause=cause)]


async def check_content(
    store: ObjectStore,
    key: TopicIdPartition,
    segment: TierSegment,
    on_read: Callable[[int], Awaitable[None]],
    *,
    read_bytes: int = _READ_BYTES,
    only_chunk: int | None = None,
) -> list[TierFinding]:
    """Compares a segment's manifest and chunks with their checksums. Raises `StoreError` if the store is unavailable.

    `on_read` gets the size of each response, and may wait to throttle the reads. `only_chunk` selects a single chunk,
    modulo the number of chunks."""
    stem, findings = object_name(*key, segment), list[TierFinding]()
    name = stem + MANIFEST

    def report(trouble: Trouble, cause: str) -> list[TierFinding]:
        findings.append(finding_in(trouble, name, key, segment.base_offset, segment.end_offset, cause))
        return findings

    try:
        manifest = await read_manifest(store, key, segment)
        name, chunk_bytes = stem + LOG, manifest.chunk_bytes
        step = max(1, read_bytes // chunk_bytes) * chunk_bytes if only_chunk is None else chunk_bytes
        starts = range(0, segment.size, step)
        for start in starts if only_chunk is None or not starts else [starts[only_chunk % len(starts)]]:
            size = min(step, segment.size - start)
            data = await store.get(name, start, size)
            if len(data) < size:
                return report(Trouble.SIZE, f"has {start + len(data)} bytes, not {segment.size}")
            await on_read(size)
            checksums = await store.in_thread(partial(_checksums, data, chunk_bytes))
            for number, checksum in enumerate(checksums, start // chunk_bytes):
                if checksum != manifest.chunks[number].crc32c:
                    first = number * chunk_bytes
                    report(Trouble.CHECKSUM, f"bytes {first} to {first + chunk_bytes} differ from the uploaded ones")
    except NotFound:
        report(Trouble.MISSING, "is missing")
    except Archived:
        report(Trouble.ARCHIVED, "is archived, and cannot be read")
    except (BadSegment, Corrupt) as problem:
        report(Trouble.CHECKSUM, f"is damaged: {problem}")
    return findings


def _checksums(data: Content, chunk_bytes: int) -> list[int]:
    return [crc32c(data[start : start + chunk_bytes]) for start in range(0, len(data), chunk_bytes)]
