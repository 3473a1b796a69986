"""`sprawl accept-loss` keeps every intact record of a damaged log, at its offset."""

import errno
import random
from contextlib import closing
from unittest.mock import patch

import pytest

from sprawl.base.contract.replica_copies import CopyListing
from sprawl.base.runtime.real.keyvalue import RocksStore
from sprawl.storage.cleanup.log_retention import expired
from sprawl.storage.files.damage_markers import mark_no_other_replica
from sprawl.storage.files.intact_runs import scan_segment
from sprawl.storage.files.log_bounds import BoundsFile, LogBounds, TierEnd
from sprawl.storage.files.log_copies import CopySources, broker_copy, store_sources
from sprawl.storage.files.log_start_file import save_tier_start
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.segment import file_name
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl.storage.rebuilder import LogRebuilder
from sprawl.storage.salvage import salvage_logs
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import HEADER_SIZE, Record, build_batch, headers
from sprawl_protocol.transaction_markers import ReadCommitted, TransactionMarker, build_marker
from tests.api_errors import raises_code
from tests.storage.conftest import TOPIC_ID, append, offsets, written
from tools.simulate.planting import Mutant, planted

BATCHES, PER_SEGMENT = 12, 4


async def write(disk):
    """Writes three segments of four batches with two records each, and returns the size of a batch."""
    async with disk.log() as log:
        for number in range(BATCHES):
            if number % PER_SEGMENT == 0:
                log.roll()
            append(log, 2, epoch=3)
            await written(log)
        return log.size_bytes // BATCHES


async def find_damage(disk, *, alone=True):
    async with disk.log() as log:
        log.damage.check_epochs(3)
        if log.damaged is None:
            with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
                await offsets(log)
    if alone:
        mark_alone(disk)


def mark_alone(disk):
    mark_no_other_replica(disk.runtime.files, str(disk.path / "orders-0"), 3)


async def salvage(disk, *, dry_run=False):
    return await salvage_logs(disk.runtime, str(disk.path), dry_run=dry_run)


async def check_sound_without(disk, lost):
    async with disk.log() as log:
        log.damage.check_epochs(3)
        assert log.damaged is None
        assert append(log) == 2 * BATCHES
        assert await offsets(log) == [offset for offset in range(2 * BATCHES + 1) if offset not in lost]
    assert await salvage(disk) == []


@pytest.mark.long
@pytest.mark.parametrize("position", [0, 7, 10, 12, 16, 100], ids="offset offset length epoch magic record".split())
@pytest.mark.parametrize("batch", [0, 3, 5, 11])
async def test_only_the_damaged_batch_is_lost(disk, batch, position):
    size = await write(disk)
    disk.flip(disk.segments[batch // PER_SEGMENT], batch % PER_SEGMENT * size + position)
    await find_damage(disk)
    lost = range(2 * batch, 2 * batch + 2)
    assert [loss.lost for loss in await salvage(disk)] == [[lost]]
    await check_sound_without(disk, lost)


async def write_lookalikes(disk, inner, place):
    """Writes six records, each with batches in its value or in its last header. Returns the size of one."""
    foreign = b"".join(
        build_batch([Record(offset, 1, None, b"foreign")], base_offset=offset, leader_epoch=3) for offset in inner
    )
    record = Record(0, 1000, None, foreign) if place == "value" else Record(0, 1000, None, b"", [("raw", foreign)])
    async with disk.log() as log:
        for _ in range(6):
            batch = memoryview(build_batch([record]))
            log.append(batch, headers(batch), 3, 1000)
            await written(log)
        return log.size_bytes // 6


async def check_only_loss(disk, lost):
    await find_damage(disk)
    assert [loss.lost for loss in await salvage(disk)] == [[range(lost, lost + 1)]]
    async with disk.log() as log:
        assert await offsets(log) == [offset for offset in range(6) if offset != lost]


@pytest.mark.parametrize("position", [8, 11, 16, 30], ids="huge-length length magic timestamp".split())
@pytest.mark.parametrize("inner", [range(3, 4), range(3, 6), range(6)], ids=str)
@pytest.mark.parametrize("damaged", [3, 5])
async def test_batches_inside_a_damaged_value_never_become_records(disk, damaged, inner, position):
    size = await write_lookalikes(disk, inner, "value")
    disk.flip(disk.segments[0], damaged * size + position)
    await check_only_loss(disk, damaged)


@pytest.mark.parametrize("position", [0, 8, 9, 16, 30], ids="offset negative-length length magic timestamp".split())
@pytest.mark.parametrize("damaged", [3, 5])
async def test_batch_in_the_last_header_of_a_damaged_batch_never_becomes_a_record(disk, damaged, position):
    """Unlike a batch in a value, it ends exactly where the next batch starts, or with the file."""
    size = await write_lookalikes(disk, [damaged], "header")
    disk.flip(disk.segments[0], damaged * size + position)
    await check_only_loss(disk, damaged)


def zero(segment, start, stop):
    data = segment.read_bytes()
    segment.write_bytes(data[:start] + bytes(stop - start) + data[stop:])


@pytest.mark.parametrize(
    ("first", "last", "inner", "lost"),
    [
        (5, 5, [5], range(5, 6)),
        (3, 3, [3], range(3, 6)),
        (3, 3, [1, 2, 3], range(3, 6)),
        (3, 3, [4, 5], range(3, 4)),
        (1, 3, [2], range(1, 4)),
    ],
    ids=str,
)
async def test_batches_after_a_destroyed_header_count_only_if_their_offsets_fit(disk, first, last, inner, lost):
    size = await write_lookalikes(disk, inner, "header")
    zero(disk.segments[0], first * size, last * size + HEADER_SIZE)
    await find_damage(disk)
    assert [loss.lost for loss in await salvage(disk)] == [[lost]]
    assert {header.size for _, header in headers(disk.segments[0].read_bytes()) if header.record_count} == {size}


@pytest.mark.parametrize("is_other_damaged", [False, True])
async def test_batch_after_a_destroyed_header_yields_to_the_record_of_another_replica(disk, is_other_damaged):
    size = await write_lookalikes(disk, [3], "header")
    content = disk.segments[0].read_bytes()
    zero(disk.segments[0], 2 * size, 3 * size + HEADER_SIZE)
    await find_damage(disk)

    listing = CopyListing(epochs=((3, 0),), high_watermark=6, end=6)
    other = disk.path / "orders-0" / broker_copy(2, listing) / file_name(0)
    other.parent.mkdir(parents=True)
    other.write_bytes(content)
    if is_other_damaged:
        zero(other, size, 2 * size)
    store_sources(disk.runtime.files, str(disk.path / "orders-0"), CopySources(replicas={2: [listing]}))

    assert [loss.lost for loss in await salvage(disk)] == [[]]
    assert disk.segments[0].read_bytes() == content


async def test_file_that_is_shortened_to_the_end_of_a_value_does_not_prove_the_batches_in_it(disk):
    await write_lookalikes(disk, range(3, 6), "value")
    disk.segments[0].write_bytes(disk.segments[0].read_bytes()[:-1])
    await check_only_loss(disk, 5)


@pytest.mark.parametrize("damaged", [3, 5])
async def test_batches_inside_a_damaged_value_are_not_set_aside_for_an_import(disk, damaged):
    size = await write_lookalikes(disk, range(3, 6), "value")
    disk.flip(disk.segments[0], damaged * size + 30)
    await check_only_loss(disk, damaged)

    set_aside = [path.read_bytes() for path in disk.path.glob("cut.*-stray/orders-0/*.log")]
    assert {header.size for data in set_aside for _, header in headers(data)} == {size}


@pytest.mark.parametrize("next_offset", [1, 5], ids=["contiguous", "gap"])
async def test_checksum_tells_a_wrong_length_from_a_shortened_file(disk, tmp_path, next_offset):
    segment = tmp_path / file_name(0)
    record = Record(0, 1, None, b"value")
    segment.write_bytes(b"".join(build_batch([record], base_offset=offset) for offset in (0, next_offset)))
    disk.flip(segment, 9)
    assert [run.start for run in (await scan_segment(disk.runtime.files, str(segment))).runs] == [next_offset]


async def test_search_that_counts_as_proof_is_noticed(disk):
    where = "sprawl.storage.files.intact_runs:_ChainTracker.add"
    bug = Mutant("a search proves a batch", where, "position == self._boundary or", "True or")
    with planted(bug), pytest.raises(AssertionError):
        await test_batches_inside_a_damaged_value_never_become_records(disk, 3, range(3, 6), 30)


@pytest.mark.parametrize("has_crashed", [False, True])
@pytest.mark.parametrize(("segment", "lost"), [(1, range(8, 16)), (2, range(16, 24))])
async def test_offsets_of_a_missing_segment_are_not_used_again(disk, segment, lost, has_crashed):
    await write(disk)
    if has_crashed:
        await record_bounds(disk)
    disk.segments[segment].unlink()
    await find_damage(disk)
    before = [path.read_bytes() for path in disk.segments]
    preview = await salvage(disk, dry_run=True)
    assert [path.read_bytes() for path in disk.segments] == before
    assert await salvage(disk) == preview
    assert (preview[0].lost, preview[0].may_lack_end) == ([lost], has_crashed and lost.stop == 2 * BATCHES)
    await check_sound_without(disk, lost)


async def test_records_before_the_damage_are_served_whatever_the_size_of_the_read(disk):
    size = await write(disk)
    disk.flip(disk.segments[0], 2 * size + 100)
    async with disk.log() as log:
        assert (await log.reader.read(0, 1 << 20, log.log_end_offset)).next_offset == 4
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
            await log.reader.read(4, 1 << 20, log.log_end_offset)


async def test_log_with_other_replicas_is_left_to_its_repair(disk):
    await write(disk)
    disk.flip(disk.segments[0], 100)
    await find_damage(disk, alone=False)
    assert await salvage(disk) == []


async def record_bounds(disk, *, start=0, first_segment=0, end=2 * BATCHES, **fields):
    bounds_file = BoundsFile(disk.runtime, str(disk.path))
    bounds_file.put(LogBounds(TOPIC_ID, 0, "orders", start=start, first_segment=first_segment, end=end, **fields))
    await bounds_file.store()


@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize("has_placeholders", [True, False])
async def test_log_starts_after_its_lost_oldest_segments(disk, count, has_placeholders):
    await write(disk)
    await record_bounds(disk, start=3)
    disk.forget_index()
    for segment in disk.segments[:count]:
        segment.unlink()
        if has_placeholders:
            segment.touch()
    mark_alone(disk)

    (loss,) = await salvage(disk)

    start = 8 * count
    assert (loss.lost, loss.new_start, int(disk.segments[0].stem)) == ([range(3, start)], start, start)
    bounds_file = BoundsFile(disk.runtime, str(disk.path))
    bounds_file.load()
    assert [(bounds.start, bounds.first_segment) for bounds in bounds_file] == [(start, start)]
    await check_sound_without(disk, range(start))


async def test_log_start_stays_if_older_records_are_in_the_cloud_tier(disk):
    await write(disk)
    await record_bounds(disk, first_segment=8)
    save_tier_start(disk.runtime.files, str(disk.path / "orders-0"), 0)
    disk.segments[0].unlink()
    disk.segments[0].write_bytes(b"")
    mark_alone(disk)

    assert [(loss.lost, loss.new_start) for loss in await salvage(disk)] == [([range(8, 16)], None)]
    async with disk.log() as log:
        assert (log.log_start_offset, log.local_start_offset, log.damaged) == (0, 8, None)


async def test_filled_segment_blocks_neither_retention_nor_timestamp_lookups(disk):
    async with disk.log() as log:
        for timestamp in (1000, 2000, 3000):
            log.roll()
            append(log, timestamp=timestamp, epoch=3)
            await written(log)
    disk.segments[1].write_bytes(b"")
    mark_alone(disk)
    await salvage(disk)

    async with disk.log() as log:
        assert (await log.reader.offset_for_timestamp(1500))[0] == 2
        limits = {"retention_ms": 1000, "retention_bytes": -1, "high_watermark": 3, "log_start_offset": 0}
        assert expired(log.segments.all, now_ms=4001, **limits) == 3


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOMEM])
async def test_unreadable_page_loses_its_batch_but_a_passing_error_loses_nothing(disk, monkeypatch, code):
    async with disk.log() as log:
        for _ in range(BATCHES):
            append(log, 2, size=5000, epoch=3)
        await written(log)
    with closing(disk.runtime.files.open(str(disk.segments[0]))) as file:
        file_type = type(file)
    read = file_type.read

    async def failing_read(file, position, size):
        if position <= 15_000 < position + size:
            raise OSError(code, "read failed")
        return await read(file, position, size)

    mark_alone(disk)
    with monkeypatch.context() as patch:
        patch.setattr(file_type, "read", failing_read)
        if code == errno.EIO:
            assert [loss.lost for loss in await salvage(disk)] == [[range(2, 4)]]
        else:
            with pytest.raises(OSError, match="read failed"):
                await salvage(disk)
    await salvage(disk)
    await check_sound_without(disk, range(2, 4) if code == errno.EIO else ())


@pytest.mark.parametrize("pattern", ["CURRENT", "*.sst"])
async def test_damaged_index_is_removed_except_in_a_dry_run(disk, pattern):
    await write(disk)
    disk.flip(disk.segments[1], 100)
    for path in (disk.path / INDEX_DIRECTORY).glob(pattern):
        disk.flip(path, 10)
    mark_alone(disk)

    preview = await salvage(disk, dry_run=True)
    assert (disk.path / INDEX_DIRECTORY).exists()
    assert await salvage(disk) == preview
    assert not (disk.path / INDEX_DIRECTORY).exists()
    await check_sound_without(disk, range(8, 10))


async def write_transactions(disk, steps):
    """Writes one offset per step: `1` is a record of producer 1, `1c` and `1a` are its markers, and `!` damages it."""
    async with disk.log() as log:
        for offset, step in enumerate(steps):
            if offset % 8 == 0:
                log.roll()
            producer_id = int(step[0])
            if "c" in step or "a" in step:
                batch = build_marker(TransactionMarker("c" in step, 0), producer_id, 0, 1000)
            else:
                records = [Record(0, 1000, b"key", b"value")]
                batch = build_batch(records, producer_id=producer_id, producer_epoch=0, transactional=True)
            log.append(memoryview(batch), headers(batch), 3, now_ms=5000)
            await written(log)

    for segment in disk.segments:
        for position, header in headers(segment.read_bytes()):
            if "!" in steps[header.base_offset]:
                disk.flip(segment, position + header.size - 1)


async def salvage_transactions(disk):
    """Returns the offsets that are not aborted, the spans in doubt, and the producers with an open transaction."""
    async with disk.log():
        pass  # recovery changes the index before the operator runs the command
    bounds_file = BoundsFile(disk.runtime, str(disk.path))
    bounds_file.load()
    bounds_file.unseal_all()  # as after a crash, when the log's end is not known
    await bounds_file.store()
    mark_alone(disk)
    (loss,) = await salvage(disk)

    async with disk.log() as log:
        assert log.damaged is None
        consumer = ReadCommitted(log.aborted_transactions(0, log.log_end_offset))
        data = b"".join(segment.read_bytes() for segment in disk.segments)
        seen = [header for position, header in headers(data) if consumer.sees(data, position, header)]
        visible = [header.base_offset for header in seen if header.record_count]
        return visible, loss.in_doubt, set(log.producers.unstable.open)


@pytest.mark.parametrize(
    ("script", "has_index", "visible", "in_doubt", "running"),
    [
        pytest.param("1 1a! 1 1c", True, [2], [], set(), id="abort before a commit"),
        pytest.param("1 1c! 1 1a", True, [0], [], set(), id="commit before an abort"),
        pytest.param("1 1c!", True, [0], [], set(), id="last marker"),
        pytest.param("1 1! 1", True, [0, 2], [], {1}, id="running transaction"),
        pytest.param("1 2 2!", True, [], [0, 1], set(), id="markers after the lost end"),
        pytest.param("1 1c! 1 1c", False, [2], [0], set(), id="unknown outcome"),
        pytest.param("1 2 2a! 2 2c 1c", False, [3], [0, 1], set(), id="more transactions than lost offsets"),
    ],
)
async def test_lost_markers_are_replaced(disk, script, has_index, visible, in_doubt, running):
    await write_transactions(disk, script.split())
    if not has_index:
        disk.forget_index()
    seen, spans, still_open = await salvage_transactions(disk)
    assert (seen, [span.offsets.start for span in spans], still_open) == (visible, in_doubt, running)


async def test_checkpoint_without_its_aborts_proves_no_commit(disk):
    await write_transactions(disk, ["1", "1a"])
    disk.segments[0].write_bytes(disk.segments[0].read_bytes()[:-1])
    visible, _, running = await salvage_transactions(disk)
    assert (visible, running) == ([], set())


@pytest.mark.long
@pytest.mark.parametrize("also_lost", ["nothing", "index", "middle", "end"])
@pytest.mark.parametrize("seed", range(10))
async def test_random_damage_exposes_no_aborted_record_and_reports_each_hidden_commit(disk, seed, also_lost):
    rng = random.Random(seed)
    steps = [rng.choice("123") + rng.choice(["", "", "", "c", "a"]) for _ in range(29)] + ["1c", "2a", "3c"]
    committed = {
        offset
        for offset, step in enumerate(steps)
        if len(step) == 1 and next(later for later in steps[offset:] if later[:-1] == step).endswith("c")
    }
    lost = set(rng.sample(range(len(steps)), rng.randint(1, 8)))
    await write_transactions(disk, [step + "!" * (offset in lost) for offset, step in enumerate(steps)])
    await record_bounds(disk, end=len(steps))
    if also_lost == "index":
        disk.forget_index()
    elif also_lost != "nothing":
        number = 1 if also_lost == "middle" else 3
        disk.segments[number].unlink()
        lost.update(range(8 * number, 8 * number + 8))

    visible, spans, running = await salvage_transactions(disk)

    in_doubt = {offset for span in spans for offset in span.offsets if steps[offset] == str(span.producer_id)}
    assert (set(visible), running) == (committed - lost - in_doubt, set())
    assert also_lost != "nothing" or not in_doubt


async def test_lost_segments_of_a_tiered_topic_do_not_advance_the_log_start(disk):
    await write(disk)
    disk.segments[0].unlink()
    async with disk.log(remote_storage_enable="true") as log:
        log.damage.permit_salvage(3)

    (loss,) = await salvage(disk)

    assert loss.new_start is None
    async with disk.log(remote_storage_enable="true") as log:
        assert (log.damaged, log.log_start_offset, log.local_start_offset) == (None, 0, 8)


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize(
    ("tier_end", "lost"), [(10, [10, 11, 14, 15]), (12, [14, 15]), (14, [14, 15]), (16, []), (24, []), (30, [])]
)
async def test_local_log_starts_at_the_end_of_a_tier_that_has_damaged_records(disk, tier_end, lost, is_interrupted):
    size = await write(disk)
    for batch in (0, 1, 3):  # offsets 8 to 11, 14 and 15
        disk.flip(disk.segments[1], batch * size + 100)
    await find_damage(disk)
    await record_bounds(disk, is_tiered=True, tier_end=TierEnd(tier_end, 3))
    store_sources(disk.runtime.files, str(disk.path / "orders-0"), CopySources(is_bucket_read=True))
    if is_interrupted:
        with (
            patch("sprawl.storage.log.rebuild._install", side_effect=OSError("cut")),
            pytest.raises(OSError, match="cut"),
        ):
            await salvage(disk)

    losses = await salvage(disk)

    assert [[offset for gap in loss.lost for offset in gap] for loss in losses] == ([] if is_interrupted else [lost])
    end = max(tier_end, 2 * BATCHES)
    async with disk.log(remote_storage_enable="true") as log:
        assert (log.damaged, log.log_start_offset, log.local_start_offset) == (None, 0, tier_end)
        assert append(log, epoch=3) == end
        assert await offsets(log, tier_end) == [offset for offset in range(tier_end, end + 1) if offset not in lost]
        assert log.epochs.entries == ((3, tier_end),)


async def damage_first_batch(disk):
    await write(disk)
    disk.flip(disk.segments[0], 100)
    await find_damage(disk)


async def test_segment_that_reads_differently_twice_is_not_rewritten(disk):
    await damage_first_batch(disk)
    before = disk.segments[0].read_bytes()
    rewrite = LogRebuilder.write

    async def rewrite_with_a_flipped_byte(rebuilder):
        disk.flip(disk.segments[0], -1)
        try:
            await rewrite(rebuilder)
        finally:
            disk.flip(disk.segments[0], -1)

    with patch.object(LogRebuilder, "write", rewrite_with_a_flipped_byte), pytest.raises(OSError, match="two reads"):
        await salvage(disk)
    assert disk.segments[0].read_bytes() == before


async def test_shortage_of_file_descriptors_does_not_discard_the_index(disk):
    await damage_first_batch(disk)
    shortage = OSError(errno.EMFILE, "too many files")
    with patch.object(type(disk.runtime), "open_kv", side_effect=shortage), pytest.raises(OSError, match="too many"):
        await salvage(disk)
    assert (disk.path / INDEX_DIRECTORY).exists()


@pytest.mark.parametrize(
    ("owner", "method", "error"),
    [(RocksStore, "delete_range", OSError(errno.EIO, "lost write")), (ProducerStates, "load", ValueError("truncated"))],
)
async def test_index_that_cannot_be_parsed_or_updated_is_discarded(disk, owner, method, error):
    await damage_first_batch(disk)
    with patch.object(owner, method, side_effect=error):
        await salvage(disk)

    assert not (disk.path / INDEX_DIRECTORY).exists()
    await check_sound_without(disk, range(2))


async def test_batch_with_an_unparsable_header_is_the_only_loss(disk):
    await write(disk)
    disk.flip(disk.segments[0], 23)  # makes the last offset delta negative
    await find_damage(disk)
    await salvage(disk)
    await check_sound_without(disk, range(2))
