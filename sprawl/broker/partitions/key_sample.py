"""Finds the most frequent keys among the newest records of a partition, for hotspots and for the verdicts of groups."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial
from hashlib import blake2b
from typing import Final

from sprawl.base.contract.hotspots import SampledKey
from sprawl.base.runtime.cooperative import InThread
from sprawl.broker.partitions.partition import Partition
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import ReadBudget
from sprawl.records.reading.mask_rules import HIDDEN, MaskRules
from sprawl.records.reading.subjects import origins_of
from sprawl_protocol.records import Record, headers

_RECORDS: Final = 500
_PLACES: Final = 5
"""Number of positions to sample. Producers write runs of one key, so a single position would mislead."""
_READ_BYTES: Final = 128 * 1024
_CONTENT_BYTES: Final = 2 * 1024 * 1024
"""Limits per sampled position: stored and decompressed bytes."""
_FEWEST: Final = 20
_MAX_KEYS: Final = 3
_KEY_BYTES: Final = 1024
_HEADER_BYTES: Final = 8 * 1024
_SHOWN_BYTES: Final = 100


async def frequent_keys(partition: Partition, in_thread: InThread, newest: int = 0) -> list[SampledKey]:
    """Samples the `newest` records, or at least 500. Returns the key with the most records first, and no key if there
    are too few records. Raises `ApiError`, `ProtocolError`."""
    end = partition.high_watermark
    start = max(end - max(newest, _RECORDS), partition.log.log_start_offset)
    stride = max(1, -((start - end) // _PLACES))
    counts = _KeyCounts()
    for offset in range(start, end, stride):
        read = await partition.read(offset, _READ_BYTES, end, minimum_one=True)
        batches = b"".join(read.buffers)
        base = next((min(header.base_offset, offset) for _, header in headers(batches)), offset)
        first = base + (offset - base) % _RECORDS  # skipping 5,000 records of a batch took 70 ms
        await in_thread(partial(counts.add, StoredBatches(batches, first, first + stride)))
    return counts.maximum()


def key_text(key: bytes) -> str:
    return key[:_SHOWN_BYTES].decode(errors="backslashreplace")


def shown_key(key: SampledKey, rules: Sequence[str]) -> str:
    """Returns the text of a key whose reader is not known yet, so the masked key of a dead letter is hidden from all.

    The masks of the key's own topic are applied later, for each reader."""
    if key.headers is None:
        return HIDDEN if rules else key_text(key.key)
    origins = origins_of(Record(0, -1, key.key, None, list(key.headers)))
    return HIDDEN if MaskRules(rules, may_alter=lambda _: False).hides_key(origins) else key_text(key.key)


class _KeyCounts:
    """Counts by digest, because keys may be large."""

    def __init__(self) -> None:
        self._records: Counter[bytes] = Counter()
        self._bytes: Counter[bytes] = Counter()
        self._keys: dict[bytes, SampledKey] = {}

    def add(self, batches: StoredBatches) -> None:
        for record in ReadBudget(_CONTENT_BYTES, _RECORDS // _PLACES).fitting(batches.records()):
            if not isinstance(record, Record):
                continue
            digest = b"" if record.key is None else blake2b(record.key, digest_size=16).digest()
            self._records[digest] += 1
            self._bytes[digest] += 1 + len(record.key or b"") + len(record.value or b"")
            if record.key is not None and digest not in self._keys:
                is_small = sum(64 + len(name) + len(value or b"") for name, value in record.headers) <= _HEADER_BYTES
                kept = [(name, bytes(value or b"")) for name, value in record.headers] if is_small else None
                self._keys[digest] = SampledKey(bytes(record.key[:_KEY_BYTES]), kept, 0.0, 0.0)

    def maximum(self) -> list[SampledKey]:
        if self._records.total() < _FEWEST:
            return []
        leading = (digest for counts in (self._records, self._bytes) for digest, _ in counts.most_common(_MAX_KEYS))
        keys = {digest: self._keys[digest] for digest in leading if digest}
        for digest, key in keys.items():
            key.records_share = self._records[digest] / self._records.total()
            key.bytes_share = self._bytes[digest] / self._bytes.total()
        return list(keys.values())
