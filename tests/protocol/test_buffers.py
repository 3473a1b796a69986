"""Small batches are copied, and large ones are shared, with the same results."""

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.storage.log.tail import MemoryBudget, Tail
from sprawl_protocol.batches import check_crc, read_header, stamp_max_timestamp, stamped
from sprawl_protocol.buffers import SMALL_BYTES
from sprawl_protocol.produced import check_records, read_produced
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.work_limit import WorkLimit

NOW = 1_700_000_000_000


def read_only_view(batch):
    return memoryview(bytes(batch))


def through_the_tail(batch):
    stored, header, _ = check_records(batch, read_produced(batch), TopicConfig().append_rules, NOW, WorkLimit())
    tail = Tail(MemoryBudget(1 << 20))
    tail.append(2**40, 2**40 + 1, header.max_timestamp, stamped(stored, 2**40, 7))
    return tail.newest(2**40, 2**40 + 1, 1 << 20)


@pytest.mark.parametrize("claimed_ms", [NOW, NOW - 1])
@pytest.mark.parametrize("size", [0, SMALL_BYTES - 80, SMALL_BYTES, 5 * SMALL_BYTES])
@pytest.mark.parametrize("kind", [bytes, bytearray, memoryview, read_only_view])
def test_stored_batch_is_identical_for_every_buffer_type(kind, size, claimed_ms):
    batch = build_batch([Record(0, NOW, b"k", b"v" * size)])
    checked_part = bytes(batch[16:])
    stamp_max_timestamp(batch, 0, read_header(batch), claimed_ms)
    stored = through_the_tail(kind(batch))
    header = read_header(stored)
    assert (header.base_offset, header.partition_leader_epoch, header.size) == (2**40, 7, len(batch))
    assert check_crc(stored, 0, header)
    assert stored[16:] == checked_part


def test_a_large_batch_reaches_its_reader_without_a_copy():
    request = build_batch([Record(0, NOW, b"k", bytes(SMALL_BYTES))])
    assert through_the_tail(memoryview(request)).obj is request
