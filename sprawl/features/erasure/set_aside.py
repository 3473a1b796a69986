"""Finds a key's values in a topic's `*-stray` directories, and removes them, because compaction never reaches those.

The other records in such a directory may exist nowhere else, so an erasure removes only what it must:

- A segment with a value is replaced atomically by one without it. Offsets, timestamps and markers are preserved.
- Damaged bytes may contain any key, so they are removed. The intact batches around them are kept.
- Any other file (`.damaged`, `.deleted`, an abandoned draft) is removed if it has a value or damage. An import ignores
  it, and its intact batches are stored elsewhere or have expired.
"""

from __future__ import annotations

import logging
import posixpath
from bisect import bisect_left
from collections import Counter
from collections.abc import Set
from contextlib import closing
from functools import partial
from typing import Final

from sprawl.base.runtime import Buffer, Runtime
from sprawl.base.runtime.cooperative import rest
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.erasure.file_kinds import is_set_aside
from sprawl.features.erasure.findings import KeyFindings, KeyForm, SearchedFile
from sprawl.features.erasure.places import intact_batches, segment_files, segment_path
from sprawl.records.reading.reader import resting
from sprawl.storage.cleanup.compaction import rebuilt_batch
from sprawl.storage.files.directories import PartitionDirectory, directory_name
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.intact_runs import SegmentDraft
from sprawl.storage.files.segment import CLEANED, SUFFIX, base_offset_of, base_offsets_in, file_name
from sprawl.storage.files.stray_copies import StrayCopies
from sprawl.storage.manager import LogManager
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.records import BatchHeader, content_of, headers

log = logging.getLogger(__name__)

_DRAFTS: Final = (CLEANED, ".tmp")
_ABANDONED_MS: Final = 60_000
"""Time without a write after which a draft counts as left over from a crash."""


class SetAsideFiles:
    """One search of a broker's set-aside files. With `erases`, it reports only what it has removed."""

    def __init__(
        self, findings: KeyFindings, runtime: Runtime, logs: LogManager, topic: TopicImage, *, erases: bool
    ) -> None:
        self._findings = findings
        self._files = runtime.files
        self._clock = runtime.clock
        self._disk = DiskWork(runtime)
        self._logs = logs
        self._topic = topic
        self._erases = erases
        self._partition_of: dict[str, int] = {}

    async def run(self) -> None:
        """Searches all set-aside files. Raises `OSError` if they cannot be listed."""
        try:
            await self._findings.search_each(self._list, self._visit_or_report)
        finally:
            await self._disk.ended()

    async def _list(self) -> list[str]:
        partitions = {partition.index for partition in self._topic.partitions}
        listed = await self._disk.run(segment_files, self._files, self._logs.directory, self._topic, partitions)
        self._partition_of = {name: partition for name, partition in listed.items() if is_set_aside(name)}
        return list(self._partition_of)

    async def _visit_or_report(self, name: str) -> None:
        try:
            await self._visit(name)
        except FileNotFoundError:
            raise  # `search_each` lists the files again
        except OSError as error:
            self._findings.record_gap(f"{name} may still contain the key: {error}")

    async def _visit(self, name: str) -> None:
        searched = SearchedFile("disk", self._partition_of[name], name)
        path = f"{self._logs.directory}/{name}"
        counts = Counter[KeyForm]()
        intact_bytes = 0
        with closing(self._files.open(path)) as file:
            size = file.size
            async for batches in intact_batches(file):
                counts += await self._findings.count_values(batches)
                intact_bytes += len(batches)
        is_damaged = intact_bytes < size

        if self._erases and (counts or is_damaged):
            if self._is_being_written(path):
                self._findings.record_gap(f"{name} is still being written: repeat the command in a minute")
                return
            if not name.endswith(SUFFIX):
                await self._remove(path)
            elif not self._logs.has_room_for(size):
                self._findings.record_gap(f"the disk has no room to rewrite {name}: free some, and repeat the command")
                return
            elif is_damaged and base_offset_of(posixpath.basename(name)) is not None:
                await self._split_at_damage(posixpath.dirname(path), searched.partition)
                raise FileNotFoundError(path)  # the next listing has its parts
            else:
                await self._rewrite(path, intact_bytes)

        self._findings.record_values(searched, counts)
        if is_damaged:
            self._findings.record_damage(searched)

    def _is_being_written(self, path: str) -> bool:
        """Returns True for a draft of the storage engine, but not for one that an interrupted erasure left behind.

        The latter lies next to its segment.
        """
        if not path.endswith(_DRAFTS) or self._files.exists(segment_path(path)):
            return False
        return self._clock.wall_ms() - self._files.modified_ms(path) < _ABANDONED_MS

    async def _remove(self, path: str) -> None:
        await self._disk.run(self._files.remove, path)
        await self._disk.run(self._files.sync_dir, posixpath.dirname(path))
        log.warning("broker %d removed %s, because it may contain an erased key", self._findings.node_id, path)

    async def _split_at_damage(self, directory: str, partition: int) -> None:
        """Sets a directory's segments aside again, so that no gap in one directory hides a transaction marker."""
        topic = self._topic
        replica = f"{self._logs.directory}/{directory_name(topic.name, partition)}"
        strays = StrayCopies(
            self._files, self._disk, PartitionDirectory(topic.id, topic.name, partition, replica), self._clock.wall_ms()
        )
        for base in await self._disk.run(base_offsets_in, self._files, directory):
            await strays.move(f"{directory}/{file_name(base)}")

    async def _rewrite(self, path: str, intact_bytes: int) -> None:
        """Rewrites a file without the key's values. After `OSError` or `ProtocolError`, the file is unchanged."""
        read_bytes = 0
        with closing(self._files.open(path)) as file, closing(SegmentDraft(self._files, path)) as draft:
            async for batches in intact_batches(file):
                read_bytes += len(batches)
                offsets = await self._findings.offsets_of_values(batches)
                kept = await self._findings.run(partial(without_offsets, batches, offsets)) if offsets else batches
                await draft.write([kept])
            if read_bytes != intact_bytes:
                raise OSError("two reads returned different records")
            await draft.finish()
        await self._disk.run(self._files.sync_dir, posixpath.dirname(path))
        log.info("broker %d rewrote %s without the values of an erased key", self._findings.node_id, path)


def without_offsets(batches: bytes, offsets: Set[int]) -> bytes:
    """Returns the batches without some of their records. Run it in a thread. Raises `ProtocolError`."""
    ordered = sorted(offsets)
    kept: list[Buffer] = []
    for position, header in resting(headers(batches)):
        if bisect_left(ordered, header.base_offset) == bisect_left(ordered, header.next_offset):
            kept.append(batches[position : position + header.size])
        else:
            kept.append(_batch_without(header, bytes(content_of(batches, position, header)), offsets))
    return b"".join(kept)


def _batch_without(header: BatchHeader, content: bytes, offsets: Set[int]) -> Buffer:
    records: list[bytes] = []
    times: list[int] = []
    for chunk in keyed_records(content, header.record_count):
        for index, delta in enumerate(chunk.offsets):
            if header.base_offset + delta not in offsets:
                records.append(content[chunk.begins[index] : chunk.begins[index + 1]])
                times.append(chunk.times[index])
        rest()
    if not records:
        return empty_batch(header.base_offset, header.next_offset, header.partition_leader_epoch)
    horizon = header.base_timestamp if header.has_delete_horizon else None
    return rebuilt_batch(header, b"".join(records), len(records), horizon, times[0], max(times))
