"""Records as compaction reads them: the same as `records_of` finds, in a loop or as columns."""

from __future__ import annotations

import random

import pytest
from hypothesis import given, settings

from sprawl_protocol.contents import FEW_RECORDS
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.keyed_records import keyed_records, with_times_from
from sprawl_protocol.records import Record, build_batch, records_of
from tests.protocol import crafting
from tests.protocol.crafting import NOW, around, changed, content


def check(records: list[Record]) -> None:
    batch = build_batch(records)
    data, base, at = content(batch), records[0].timestamp, 0
    for some in keyed_records(data, len(records)):
        part = records[at : at + len(some.keys)]
        assert some.keys == [record.key for record in part]
        assert [(base + time - record.timestamp) % 2**64 for time, record in zip(some.times, part, strict=True)] == [
            0 for _ in part
        ]
        assert some.offsets == list(range(at, at + len(part)))
        assert some.tombstones == [n for n, record in enumerate(part) if record.value is None]
        at += len(part)
    assert at == len(records)
    later = around(bytes(with_times_from(data, len(records), 1000)), len(records))
    moved = list(records_of(changed(later, base_timestamp=base - 1000 if base > 1000 - 2**63 else base)))
    if base > 1000 - 2**63:
        assert moved == list(records_of(batch))


@given(records=crafting.batches_of_records)
@settings(max_examples=60)
def test_keys_times_and_tombstones_are_found(records: list[Record]) -> None:
    check(records)


@pytest.mark.long
@pytest.mark.parametrize("widest", [100, 20_000])
def test_keys_and_tombstones_are_found_in_a_large_batch(widest: int) -> None:
    rng = random.Random(5)
    check(
        [
            Record(
                0,
                NOW + rng.randrange(5000),
                rng.choice([None, b"", b"key", rng.randbytes(200)]),
                rng.choice([None, b"", rng.randbytes(rng.randrange(widest))]),
                [("name", b"value")] * rng.randrange(3),
            )
            for _ in range(5000)
        ]
    )


@pytest.mark.parametrize("count", [3, FEW_RECORDS + 3])
def test_malformed_records_raise_protocol_error(count: int) -> None:
    data = content(build_batch([Record(0, NOW, b"key", b"value")] * count))
    for wrong in (data[:-1], data + b"\0", data[:4] + b"\x7f" + data[5:], b""):
        with pytest.raises(ProtocolError):
            list(keyed_records(wrong, count))
