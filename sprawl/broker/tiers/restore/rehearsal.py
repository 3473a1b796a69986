"""Plans a restore each hour, from the bucket alone, and reads a sample of its segments. Runs on the controller.

All other figures of the backup tell what the nodes have written. Only this one tells what the bucket still has.
Of the segments in pages, it lists only those of a few pages.
"""

from __future__ import annotations

import heapq
import logging
from asyncio.tasks import sleep
from functools import partial
from hashlib import sha256
from typing import Final

from crc32c import crc32c

from sprawl.base.objects.errors import Corrupt, NotFound, StoreError
from sprawl.base.objects.marker import MARKER
from sprawl.base.objects.store import ObjectStore
from sprawl.base.runtime import Runtime
from sprawl.broker.tiers.backup.backup import CLUSTER, BadBackup, section_key
from sprawl.broker.tiers.backup.backup_pages import list_backed
from sprawl.broker.tiers.backup.backup_reading import Backup, read_backup
from sprawl.broker.tiers.catalog.manifest import BadSegment
from sprawl.broker.tiers.catalog.segments import LOG, SegmentName, TierSegment, object_name
from sprawl.broker.tiers.restore.restorable import read_manifest, read_restorable
from sprawl.broker.tiers.restore.restore import RestorePlan
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.raft.quorum import MetadataQuorum

log = logging.getLogger("sprawl.tiers.rehearsal")

_EVERY_SECONDS: Final = 3600.0
_AFTER_PROBLEM_SECONDS: Final = 300.0
_SETTLE_SECONDS: Final = 45.0
"""Time in which a running cluster renews all sections of its backup."""
_SAMPLED_SEGMENTS: Final = 8
_SAMPLED_PAGES: Final = 8
_UNREADABLE: Final = "unreadable"
_NAMED_MOST: Final = 5


async def rehearse_restore(store: ObjectStore, runtime: Runtime, seed: bytes) -> dict[object, str]:
    """Returns the problems, by keys that last while they do. The same `seed` reads the same sample."""
    try:
        backup = await read_backup(store)
        pages = await runtime.in_thread(partial(_sampled_pages, backup, seed))
        contents = await read_restorable(
            store, *await list_backed(store, backup, named=pages, only_named=True), deep=False
        )
        sample = await runtime.in_thread(partial(_sample, contents.plan, seed))
        problems: dict[object, str] = {damage.segment_id: damage.what for damage in contents.plan.damages}
        problems.update(contents.unreadable.items())
        problems.update({(gap.key, gap.loss.start): f"{gap.name}, offsets {gap.loss}" for gap in contents.gaps})
        for key, segment in sample:
            if problem := await _read_some(store, key, segment, seed):
                problems.setdefault(segment.id, problem)
        names = [object_name(*key, segment) + LOG for key, segment in sample if segment.id not in problems]
        for name in (MARKER, section_key(backup.cluster_id, CLUSTER), *names):
            if expiry := (await store.head(name)).expiry:
                problems["expiry"] = f"a lifecycle rule of the bucket will delete {name} ({expiry})"
    except (BadBackup, StoreError) as error:
        return {_UNREADABLE: str(error)}
    return problems


def _sampled_pages(backup: Backup, seed: bytes) -> list[SegmentName]:
    """Draws by offset, because the last page gets another id when it grows."""
    pages = (SegmentName.of(key, page) for key, partition in backup.tier.items() for page in partition.pages)
    return heapq.nsmallest(_SAMPLED_PAGES, pages, key=lambda page: sha256(seed + repr(page[:2]).encode()).digest())


def _sample(plan: RestorePlan, seed: bytes) -> list[tuple[TopicIdPartition, TierSegment]]:
    segments = (
        ((topic.topic.id, partition.index), backed.segment)
        for topic in plan.topics
        for partition in topic.partitions
        for backed in partition.segments
        if not backed.segment.paged
    )
    return heapq.nsmallest(_SAMPLED_SEGMENTS, segments, key=lambda pair: crc32c(seed + pair[1].id.encode()))


async def _read_some(store: ObjectStore, key: TopicIdPartition, segment: TierSegment, seed: bytes) -> str:
    """Reads the manifest and one chunk. Returns the problem, or nothing. Raises `StoreError`."""
    name = object_name(*key, segment)
    try:
        manifest = await read_manifest(store, key, segment)
        number = crc32c(seed) % len(manifest.chunks)
        await store.get(
            name + LOG, number * manifest.chunk_bytes, manifest.chunk_bytes, crc32c=manifest.chunks[number].crc32c
        )
    except (BadSegment, Corrupt, NotFound) as problem:
        return f"{name} cannot be read: {problem}"
    return ""


class RestoreRehearsals:
    def __init__(self, store: ObjectStore, runtime: Runtime, quorum: MetadataQuorum) -> None:
        self._store = store
        self._runtime = runtime
        self._quorum = quorum
        self.worked_at: float | None = None
        """Monotonic time of this node's last rehearsal without a problem."""
        self._problems: tuple[str, ...] = ()
        self._seed = b""

    @property
    def problems(self) -> tuple[str, ...]:
        return self._problems if self._quorum.leading else ()

    async def run(self) -> None:
        """Ends with the node."""
        while True:
            await self._quorum.until_leading()
            await sleep(_SETTLE_SECONDS)
            while self._quorum.leading:
                await self._rehearse()
                await sleep(_AFTER_PROBLEM_SECONDS if self._problems else _EVERY_SECONDS)
            self._problems = ()

    async def _rehearse(self) -> None:
        """A problem counts if a second look has it too, because segments come and go during the first."""
        if not self._problems:  # or else the next sample would miss the damage
            self._seed = self._runtime.token_bytes(8)
        lasting: list[str] = []
        if first := await rehearse_restore(self._store, self._runtime, self._seed):
            await sleep(_SETTLE_SECONDS)
            second = await rehearse_restore(self._store, self._runtime, self._seed)
            is_unread = _UNREADABLE in first or _UNREADABLE in second
            lasting = [problem for key, problem in second.items() if key in first or is_unread]
        if len(lasting) > _NAMED_MOST:
            lasting[_NAMED_MOST:] = [f"and {len(lasting) - _NAMED_MOST} more"]
        self._problems = tuple(lasting)
        if lasting:
            log.error("a restore from %s is at risk: %s", self._store.url, "; ".join(lasting))
        else:
            self.worked_at = self._runtime.clock.monotonic()
