"""Decides how records go back to the former source of a promoted topic, so that its consumers there go on.

Pure. The former source gets the batches of each producer as this producer sent them. So it knows them when its topic
becomes the home again, and stores a repeated batch once, whichever node sends it. Batches without a producer id get the
id of a spare producer.

The former source must give each batch the offset that it has here. Writing back ends for a partition at the first batch
for which that is impossible.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from sprawl.links.producer_ids import RANGE, first_producer_id
from sprawl_protocol.batches import HEADER_SIZE, NO_PRODUCER_ID, BatchHeader, headers

_SEQUENCES: Final = 2**31
"""Sequence numbers begin at 0 again behind this number."""


class NoWayBackError(Exception):
    """The former source cannot get the following records at their offsets."""


@dataclass(frozen=True, slots=True)
class LeftBehind:
    """Records that another producer has written to the former source."""

    first: int
    """Offset there of the first of them."""
    count: int | None
    """Their number; None: all from there on."""

    def __str__(self) -> str:
        if self.count is None:
            return f"another producer has written to the former source, from offset {self.first} on"
        last = self.first + self.count - 1
        return f"another producer has written to the former source, at offsets {self.first} to {last}"


def spare_producer(cluster_id: str) -> int:
    """Returns the last of this cluster's producer ids, which no producer gets."""
    return first_producer_id(cluster_id) + RANGE - 1


def next_sequence(last: int) -> int:
    return (last + 1) % _SEQUENCES


def check_way_back(header: BatchHeader, due: int) -> None:
    """Raises `NoWayBackError` unless a producer can write this batch at offset `due`."""
    if header.is_transactional or header.is_control:
        raise NoWayBackError(f"a transaction wrote offset {header.base_offset}, and no producer can write its marker")
    if header.base_offset != due or _is_compacted(header):
        raise NoWayBackError(f"records from offset {due} on were deleted here before they were written back")


def _is_compacted(header: BatchHeader) -> bool:
    return header.record_count != header.last_offset_delta + 1 or header.has_delete_horizon


@dataclass(frozen=True, slots=True)
class LinkedBatch:
    """A batch, here or at the former source."""

    header: BatchHeader
    content: memoryview
    """Its records, perhaps compressed."""

    @property
    def identity(self) -> tuple[int, int, int]:
        return self.header.producer_id, self.header.producer_epoch, self.header.base_sequence


def linked_batches(records: memoryview) -> list[LinkedBatch]:
    return [
        LinkedBatch(header, records[position + HEADER_SIZE : position + header.size])
        for position, header in headers(records)
    ]


def is_copy(theirs: LinkedBatch, ours: LinkedBatch, spare: int) -> bool:
    """Returns True if a batch at the former source is the one that is here at the same offset."""
    there, here = theirs.header, ours.header
    if _is_compacted(there) or _is_compacted(here):
        return True  # this cannot be compared, and was long before
    same_place = (there.base_offset, there.last_offset_delta) == (here.base_offset, here.last_offset_delta)
    return same_place and _is_same(theirs, ours, spare)


def _is_same(theirs: LinkedBatch, ours: LinkedBatch, spare: int) -> bool:
    if theirs.header.producer_id not in (NO_PRODUCER_ID, spare):
        return theirs.identity == ours.identity
    compressed_anew = theirs.header.codec_number != ours.header.codec_number
    return compressed_anew or theirs.content == ours.content


def left_behind(first: int, theirs: Iterable[LinkedBatch], ours: LinkedBatch | None, spare: int) -> LeftBehind:
    """Returns what another producer wrote to the former source from offset `first` on.

    `theirs`: the batches there. `ours`: the batch here at that offset, if there is one. It may be there, too, behind
    the others."""
    if ours is not None:
        for each in theirs:
            if each.header.base_offset > first and each.header.producer_id >= 0 and _is_same(each, ours, spare):
                return LeftBehind(first, each.header.base_offset - first)
    return LeftBehind(first, None)
