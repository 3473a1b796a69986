"""Values count whatever their transaction, their codec, and the pieces in which their file is read."""

import pytest

from sprawl.base.config.formats import KeySettings
from sprawl.base.contract.stored_keys import StoredKeyQuery
from sprawl.features.erasure.findings import KeyFindings, SearchedFile
from sprawl.records.reading.reader import RecordReader
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch

RECORDS = [Record(0, 0, b"k", b""), Record(1, 0, b"other", b"\x02k"), Record(2, 0, b"k", None)]


async def searched(listings, files):
    findings = KeyFindings(1, RecordReader("t", mask=None, quota=None), StoredKeyQuery("t", b"k", [], 1), KeySettings())

    async def listing():
        return listings.pop(0) if listings else files

    async def pieces(name):
        if name not in files:
            raise FileNotFoundError(name)
        for start in range(0, len(files[name]), 7):
            yield files[name][start : start + 7]

    await findings.search_each(
        listing, lambda name: findings.search_pieces(SearchedFile("disk", 0, name), pieces(name))
    )
    result = findings.result()
    return sum(values.records for values in result.values), result.unsearched


@pytest.mark.parametrize("codec", Codec)
async def test_value_of_an_undecided_transaction_counts(codec):
    batch = build_batch(
        RECORDS, compression=codec, transactional=True, producer_id=1, producer_epoch=0, base_sequence=0
    )
    assert await searched([], {"a": bytes(batch) * 2}) == (2, [])


async def test_file_that_is_renamed_twice_is_found():
    assert await searched([["a"], ["b"]], {"c": bytes(build_batch(RECORDS))}) == (1, [])


@pytest.mark.parametrize("content", [bytes(build_batch(RECORDS))[:-1], bytes(100), b"\xff" * 100])
async def test_unreadable_file_is_named(content):
    _, (gap,) = await searched([], {"a": content})
    assert "a cannot be read" in gap


async def test_a_highly_compressed_batch_is_searched_in_small_steps():
    steps = []

    async def in_thread(step):
        steps.append(step)
        return step()

    reader = RecordReader("t", mask=None, quota=None, in_thread=in_thread)
    findings = KeyFindings(1, reader, StoredKeyQuery("t", b"k", [], 1), KeySettings())
    batch = build_batch([Record(offset, 0, b"k", bytes(100_000)) for offset in range(200)], compression=Codec.ZSTD)
    await findings.search_batches(SearchedFile("disk", 0, "a"), batch)
    assert [values.records for values in findings.result().values] == [200]
    assert len(steps) >= 20, "a step decompresses at most about 1 MiB"
