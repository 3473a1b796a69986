"""Transaction markers: the control batches that end a producer's transaction in a partition (KIP-98).

A marker is a batch with one record. Its key holds a version and the type, 0 for an abort and 1 for a commit. Its value
holds a version and the epoch of the transaction coordinator that wrote the marker.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from sprawl_protocol.batches import HEADER_SIZE, BatchHeader, read_header, with_records
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.messages import AbortedTransaction
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch, records_of, varint

_KEY: Final = struct.Struct(">hh")
_KEY_LENGTH: Final = varint(_KEY.size)
_VALUE: Final = struct.Struct(">hi")
_ABORT: Final = 0
_COMMIT: Final = 1


@dataclass(frozen=True, slots=True)
class TransactionMarker:
    commit: bool
    coordinator_epoch: int


def build_marker(marker: TransactionMarker, producer_id: int, producer_epoch: int, timestamp_ms: int) -> bytearray:
    """Returns a marker batch whose offset and leader epoch are not assigned yet."""
    key = _KEY.pack(0, _COMMIT if marker.commit else _ABORT)
    value = _VALUE.pack(0, marker.coordinator_epoch)
    return build_batch(
        [Record(0, timestamp_ms, key, value)],
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        transactional=True,
        control=True,
    )


def as_abort_marker(batch: Buffer) -> bytearray:
    """Returns a copy of a commit marker that aborts the transaction, with the same size, offset and timestamp."""
    record = bytes(batch[HEADER_SIZE:]).replace(
        _KEY_LENGTH + _KEY.pack(0, _COMMIT), _KEY_LENGTH + _KEY.pack(0, _ABORT), 1
    )
    return with_records(batch, read_header(batch), [record], 1)


def read_marker(buf: Buffer, pos: int, header: BatchHeader) -> TransactionMarker | None:
    """Reads the control batch at `pos`. Returns None if it ends no transaction, or if compaction has emptied it.

    Raises `ProtocolError`.
    """
    if not header.record_count:
        return None
    record = next(records_of(buf, pos))
    try:
        _, kind = _KEY.unpack_from(record.key or b"")
        if kind not in (_ABORT, _COMMIT):
            return None
        _, coordinator_epoch = _VALUE.unpack_from(record.value or b"")
    except struct.error as error:
        raise ProtocolError(f"the transaction marker at offset {header.base_offset} is truncated: {error}") from None
    return TransactionMarker(kind == _COMMIT, coordinator_epoch)


class ReadCommitted:
    """Hides control batches and aborted transactions from a read_committed consumer of one partition.

    It must receive every batch, in log order.
    """

    def __init__(self, aborted: Iterable[AbortedTransaction] | None) -> None:
        """Takes the aborted transactions of a Fetch response. A read_uncommitted consumer receives none."""
        self._ahead = sorted(
            ((transaction.first_offset, transaction.producer_id) for transaction in aborted or ()), reverse=True
        )
        self._aborting: set[int] = set()
        """Producers whose aborted transaction is open at the present batch."""

    def sees(self, batches: Buffer, position: int, header: BatchHeader) -> bool:
        """Returns whether the next batch is visible, meaning neither a control batch nor aborted.

        Raises `ProtocolError`.
        """
        while self._ahead and self._ahead[-1][0] <= header.last_offset:
            self._aborting.add(self._ahead.pop()[1])
        if header.is_control:
            marker = read_marker(batches, position, header)
            if marker is not None and not marker.commit:
                self._aborting.discard(header.producer_id)
            return False
        return not (header.is_transactional and header.producer_id in self._aborting)
