"""Compares the objects in a bucket with its cluster's backup.

In: a backup, and the bucket's list. Out: a `TierFinding` for each difference. Pure, except for `read_through`, which
reads all bytes of one segment. Repairs nothing.

An object without a segment is normal for a while: it is being uploaded, or will be deleted soon. It becomes a finding
when it is older than the time in which the cluster deletes such objects.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from crc32c import crc32c

from sprawl.base.contract.diagnosis import Level, Subject
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.loads import OVERDUE_FACTOR
from sprawl.base.contract.tiers import TierFinding, Trouble
from sprawl.base.objects.contract import ListedObject
from sprawl.base.objects.errors import Corrupt, NotFound
from sprawl.base.objects.store import ObjectStore
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.durations import duration_text
from sprawl.broker.tiers.backup.backup import BACKUP, BackedPartition, Completeness
from sprawl.broker.tiers.backup.backup_reading import Backup
from sprawl.broker.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.broker.tiers.catalog.segments import LOG, MANIFEST, TierSegment, object_name, objects_of, page_name
from sprawl.cluster.metadata.image import TopicIdPartition

_READ_BYTES: Final = 8 * 1024 * 1024


def finding_in(trouble: Trouble, name: str, key: TopicIdPartition, start: int, end: int, cause: str) -> TierFinding:
    """Returns a finding about offsets of a partition. Its subject has the topic's id until `named` replaces that."""
    first, last = (start, end - 1) if start >= 0 else (None, None)
    subjects = (Subject.partition(str(key[0]), key[1]),)
    return TierFinding(kind=trouble, subjects=subjects, cause=cause, object=name, first_offset=first, last_offset=last)


def named(finding: TierFinding, topics_by_id: Mapping[str, str]) -> TierFinding:
    if not finding.subjects:
        return finding
    subject = with_fields(finding.subjects[0], name=topics_by_id.get(finding.id.name, finding.id.name))
    return with_fields(finding, subjects=(subject,), partition=f"{subject.name}-{subject.part}")


@dataclass(frozen=True, slots=True)
class TierVerdict:
    findings: tuple[TierFinding, ...]
    unsettled: int
    """Young objects that belong to no segment."""


def check_list(backup: Backup, there: Mapping[str, ListedObject], *, orphans_before_ms: int) -> TierVerdict:
    """Finds missing, wrong and orphaned objects. `there`: the objects from `list_backed`."""
    findings: list[TierFinding] = []
    spoken_of: set[str] = set()
    for partition in backup.tier.values():
        for backed in partition.segments:
            spoken_of.update(objects_of(partition.key, backed.segment))
            findings += _listed_wrong(partition.key, backed.segment, there)
        findings += _holes(partition, backup)
    unknown_objects = [each for key, each in there.items() if key not in spoken_of]
    old = [each for each in unknown_objects if each.modified_ms < orphans_before_ms]
    findings += [
        TierFinding(
            kind=Trouble.ORPHANED, level=Level.WARNING, object=each.key, cause=f"{each.size} bytes without a segment"
        )
        for each in old
    ]
    return TierVerdict(tuple(findings), len(unknown_objects) - len(old))


def check_age(complete: Completeness | None, now_ms: int) -> list[TierFinding]:
    """Finds an overdue backup. An unknown age is no finding, because older versions and second regions tell none."""
    if complete is None or not 0 <= OVERDUE_FACTOR * complete.target_ms < now_ms - complete.until_ms:
        return []
    what = (
        f"a restore may lose the last {duration_text((now_ms - complete.until_ms) / 1000)}. If the cluster runs, "
        "`sprawl-admin cluster doctor` tells why"
    )
    return [TierFinding(kind=Trouble.TOO_OLD, level=Level.WARNING, object=BACKUP, cause=what)]


def still_spoken_of(findings: Iterable[TierFinding], backup: Backup) -> tuple[TierFinding, ...]:
    """Returns the findings that hold for a newer backup, too: a segment that was deleted meanwhile is not missing."""
    names = {
        name for each in backup.tier.values() for one in each.segments for name in objects_of(each.key, one.segment)
    }
    return tuple(each for each in findings if (each.kind is Trouble.ORPHANED) != (each.object in names))


def _listed_wrong(
    key: TopicIdPartition, segment: TierSegment, there: Mapping[str, ListedObject]
) -> Iterable[TierFinding]:
    offsets = (segment.base_offset, segment.end_offset)
    if segment.paged:
        if (page := page_name(*key, segment)) not in there:
            yield finding_in(Trouble.MISSING, page, key, *offsets, "a manifest is lost too, so it cannot be rebuilt")
        return
    name = object_name(*key, segment)
    found = there.get(name + LOG)
    if found is None:
        yield finding_in(Trouble.MISSING, name + LOG, key, *offsets, "its records cannot be read")
    elif found.size != segment.size:
        yield finding_in(Trouble.SIZE, name + LOG, key, *offsets, f"{found.size} bytes, not {segment.size}")
    if name + MANIFEST not in there:
        yield finding_in(Trouble.MISSING, name + MANIFEST, key, *offsets, "without it its records cannot be read")


def _holes(partition: BackedPartition, backup: Backup) -> Iterable[TierFinding]:
    extent = backup.extents.get(partition.key)
    due = None if extent is None else extent.start
    for each in partition.segments:
        base = each.segment.base_offset
        if due is not None and base > due and each is not partition.segments[0]:
            name = objects_of(partition.key, each.segment)[0]
            yield finding_in(Trouble.HOLE, name, partition.key, due, base, "no segment has the offsets before it")
        due = max(each.end_offset, -1 if due is None else due)


# -- every byte ------------------------------------------------------------------------------------------------


async def read_through(
    store: ObjectStore,
    runtime: Runtime,
    key: TopicIdPartition,
    segment: TierSegment,
    read: Callable[[int], Awaitable[None]],
    read_bytes: int = _READ_BYTES,
) -> list[TierFinding]:
    """Compares the manifest and all bytes of a segment with their checksums. Calls `read` with the number of bytes
    after each request; it may wait, to limit the pace. Raises `StoreError` if the store does not answer.
    """
    name, offsets = object_name(*key, segment), (segment.base_offset, segment.end_offset)

    def bad(object_: str, what: str) -> TierFinding:
        return finding_in(Trouble.CHECKSUM, object_, key, *offsets, what)

    try:
        raw = await store.get(name + MANIFEST)
        if crc32c(raw) != segment.manifest_crc32c:
            raise BadSegment("its checksum is not the one in the tier's records")
        manifest = await runtime.in_thread(lambda: Manifest.parse(raw))
        if manifest.segment.id != segment.id:
            raise BadSegment(f"it is the manifest of segment {manifest.segment.id}")
    except NotFound:
        return [finding_in(Trouble.MISSING, name + MANIFEST, key, *offsets, "without it its records cannot be read")]
    except (BadSegment, Corrupt) as problem:
        return [bad(name + MANIFEST, str(problem))]
    size, findings = manifest.chunk_bytes, list[TierFinding]()
    step = max(1, read_bytes // size) * size
    for at in range(0, segment.size, step):
        try:
            data = await store.get(name + LOG, at, min(step, segment.size - at))
        except NotFound:
            return [*findings, finding_in(Trouble.MISSING, name + LOG, key, *offsets, "its records cannot be read")]
        except Corrupt as problem:
            return [*findings, bad(name + LOG, str(problem))]
        if len(data) < min(step, segment.size - at):
            what = f"{at + len(data)} bytes, not {segment.size}"
            return [*findings, finding_in(Trouble.SIZE, name + LOG, key, *offsets, what)]
        pieces = [data[begin : begin + size] for begin in range(0, len(data), size)]
        sums = await runtime.in_thread(lambda pieces=pieces: [crc32c(piece) for piece in pieces])  # type: ignore[misc]
        await read(len(data))
        expected = [chunk.crc32c for chunk in manifest.chunks[at // size : at // size + len(pieces)]]
        for number, (found, wanted) in enumerate(zip(sums, expected, strict=False), at // size):
            if found != wanted:
                findings.append(
                    bad(name + LOG, f"bytes {number * size} to {(number + 1) * size} differ from the uploaded ones")
                )
    return findings
