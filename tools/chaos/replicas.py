"""Compares the replicas of a topic batch by batch, on the disks of stopped brokers.

A replica may end earlier because it stopped earlier, or start later because of the cloud tier. The range that two
replicas share must be identical. A flipped bit that was never read is counted, but is not an error.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from struct import Struct

_BATCH_PREFIX = Struct(">qi")
"""A batch's base offset, and the length of the rest."""


@dataclass(frozen=True, slots=True)
class Flip:
    segment: Path
    at: int
    """The position of the byte in the segment."""
    bit: int
    byte: int
    """Value of the byte after the fault."""

    @property
    def is_unrepaired(self) -> bool:
        try:
            with self.segment.open("rb") as file:
                file.seek(self.at)
                return file.read(1) == bytes([self.byte])
        except FileNotFoundError:
            return False


@dataclass(frozen=True, slots=True)
class ReplicaBatch:
    offset: int
    content: bytes
    segment: Path
    position: int

    def covers(self, flip: Flip) -> bool:
        return flip.segment == self.segment and self.position <= flip.at < self.position + len(self.content)


@dataclass(slots=True)
class Comparison:
    problems: list[str] = field(default_factory=list)
    unread: int = 0
    """The number of unrepaired flipped bits."""


def compare(directories: Iterable[Path], topic: str, flips: Iterable[Flip] = ()) -> Comparison:
    copies: dict[str, list[Path]] = {}
    for data in directories:
        for partition in sorted(data.rglob(f"{topic}-*")):
            if partition.is_dir() and any(partition.glob("*.log")):
                copies.setdefault(partition.name, []).append(partition)
    comparison = Comparison()
    known = list(flips)
    unread: set[Flip] = set()
    for name, replicas in sorted(copies.items()):
        first, *others = replicas
        for other in others:
            for one, two in _aligned_batches(batches(first), batches(other)):
                if (one.offset, one.content) == (two.offset, two.content):
                    continue
                flipped = {flip for flip in known if one.covers(flip) or two.covers(flip)}
                unread |= flipped
                if flipped and one.offset == two.offset and len(one.content) == len(two.content):
                    continue
                if not flipped:
                    comparison.problems.append(_difference(name, one, two))
                break  # from here on they may be out of step
    comparison.unread = len(unread)
    return comparison


def _aligned_batches(
    one: Iterator[ReplicaBatch], other: Iterator[ReplicaBatch]
) -> Iterator[tuple[ReplicaBatch, ReplicaBatch]]:
    """Pairs batches from the first offset that both replicas have."""
    first, second = next(one, None), next(other, None)
    if first is None or second is None:
        return
    while first is not None and first.offset < second.offset:
        first = next(one, None)
    while first is not None and second is not None and second.offset < first.offset:
        second = next(other, None)
    if first is not None and second is not None:
        yield first, second
        yield from zip(one, other, strict=False)


def _difference(name: str, one: ReplicaBatch, two: ReplicaBatch) -> str:
    if one.offset != two.offset:
        return f"{name}: {one.segment} has batch {one.offset} where {two.segment} has batch {two.offset}"
    return f"{name}: batch {one.offset} of {one.segment} is not the same in {two.segment}"


def batches(partition: Path) -> Iterator[ReplicaBatch]:
    """Yields batches in order, without a torn end."""
    for segment in sorted(partition.glob("*.log")):
        content = segment.read_bytes()
        position = 0
        while position + _BATCH_PREFIX.size <= len(content):
            offset, length = _BATCH_PREFIX.unpack_from(content, position)
            end = position + _BATCH_PREFIX.size + length
            if length <= 0 or end > len(content):
                break
            yield ReplicaBatch(offset, content[position:end], segment, position)
            position = end
