"""Reads a partition's log from Apache Kafka's segment files, and converts its batches for another cluster.

The resulting batches cover the log's offsets without gaps. Records keep their offsets, keys, values, headers,
timestamps and compression. Only the batch headers change:

- Producer IDs, epochs, sequences and the transactional flag are removed, because a producer in the new cluster may get
  the same ID. Transaction markers, and the records of aborted or open transactions, are dropped.
- Where offsets are missing because of compaction or dropped records, the previous batch covers them with its last
  offset. If there is none, an empty batch covers them, as Kafka's log cleaner does.
- The checksum is recomputed, after the original one has been verified.

There are two passes. `examine` reads everything, verifies the checksums, and determines how each transaction ended;
only then does `batches` yield anything. Corruption is reported with its file and position.
"""

from __future__ import annotations

import mmap
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Final

from crc32c import crc32c

from sprawl.cluster.metadata.image import INTERNAL_TOPICS, METADATA_TOPIC
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError
from sprawl.storage.files.damage_markers import RECORDS_LOST
from sprawl.storage.files.segment import file_name
from sprawl.storage.wal.generation import GENERATION_BYTES, GENERATION_PREFIX
from sprawl.storage.wal.write_ahead_frames import StoredEntry, WalSegmentContents, WalSegmentName, read_wal_segments
from sprawl.storage.wal.write_ahead_replay import RECEIPTS_DIRECTORY, WAL_DIRECTORY
from sprawl_protocol.batches import (
    HEADER_SIZE,
    MAGIC,
    BatchHeader,
    check_crc,
    empty_batch,
    read_header,
    without_producer,
)
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import records_of

_MAX_DELTA: Final = 2**31 - 1
_ABORT: Final = b"\x00\x00"
_COMMIT: Final = b"\x00\x01"
_MAGIC_AT: Final = 16
_GENERATIONS: Final = GENERATION_PREFIX + "[0-9a-f]" * 2 * GENERATION_BYTES


class KafkaLogError(Exception):
    """Raised for a file that is not a log or is damaged. Names the file and the position."""


@dataclass(slots=True)
class Examined:
    """The undamaged content of a log."""

    start: int
    end: int
    records: int = 0
    bytes: int = 0
    newest_ms: int = -1
    oldest_ms: int | None = None
    """The lowest of the batches' maximum timestamps, by which retention judges them."""
    aborted: int = 0
    """Records of aborted transactions."""
    undecided: int = 0
    """Records of transactions that were still open."""
    markers: int = 0
    damage: str | None = None
    """The first damage that was found. Later bytes are ignored."""
    left_out: set[int] = field(default_factory=set)
    """Base offsets of batches that are omitted from the new log."""
    stop: tuple[Path, int] | None = None
    """File and position of the damage."""


def examine(partition: KafkaPartition, read: Callable[[int], None] = lambda _: None) -> Examined:
    """Reads every byte and reports progress to `read`. Raises `OSError`, and `KafkaLogError` if nothing can be
    imported."""
    found = Examined(partition.log_start, partition.log_start)
    open_: dict[int, list[tuple[int, int]]] = {}
    try:
        for data, at, header in _walk(partition.segments, None):
            found.end = max(found.end, header.next_offset)
            read(header.size)
            if header.last_offset < partition.log_start:
                continue
            found.bytes += header.size
            if header.is_control:
                _end_of(data, at, header, open_, found)
                continue
            if header.is_transactional:
                open_.setdefault(header.producer_id, []).append((header.base_offset, header.record_count))
            found.records += header.record_count
            found.newest_ms = max(found.newest_ms, header.max_timestamp)
            if header.max_timestamp >= 0 and (found.oldest_ms is None or header.max_timestamp < found.oldest_ms):
                found.oldest_ms = header.max_timestamp
        found.end = max(found.end, int(partition.segments[-1].stem))
        if found.end < (partition.high_watermark or 0):
            found.damage = (
                f"{partition.segments[-1]} ends at offset {found.end}, but records up to {partition.high_watermark} "
                "were committed"
            )
        found.damage = found.damage or _records_elsewhere(partition.path)
    except _Damage as damage:
        found.damage, found.stop = str(damage), (damage.path, damage.position)
    for batches in open_.values():
        for base, count in batches:
            found.left_out.add(base)
            found.undecided += count
    found.records -= found.aborted + found.undecided
    return found


def _records_elsewhere(path: Path) -> str | None:
    """Returns why the segments of a Sprawl node may lack acknowledged records; None if they have all."""
    if (path / RECORDS_LOST).exists():
        reason, _, _ = (path / RECORDS_LOST).read_text().partition("\n")
        return f"{path}: {reason}"
    generations = {bytes.fromhex(file.name.removeprefix(GENERATION_PREFIX)) for file in path.glob(_GENERATIONS)}
    if not generations:
        return None
    contents = _write_ahead_log(path.parent)
    entries = [
        entry for key, own in contents.entries.items() if key[-GENERATION_BYTES:] in generations for entry in own
    ]
    if contents.unreadable is None and all(_segment_has(path, entry) for entry in entries):
        return None
    return f"{path}: the newest records are only in the broker's write-ahead log"


@lru_cache(maxsize=1)
def _write_ahead_log(directory: Path) -> WalSegmentContents:
    """Reads the files once for all partitions of a node. Raises `OSError`."""
    return read_wal_segments(
        _wal_segment_files(directory / WAL_DIRECTORY), None, _wal_segment_files(directory / RECEIPTS_DIRECTORY)
    )


def _wal_segment_files(directory: Path) -> list[tuple[WalSegmentName, bytes]]:
    return [(name, file.read_bytes()) for file in directory.glob("*") if (name := WalSegmentName.parse(file.name))]


def _segment_has(path: Path, entry: StoredEntry) -> bool:
    """Returns True if a segment contains the entry, or if retention has deleted that segment."""
    segment = path / file_name(entry.segment)
    if not segment.exists():
        return True
    with segment.open("rb") as file:
        file.seek(entry.position)
        return crc32c(file.read(entry.size)) == entry.checksum


def batches(partition: KafkaPartition, examined: Examined) -> Iterator[bytearray]:
    """Yields batches from offset 0 to the log's end, with empty ones before its start. Raises `OSError`."""
    due = 0
    held: bytearray | None = None
    for data, at, header in _walk(partition.segments, examined.stop):
        if header.last_offset < examined.start or header.is_control or header.base_offset in examined.left_out:
            continue
        if held is None:
            yield from _empty(due, header.base_offset)
        else:
            yield from _widened(held, header.base_offset)
        held = without_producer(header, header.last_offset_delta, data[at + HEADER_SIZE : at + header.size])
        due = header.next_offset
    if held is None:
        yield from _empty(due, examined.end)
    else:
        yield from _widened(held, examined.end)


class _Damage(Exception):
    def __init__(self, path: Path, position: int, reason: str) -> None:
        super().__init__(f"{path} at position {position}: {reason}")
        self.path = path
        self.position = position


def _walk(segments: tuple[Path, ...], stop: tuple[Path, int] | None) -> Iterator[tuple[memoryview, int, BatchHeader]]:
    """Yields each verified batch up to `stop`. Raises `_Damage`, `KafkaLogError`, `OSError`."""
    due = 0
    for path in segments:
        base = int(path.stem)
        if not path.exists():
            if stop == (path, 0):
                return
            raise _Damage(path, 0, "the file is missing, although its index exists")
        if base < due:
            raise _Damage(path, 0, f"starts at offset {base}, but the previous segment ends at {due}")
        due = max(due, base)
        size = path.stat().st_size
        if size == 0:
            if stop is not None and stop[0] == path:
                return
            continue
        with path.open("rb") as file, closing(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)) as mapped:
            view = memoryview(mapped)
            try:
                position = 0
                while position < size:
                    if stop == (path, position):
                        return
                    header = _next(path, view, position, due)
                    if header is None:
                        break
                    yield view, position, header
                    due = header.next_offset
                    position += header.size
            finally:
                view.release()


def _next(path: Path, view: memoryview, position: int, due: int) -> BatchHeader | None:
    """Reads the next batch, or returns None at the zeros of a preallocated file. Raises `_Damage`, `KafkaLogError`."""
    left = len(view) - position
    if left >= HEADER_SIZE and view[position + _MAGIC_AT] in (0, 1) and any(view[position : position + HEADER_SIZE]):
        raise KafkaLogError(
            f"{path} at position {position}: message format v{view[position + _MAGIC_AT]} (before Kafka 0.11) is not "
            "supported. Copy the topic to a new one on Kafka 0.11 to 3.x with log.message.format.version=0.11 or "
            "newer, and import the copy"
        )
    try:
        header = read_header(view, position)
    except ProtocolError as problem:
        if not any(view[position:]):
            return None
        raise _Damage(path, position, str(problem)) from None
    if not check_crc(view, position, header):
        raise _Damage(path, position, "a batch has a wrong checksum")
    if header.base_offset < due or header.producer_id < -1 or header.magic != MAGIC:
        raise _Damage(path, position, f"a batch starts at offset {header.base_offset} instead of {due}")
    return header


def _end_of(
    data: memoryview, at: int, header: BatchHeader, open_: dict[int, list[tuple[int, int]]], found: Examined
) -> None:
    """Applies a transaction marker to its producer's open records."""
    try:
        keys = [bytes(record.key or b"") for record in records_of(data, at)]
    except ProtocolError:
        keys = []
    found.markers += 1
    for key in keys:
        if key[2:4] == _ABORT:
            for base, count in open_.pop(header.producer_id, []):
                found.left_out.add(base)
                found.aborted += count
        elif key[2:4] == _COMMIT:
            open_.pop(header.producer_id, None)


def _widened(batch: bytearray, until: int) -> Iterator[bytearray]:
    """Returns the batch with its last offset extended to just before the next batch."""
    header = read_header(batch)
    if until > header.next_offset:
        delta = min(until - 1 - header.base_offset, _MAX_DELTA - 1)
        batch = without_producer(header, delta, memoryview(batch)[HEADER_SIZE:])
    yield batch
    yield from _empty(read_header(batch).next_offset, until)


def _empty(due: int, until: int) -> Iterator[bytearray]:
    """Builds empty batches that cover a gap in the offsets."""
    while due < until:
        upto = min(until, due + _MAX_DELTA)
        yield empty_batch(due, upto, -1)
        due = upto


_PARTITION: Final = re.compile(r"(?P<topic>[A-Za-z0-9._-]{1,249})-(?P<partition>[0-9]{1,10})")
_SEGMENT: Final = re.compile(r"[0-9]{20}\.log")
_INDEX: Final = re.compile(r"[0-9]{20}\.(index|timeindex)")
_STARTS: Final = "log-start-offset-checkpoint"
_COMMITTED: Final = "replication-offset-checkpoint"
_CLEAN: Final = ".kafka_cleanshutdown"
_INTERNAL: Final = INTERNAL_TOPICS | {METADATA_TOPIC}
_CHECKPOINT_VERSION: Final = "0"
_ASIDE: Final = (".swap", ".cleaned")


@dataclass(frozen=True, slots=True)
class KafkaPartition:
    """A partition in the log directories of a stopped Apache Kafka broker."""

    topic: str
    partition: int
    path: Path
    segments: tuple[Path, ...]
    """Segment files in order, at least one. Files after the first may exist only as an index."""
    log_start: int
    high_watermark: int | None
    """High watermark that the broker last stored; None if it stored none."""
    clean: bool
    """True if the broker was shut down cleanly."""

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"

    @property
    def size(self) -> int:
        return sum(path.stat().st_size for path in self.segments if path.exists())


@dataclass(frozen=True, slots=True)
class KafkaDirectory:
    partitions: tuple[KafkaPartition, ...]
    passed_over: tuple[str, ...]


def scan_directories(
    directories: Collection[Path], topics: frozenset[str] = frozenset(), partitions: frozenset[int] = frozenset()
) -> KafkaDirectory:
    """Finds partitions in directories, each of one partition (`orders-0`) or one of the broker's `log.dirs`.

    Without names of topics, finds all that are not internal. Skips and names everything else: checkpoints, the
    cluster's metadata, directories that Kafka is about to delete, and foreign files. Raises `ClusterRefusedError`, also
    if a named topic or partition is missing.
    """
    found: dict[tuple[str, int], KafkaPartition] = {}
    passed_over: list[str] = []
    for directory in dict.fromkeys(directory.resolve() for directory in directories):
        if not directory.is_dir():
            raise ClusterRefusedError(f"{directory} is not a directory", NOT_FOUND)
        try:
            scanned = _scan_directory(directory, topics, partitions)
        except OSError as problem:
            raise ClusterRefusedError(f"{directory} cannot be read: {problem}") from None
        for partition in scanned.partitions:
            other = found.setdefault((partition.topic, partition.partition), partition)
            if other.path != partition.path:
                raise ClusterRefusedError(
                    f"{partition} exists in both {other.path} and {partition.path}: specify the one to import", CONFLICT
                )
        passed_over += scanned.passed_over
    missing = [
        *(f"topic {name}" for name in sorted(topics - {name for name, _ in found})),
        *(f"partition {number}" for number in sorted(partitions - {number for _, number in found})),
    ]
    if missing:
        raise ClusterRefusedError(f"no {' and no '.join(missing)} in {', '.join(map(str, directories))}", NOT_FOUND)
    if not found:
        raise ClusterRefusedError(
            f"no partition found in {', '.join(map(str, directories))}: specify a directory such as orders-0, or its "
            "parent",
            NOT_FOUND,
        )
    return KafkaDirectory(tuple(found[name] for name in sorted(found)), tuple(passed_over))


def _scan_directory(directory: Path, topics: frozenset[str], partitions: frozenset[int]) -> KafkaDirectory:
    alone = _PARTITION.fullmatch(directory.name) is not None and bool(_segments(directory))
    above = directory.parent if alone else directory
    starts, committed = _checkpoint(above / _STARTS), _checkpoint(above / _COMMITTED)
    found: list[KafkaPartition] = []
    passed_over: list[str] = []
    for path in [directory] if alone else sorted(directory.iterdir()):
        if not path.is_dir():
            continue
        match = _PARTITION.fullmatch(path.name)
        if match is None or (match["topic"] in _INTERNAL - topics):
            passed_over.append(path.name)
            continue
        name, number = match["topic"], int(match["partition"])
        if (topics and name not in topics) or (partitions and number not in partitions):
            continue
        segments = _segments(path)
        if not segments:
            passed_over.append(path.name)
            continue
        aside = [each.name for each in path.iterdir() if each.suffix in _ASIDE]
        if aside:
            raise ClusterRefusedError(
                f"{path / aside[0]}: the broker stopped while it was compacting this log; start the broker again, "
                "then shut it down cleanly"
            )
        found.append(
            KafkaPartition(
                name,
                number,
                path,
                segments,
                max(int(segments[0].stem), starts.get((name, number), 0)),
                committed.get((name, number)),
                (above / _CLEAN).exists(),
            )
        )
    return KafkaDirectory(tuple(found), tuple(passed_over))


def _segments(path: Path) -> tuple[Path, ...]:
    files = [each for each in path.iterdir() if each.is_file()]
    there = {file for file in files if _SEGMENT.fullmatch(file.name)}
    indexed = {file.with_suffix(".log") for file in files if _INDEX.fullmatch(file.name)}
    return tuple(sorted(there | {each for each in indexed if there and each > min(there)}))


def _checkpoint(path: Path) -> dict[tuple[str, int], int]:
    """Kafka's checkpoint files: a version, a number of lines, and `topic partition offset` in each."""
    if not path.exists():
        return {}
    lines = path.read_text("utf-8", errors="replace").splitlines()
    try:
        if lines[0] != _CHECKPOINT_VERSION or len(lines) - 2 != int(lines[1]):
            raise ValueError
        return {(topic, int(index)): int(offset) for topic, index, offset in (line.split() for line in lines[2:])}
    except ValueError, IndexError:
        raise ClusterRefusedError(f"{path} is damaged: start a broker on this directory to rewrite it") from None
