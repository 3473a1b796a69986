"""Audits a bucket by planning a restore from it, and comparing the plan with its objects. Writes nothing.

The cluster may be running, so segments appear and disappear during a scan. A finding therefore counts only if a
second scan confirms it.
"""

from __future__ import annotations

import heapq
import logging
from asyncio.tasks import sleep
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import partial
from typing import Final

from crc32c import crc32c

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.stores import StoreDescription
from sprawl.base.contract.tiers import TierFinding, Trouble
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.audit import checks
from sprawl.tiers.backup.backup import CLUSTER, NoBackup, section_key
from sprawl.tiers.backup.backup_pages import Progress, count_objects, list_backed
from sprawl.tiers.backup.backup_reading import Backup, read_backup
from sprawl.tiers.bucket.trash import trashed_names
from sprawl.tiers.catalog.pages import CatalogReader, LostPage
from sprawl.tiers.catalog.segments import LOG, ROOT, SegmentName, TierSegment, objects_of
from sprawl.tiers.objects.errors import NotFound
from sprawl.tiers.objects.marker import MARKER
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all
from sprawl.tiers.restore.release import former_objects_of
from sprawl.tiers.restore.restorable import read_restorable

log = logging.getLogger(__name__)

_MAX_CONCURRENT_READS: Final = 4
_SAMPLED_SEGMENTS: Final = 8
_NEW_CLUSTER_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 2.0

_ChainEntry = tuple[TopicIdPartition, TierSegment]


class AuditDepth(Enum):
    SAMPLE = auto()
    """Lists the recent segments and a sample of the old ones, reads a few chunks, and detects expiration rules."""
    LISTING = auto()
    """Lists all segments. Also finds orphans, holes, absent partitions and an overdue backup."""
    FULL = auto()
    """Adds the checksums of all segments and journals to `LISTING`."""


@dataclass(frozen=True, slots=True)
class BucketReport:
    backup: Backup
    store: StoreDescription
    findings: tuple[TierFinding, ...]
    segments: int
    objects: int
    bytes: int
    """Size of all segments."""
    read_bytes: int
    unsettled: int
    """Number of unreferenced objects that are too recent to count as orphans."""
    records_in_journals: int
    """Number of records of diskless topics that no segment has yet."""
    lacks_journals: bool
    """True if the bucket has diskless topics but no journals, as in a second region."""
    age_seconds: float | None
    """The backup's age: backed-up topics are complete up to this long ago. None if the backup does not record it."""
    new_partitions: tuple[str, ...]
    """Tiered partitions that were created so recently that their leaders have not reported them yet."""


@dataclass(slots=True)
class BucketAudit:
    store: ObjectStore
    runtime: Runtime
    depth: AuditDepth
    orphans_before_ms: int = 0
    """An unreferenced object is reported as an orphan only if it was written before this time."""
    seed: bytes = b""
    """The same seed selects the same sample."""
    settle_seconds: float = 0.0
    """Pause before the second scan."""
    progress: Progress | None = None

    async def run(self) -> BucketReport:
        """Scans the bucket, and reports only the issues that a second scan confirms.

        Raises `BadBackup`, `StoreError`.
        """
        report = await self._scan(await self._first_backup(), None)
        if not report.findings:
            return report
        await sleep(self.settle_seconds)
        suspects = list(filter(None, (SegmentName.parse(finding.object) for finding in report.findings)))
        rescan = await self._scan(await read_backup(self.store), suspects)
        first_seen = set(map(_finding_key, report.findings))
        findings = [finding for finding in rescan.findings if _finding_key(finding) in first_seen]
        if orphans := [finding.object for finding in findings if finding.kind is Trouble.ORPHANED]:
            retained = await (await former_objects_of(self.store, report.backup)).kept_of(orphans)
            retained |= {name + LOG for name in await trashed_names(self.store)}
            findings = [finding for finding in findings if finding.object not in retained]
        return replace(report, findings=await self.store.in_thread(partial(_with_names_and_steps, findings, rescan)))

    async def _first_backup(self) -> Backup:
        """Waits for the backup of a new cluster, which may upload segments first. Raises `NoBackup`, `StoreError`."""
        deadline = self.runtime.clock.monotonic() + _NEW_CLUSTER_SECONDS
        while True:
            try:
                return await read_backup(self.store)
            except NoBackup:
                if self.depth is AuditDepth.SAMPLE or self.runtime.clock.monotonic() >= deadline:
                    raise
                async for listed in list_all(self.store, ROOT):
                    if listed.modified_ms < self.orphans_before_ms:
                        raise
            log.warning("%s has no backup yet; waiting for the first one of a new cluster", self.store.url)
            await sleep(_POLL_SECONDS)

    async def _scan(self, backup: Backup, suspects: Collection[SegmentName] | None) -> BucketReport:
        """Scans the bucket once. With `suspects`, it reads the content of only these segments."""
        store, is_sample = self.store, self.depth is AuditDepth.SAMPLE
        backup, objects = await list_backed(store, backup, named=suspects or (), seed=self.seed if is_sample else None)
        contents = await read_restorable(store, backup, objects, deep=self.depth is AuditDepth.FULL)
        backup, now_ms = contents.plan.backup, self.runtime.clock.wall_ms()
        findings = await store.in_thread(partial(checks.check_listing, backup, objects))
        entries = await store.in_thread(partial(self._entries_to_read, backup, findings, suspects))
        read_bytes = await self._read(entries, findings)
        unreferenced = [] if is_sample else checks.unreferenced(backup, objects)
        orphans = [listed for listed in unreferenced if listed.modified_ms < self.orphans_before_ms]
        new_partitions: list[str] = []
        if is_sample:
            findings += await self._check_expiration(backup, entries)
        else:
            absent, new_partitions = await store.in_thread(partial(checks.check_coverage, contents, now_ms))
            findings += [*absent, *checks.check_holes(backup), *map(checks.orphan, orphans)]
            findings += checks.check_age(backup.completeness, now_ms)
        lacks_journals = not contents.has_journals and any(gap.diskless for gap in contents.gaps)
        # A second region has no journals, but brokers run sample audits only on the first region.
        findings += checks.check_plan(contents, findings, ignore_diskless=lacks_journals and not is_sample)
        chain = await store.in_thread(
            lambda: [entry.segment for part in backup.tier.values() for entry in part.segments]
        )
        return BucketReport(
            backup=backup,
            store=await store.describe(),
            findings=tuple(findings),
            segments=sum(entry.count for entry in chain),
            objects=await store.in_thread(partial(count_objects, backup, objects)),
            bytes=sum(entry.size for entry in chain),
            read_bytes=read_bytes,
            unsettled=len(unreferenced) - len(orphans),
            records_in_journals=sum(part.in_journal for topic in contents.plan.topics for part in topic.partitions),
            lacks_journals=lacks_journals,
            age_seconds=None if backup.completeness is None else max(now_ms - backup.completeness.until_ms, 0) / 1000,
            new_partitions=tuple(new_partitions),
        )

    def _entries_to_read(
        self, backup: Backup, listing_findings: Collection[TierFinding], suspects: Collection[SegmentName] | None
    ) -> list[_ChainEntry]:
        if self.depth is AuditDepth.LISTING:
            return []
        defective = {finding.object for finding in listing_findings}
        entries = [
            (key, backed.segment)
            for key, partition in backup.tier.items()
            for backed in partition.segments
            if defective.isdisjoint(objects_of(key, backed.segment))
        ]
        if suspects is not None:
            suspect_ids = {name.id for name in suspects}
            return [(key, entry) for key, entry in entries if entry.id in suspect_ids]
        if self.depth is AuditDepth.FULL:
            return entries
        single = ((key, entry) for key, entry in entries if entry.count == 1)
        return heapq.nsmallest(_SAMPLED_SEGMENTS, single, key=lambda pair: crc32c(self.seed + pair[1].id.encode()))

    async def _read(self, entries: Collection[_ChainEntry], findings: list[TierFinding]) -> int:
        """Verifies the entries' checksums, appends defects to `findings`, and returns the number of bytes read."""
        read_bytes, total = 0, sum(entry.size for _, entry in entries)
        only_chunk = crc32c(self.seed) if self.depth is AuditDepth.SAMPLE else None

        async def on_read(size: int) -> None:
            nonlocal read_bytes
            read_bytes += size
            if self.progress is not None:
                self.progress(read_bytes, total)

        async def read(pair: _ChainEntry) -> None:
            key, entry = pair
            with suppress(LostPage):  # retention has deleted the page since the listing
                for segment in await CatalogReader(self.store).segments(key, entry):
                    findings.extend(
                        await checks.check_content(self.store, key, segment, on_read, only_chunk=only_chunk)
                    )

        await for_each_concurrently(entries, read, _MAX_CONCURRENT_READS)
        return read_bytes

    async def _check_expiration(self, backup: Backup, sample: Collection[_ChainEntry]) -> list[TierFinding]:
        segments = (objects_of(key, entry)[0] for key, entry in sample)
        for name in (MARKER, section_key(backup.cluster_id, CLUSTER), *segments):
            with suppress(NotFound):  # the other checks report that
                if expiry := (await self.store.head(name)).expiry:
                    cause = f"will be deleted by a lifecycle rule ({expiry})"
                    return [TierFinding(kind=Trouble.EXPIRES, object=name, cause=cause)]
        return []


async def verify(
    store: ObjectStore, runtime: Runtime, *, deep: bool, orphan_seconds: float, progress: Progress
) -> BucketReport:
    """Runs the audit of `sprawl-admin tier verify`. Raises `BadBackup`, `StoreError`."""
    depth = AuditDepth.FULL if deep else AuditDepth.LISTING
    before_ms = runtime.clock.wall_ms() - int(orphan_seconds * 1000)
    return await BucketAudit(store, runtime, depth, orphans_before_ms=before_ms, progress=progress).run()


def _finding_key(finding: TierFinding) -> tuple[Trouble, str, int | None]:
    return finding.kind, finding.object, finding.first_offset


def _with_names_and_steps(findings: Collection[TierFinding], report: BucketReport) -> tuple[TierFinding, ...]:
    """Sorts the findings, and adds their next steps and the names of their topics."""
    names = {str(topic.id): topic.name for topic in report.backup.cluster.topics}
    presented = []
    for finding in sorted(findings, key=lambda finding: (finding.kind, finding.object, finding.first_offset or 0)):
        subjects = tuple(
            with_fields(subject, name=names.get(subject.name, subject.name)) for subject in finding.subjects
        )
        partition = next((f"{subject.name}-{subject.part}" for subject in subjects), None)
        step = finding.step or finding.kind.next_step(report.store)
        if finding.kind in checks.REPAIRABLE and SegmentName.parse(finding.object):
            step = (
                "running leaders upload these segments again if a replica still has the records (recent segments "
                f"within about an hour). Otherwise, {step}"
            )
        presented.append(with_fields(finding, subjects=subjects, partition=partition, step=step))
    return tuple(presented)
