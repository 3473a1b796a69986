"""Reads the batches of a delay topic, and builds those that a copier writes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.delays.delay_index import DelayedRecord, DuePlace
from sprawl.partitions.delayed_records import delayed_records
from sprawl.storage.reading import LogRead
from sprawl.storage.transactions import AbortedBatches
from sprawl_protocol.batches import TRANSACTIONAL, BatchHeader, pack_batch
from sprawl_protocol.compression import Codec, compress
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch, content_of, headers, read_varint, records_of, varint

_ORDER: Final = "sprawl.delayed.offset"
"""Header of a record that was moved to the end of the log: the offset that it had first."""
_MOVED: Final = varint(len(_ORDER)) + _ORDER.encode()
_ORDER_DIGITS: Final = 18


def delayed_in(read: LogRead, offset: int, after_ms: int) -> list[DelayedRecord]:
    """Returns the committed records from `offset` on. Raises `ProtocolError`."""
    found = []
    for buffer, position, header in _committed(read):
        content = bytes(content_of(buffer, position, header))
        was_moved = _MOVED in content
        for at, due_ms, rest in delayed_records(content, header, after_ms):
            if at >= offset:
                order, rest = _original(rest) if was_moved else (None, rest)
                place = DuePlace(due_ms, at if order is None else order)
                found.append(DelayedRecord(place, at, header.codec_number, rest))
    return found


def _committed(read: LogRead) -> Iterator[tuple[Buffer, int, BatchHeader]]:
    aborted = AbortedBatches(read.aborted)
    for buffer in read.buffers:
        for position, header in headers(buffer):
            if not header.is_control and aborted.transaction_of(header) is None:
                yield buffer, position, header


def early_copies_of(records: Sequence[DelayedRecord], now_ms: int, producer_id: int, epoch: int) -> bytearray:
    """Returns a batch of copies with the present time, because topics refuse timestamps far in the future."""
    return copies_of([each._replace(place=DuePlace(now_ms, 0)) for each in records], producer_id, epoch)


def copies_of(records: Sequence[DelayedRecord], producer_id: int, epoch: int) -> bytearray:
    """Returns a batch of copies. Their timestamps are their due times."""
    base, codec = records[0].place.due_ms, max(each.codec for each in records)
    content = bytearray()
    for number, record in enumerate(records):
        times = varint(record.place.due_ms - base) + varint(number)
        content += varint(1 + len(times) + len(record.rest))
        content += b"\0"
        content += times
        content += record.rest
    return pack_batch(
        compress(Codec(codec), content) if codec else content,
        base_offset=0,
        leader_epoch=-1,
        attributes=codec | TRANSACTIONAL,
        last_offset_delta=len(records) - 1,
        base_timestamp=base,
        max_timestamp=records[-1].place.due_ms,
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=0,
        record_count=len(records),
    )


def _original(rest: bytes) -> tuple[int | None, bytes]:
    """Returns the first offset of a moved record, and the record as it was before; None for all others."""
    at = 0
    for _ in ("key", "value"):
        size, at = read_varint(rest, at)
        at += max(size, 0)
    count, name_at = read_varint(rest, at)
    if not count or not rest.startswith(_MOVED, name_at):
        return None, rest
    size, value_at = read_varint(rest, name_at + len(_MOVED))
    behind = value_at + size
    if size > _ORDER_DIGITS or not rest[value_at:behind].isdigit():  # a producer's header with this name
        return None, rest
    return int(rest[value_at:behind]), rest[:at] + varint(count - 1) + rest[behind:]


def waiting_in(read: LogRead, offset: int, after_ms: int, copied_until: DuePlace) -> list[tuple[DelayedRecord, Record]]:
    """Returns the records from `offset` on that were not copied, also as they are to be appended again."""
    waiting = {each.offset: each for each in delayed_in(read, offset, after_ms) if each.place > copied_until}
    found = []
    for buffer, position, _ in _committed(read) if waiting else ():
        for record in records_of(buffer, position):
            if record.offset in waiting:
                one = waiting[record.offset]
                header = _ORDER, str(one.place.order).encode()
                if header not in record.headers[:1]:
                    record.headers.insert(0, header)
                found.append((one, record))
    return found


def moved_batch(records: Sequence[Record], codec: int, producer_id: int, epoch: int) -> bytearray:
    return build_batch(
        records,
        compression=Codec(codec),
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=0,
        transactional=True,
    )
