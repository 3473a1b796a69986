"""Copies records from a bucket's trash to local files, from which `tier undelete` imports them with their offsets."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from functools import partial
from operator import attrgetter
from pathlib import Path

from sprawl.admin.kafka_logs import KafkaPartition
from sprawl.admin.session import run_or_raise
from sprawl.admin.target import Target
from sprawl.base.security.name_protection import OVERRIDE
from sprawl.operations.access.renaming import check_new_name
from sprawl.operations.errors import CONFLICT, NOT_FOUND, UNHEALTHY, UNREACHABLE, ClusterRefusedError
from sprawl.storage.files.segment import file_name
from sprawl.tiers.bucket.trash import TrashMarker
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.trash_reading import trashed_batches
from sprawl_protocol.errors import ProtocolError


def markers_of_topic(
    notes: Iterable[TrashMarker], topic: str, partitions: Collection[int], reason: str | None
) -> list[TrashMarker]:
    """Returns the matching trash markers of a topic, given by name or ID. Raises `ClusterRefusedError`."""
    wanted = [
        note
        for note in notes
        if topic in (note.topic, str(note.topic_id))
        and reason in (None, note.reason)
        and (not partitions or note.partition in partitions)
    ]
    ids = sorted({str(note.topic_id) for note in wanted})
    if not ids:
        raise ClusterRefusedError(
            f"the trash has no matching records of {topic}. A deleted segment appears in the trash after about two "
            "minutes, and is kept for a period equal to its age, up to sprawl.tier.trash.ms: see `sprawl-admin tier "
            "trash`. For a deleted topic, use `sprawl-admin topic undelete`",
            NOT_FOUND,
        )
    if len(ids) > 1:
        raise ClusterRefusedError(
            f"several topics were named {topic}: specify one of the IDs {', '.join(ids)}", CONFLICT
        )
    return wanted


def check_protection(
    target: Target, notes: Collection[TrashMarker], name: str, *, drop_protection: bool, is_plan: bool
) -> list[str]:
    """Returns warnings. Raises `ClusterRefusedError` if the records would lose masks or ACLs under the new `name`.

    A plan also works without a cluster, because the bucket may be that of a lost one."""
    former_names = {note.topic for note in notes if note.topic}
    if not former_names and not drop_protection:
        raise ClusterRefusedError(
            "The trash does not record the name of this topic, so its masks and ACLs are unknown. "
            f"Protect {name} as required, then add {OVERRIDE}."
        )
    check = partial(check_new_name, former_names=former_names, new=name, drop_protection=drop_protection)
    try:
        return run_or_raise(target, check, once=True)
    except ClusterRefusedError as error:
        if is_plan and error.exit_code == UNREACHABLE:
            return [f"masks and ACLs were not checked, because the cluster is unreachable: {error}"]
        raise


def offsets_in(notes: Iterable[TrashMarker]) -> dict[int, list[range]]:
    """Returns the unbroken ranges of offsets of each partition. Leaves out segments without a manifest."""
    ranges = defaultdict[int, list[range]](list)
    for note in sorted(notes, key=attrgetter("partition", "base_offset")):
        if note.end_offset is None:
            continue
        known = ranges[note.partition]
        if known and note.base_offset <= known[-1].stop:
            known[-1] = range(known[-1].start, max(known[-1].stop, note.end_offset))
        else:
            known.append(range(note.base_offset, note.end_offset))
    return dict(ranges)


async def download(
    store: ObjectStore, notes: Iterable[TrashMarker], directory: Path, copied: Callable[[int], None]
) -> tuple[KafkaPartition, ...]:
    """Copies all partitions first, because they may expire from the trash during the import.

    Raises `StoreError`, `OSError`, `ClusterRefusedError`.
    """
    by_partition = defaultdict[int, list[TrashMarker]](list)
    for note in notes:
        by_partition[note.partition].append(note)
    logs = []
    for index, segments in sorted(by_partition.items()):
        path = directory / str(index) / file_name(0)
        path.parent.mkdir()
        try:
            with path.open("wb") as file:
                async for batch in trashed_batches(store, segments):
                    copied(file.write(batch))
        except ProtocolError as problem:
            raise ClusterRefusedError(f"partition {index} is damaged in the trash: {problem}", UNHEALTHY) from problem
        start = min(note.base_offset for note in segments)
        logs.append(
            KafkaPartition(segments[0].topic or "", index, path.parent, (path,), start, high_watermark=None, clean=True)
        )
    return tuple(logs)
