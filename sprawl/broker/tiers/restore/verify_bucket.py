"""Verifies a bucket: its backup, the list of objects, and on request every byte.

Returns a `BucketReport`, and writes nothing. It judges the segments that a restore would use, also those that
are newer than the backup. The cluster may run meanwhile: a finding counts only if a second look has it too, because
segments come and go during the first. A new cluster may upload segments before its first backup, so young objects
without a backup are no finding.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.tiers import KeptObjects, TierFinding, Trouble
from sprawl.base.objects.contract import ListedObject
from sprawl.base.objects.marker import Marker, read_marker
from sprawl.base.objects.store import ObjectStore
from sprawl.base.objects.streaming import list_all
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.tasks import cancel_all
from sprawl.broker.tiers.backup.backup import NoBackup
from sprawl.broker.tiers.backup.backup_pages import Progress, list_backed
from sprawl.broker.tiers.backup.backup_reading import Backup, read_backup
from sprawl.broker.tiers.backup.later_segments import find_later_segments
from sprawl.broker.tiers.backup.verify import check_age, check_list, finding_in, named, read_through, still_spoken_of
from sprawl.broker.tiers.bucket.former_objects import FormerObjects, former_backup, release
from sprawl.broker.tiers.bucket.trash import trashed_names
from sprawl.broker.tiers.catalog.pages import LostPage, PageReader, holding
from sprawl.broker.tiers.catalog.segments import LOG, ROOT, SegmentName, page_name
from sprawl.broker.tiers.restore.restorable import read_restorable

log = logging.getLogger("sprawl.tiers.verify_bucket")

_AT_ONCE: Final = 4
_NEW_CLUSTER_SECONDS: Final = 30.0
_LOOK_SECONDS: Final = 2.0


@dataclass(frozen=True, slots=True)
class BucketReport:
    backup: Backup
    segments: int
    objects: int
    bytes: int
    """Size of all segments."""
    read_bytes: int
    unsettled: int
    findings: tuple[TierFinding, ...]
    journals: JournalsVerdict
    age_seconds: float | None
    """The bucket has all older records of the topics that it backs up. None if the backup does not tell."""


@dataclass(frozen=True, slots=True)
class JournalsVerdict:
    """The newest records of diskless topics."""

    findings: tuple[TierFinding, ...]
    records: int
    """Number of records that are in journals only."""
    missing: bool
    """True if the bucket has diskless topics and no journals, as a copy in a second region."""


async def verify(
    store: ObjectStore, runtime: Runtime, *, deep: bool, orphan_seconds: float, progress: Progress
) -> BucketReport:
    """Verifies a bucket. `orphan_seconds`: age from which on an object without a segment is a finding.

    Raises `BadBackup`, `StoreError`.
    """
    before = runtime.clock.wall_ms() - int(orphan_seconds * 1000)
    backup, there = await _look(store, await _first_backup(store, runtime, before))
    now_ms, complete = runtime.clock.wall_ms(), backup.completeness
    age = None if complete is None else max(now_ms - complete.until_ms, 0) / 1000
    verdict = check_list(backup, there, orphans_before_ms=before)
    findings = [*verdict.findings]
    total = sum(backed.segment.size for partition in backup.tier.values() for backed in partition.segments)
    read = 0
    if deep:

        async def came(size: int) -> None:
            nonlocal read
            read += size
            progress(read, total)

        findings += await _deep(store, runtime, backup, came)
    if findings:
        suspects = list(filter(None, (SegmentName.parse(finding.object) for finding in findings)))
        newer, now_there = await _look(store, await read_backup(store), suspects)
        again = set(check_list(newer, now_there, orphans_before_ms=before).findings)
        findings = [
            finding
            for finding in still_spoken_of(findings, newer)
            if finding in again or finding.kind is Trouble.CHECKSUM
        ]
        orphans = (finding.object for finding in findings if finding.kind is Trouble.ORPHANED)
        kept = await (await _former_objects(store, backup)).kept_of(orphans)
        kept |= {name + LOG for name in await trashed_names(store)}
        findings = [finding for finding in findings if finding.object not in kept]
    known = {finding.subjects for finding in findings}
    journals = await _verify_journals(store, backup, there, deep=deep)
    findings += [finding for finding in journals.findings if finding.subjects not in known]
    findings += check_age(complete, now_ms)
    count = sum(backed.segment.count for partition in backup.tier.values() for backed in partition.segments)
    sound = (page for key, part in backup.tier.items() for page in part.pages if page_name(*key, page) in there)
    objects = len(there) + sum(2 * page.paged - 1 for page in sound)
    findings.sort(key=lambda finding: (finding.kind, finding.object, finding.first_offset or 0))
    names = {str(topic.id): topic.name for topic in backup.cluster.topics}
    findings = [named(finding, names) for finding in findings]
    return BucketReport(backup, count, objects, total, read, verdict.unsettled, tuple(findings), journals, age)


async def release_former_objects(store: ObjectStore, *, execute: bool) -> list[KeptObjects]:
    """Lists the objects that are kept of a former cluster, and may release them. Raises `BadBackup`, `StoreError`."""
    backup = await read_backup(store)
    former = await _former_objects(store, backup)
    used = {backed.segment.id for partition in backup.tier.values() for backed in partition.segments}
    pages, reader = {key: partition.pages for key, partition in backup.tier.items()}, PageReader(store)

    async def is_used(name: SegmentName) -> bool:
        page = holding(pages.get(name.key, ()), name.base_offset)
        return name.id in used or await reader.has(page, name, if_lost=True)

    topics = list(backup.cluster.topics)
    with suppress(NoBackup):  # a restore loses no topic, and keeps no such backup
        topics += (await read_backup(store, former_backup(former.recovery_id()))).cluster.topics
    kept = await former.summary({topic.id: topic.name for topic in topics}, is_used, whole=True)
    if execute and former.recovery_id():
        await release(store, former.recovery_id())
    return kept


async def _former_objects(store: ObjectStore, backup: Backup) -> FormerObjects:
    return FormerObjects.of_owner(store, await read_marker(store) or Marker(backup.cluster_id, 0))


async def _look(
    store: ObjectStore, backup: Backup, suspects: Collection[SegmentName] = ()
) -> tuple[Backup, dict[str, ListedObject]]:
    """Returns the backup with later segments, and the objects. `_verify_journals` reports damaged manifests."""
    backup, there = await list_backed(store, backup, named=suspects)
    return (await find_later_segments(store, backup, there)).backup, there


async def _verify_journals(
    store: ObjectStore, backup: Backup, there: Mapping[str, ListedObject], *, deep: bool
) -> JournalsVerdict:
    """Finds records of diskless topics that are neither in segments nor in journals. Looks twice, because leaders may
    change between two requests."""
    first = await read_restorable(store, backup, there, deep=deep)
    records = sum(partition.in_journal for topic in first.plan.topics for partition in topic.partitions)
    before = {(gap.key, gap.loss.start) for gap in first.gaps if gap.diskless}
    missing = bool(before) and not first.has_journals
    if missing or not (before or first.unreadable):
        return JournalsVerdict((), records, missing)
    second = await read_restorable(store, *await list_backed(store, await read_backup(store)), deep=deep)
    findings = [
        finding_in(Trouble.HOLE, gap.name, gap.key, gap.loss.start, gap.loss.end, gap.loss.why)
        for gap in second.gaps
        if (gap.key, gap.loss.start) in before
    ]
    lasting = sorted(first.unreadable.keys() & second.unreadable.keys())
    findings += [TierFinding(kind=Trouble.MISSING, object=key, cause=second.unreadable[key]) for key in lasting]
    return JournalsVerdict(tuple(findings), records, missing)


async def _first_backup(store: ObjectStore, runtime: Runtime, orphans_before_ms: int) -> Backup:
    """Raises `NoBackup` if a cluster with old segments has none, or if a new one writes none. `StoreError`."""
    deadline = runtime.clock.monotonic() + _NEW_CLUSTER_SECONDS
    while True:
        try:
            return await read_backup(store)
        except NoBackup:
            async for listed in list_all(store, ROOT):
                if listed.modified_ms < orphans_before_ms:
                    raise
            if runtime.clock.monotonic() >= deadline:
                raise
        log.warning("%s has no backup yet; waiting for the first one of a new cluster", store.url)
        await sleep(_LOOK_SECONDS)


async def _deep(
    store: ObjectStore, runtime: Runtime, backup: Backup, came: Callable[[int], Awaitable[None]]
) -> list[TierFinding]:
    """Reads a few segments at a time, to limit memory."""
    left = iter(
        [(partition.key, backed.segment) for partition in backup.tier.values() for backed in partition.segments]
    )
    findings: list[TierFinding] = []

    async def work() -> None:
        pages = PageReader(store)
        for key, listed in left:
            try:
                segments = await pages.segments(key, listed)
            except LostPage:
                continue  # the list has shown that, or retention has deleted the page since
            for segment in segments:
                of_segment = await read_through(store, runtime, key, segment, came)
                # The list has shown all other kinds.
                findings.extend(finding for finding in of_segment if finding.kind is Trouble.CHECKSUM)

    workers = [asyncio.create_task(work()) for _ in range(_AT_ONCE)]
    try:
        await asyncio.gather(*workers)
    finally:
        await cancel_all(workers)
    return findings
