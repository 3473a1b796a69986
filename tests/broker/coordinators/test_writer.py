"""The coordinator's writer appends in order, batches writes, and bounds the load time with snapshots."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from sprawl.broker.coordinators.snapshot import CHUNK_BYTES
from sprawl.broker.coordinators.writer import SNAPSHOT_PAUSE_SECONDS
from sprawl.broker.internal_topics.keyed_log import KeyValue
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.coordinators.writers import NOT_LEADER, journal_of, serving
from tests.broker.groups.fakes import FakeLog, on_virtual_time, settle


class Outcomes:
    def __init__(self) -> None:
        self.seen: list[str] = []

    def of(self, name: str) -> object:
        def done(error: ApiError | None) -> None:
            self.seen.append(name if error is None else f"{name}: {error.code.name}")

        return done


@on_virtual_time
async def test_pending_writes_share_one_append_and_complete_in_order() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log)
    for name in ("first", "second", "third"):
        writer.write([(name.encode(), b"")], outcomes.of(name))  # type: ignore[arg-type]
    task = serving(writer)
    await settle()
    assert log.appends == [3]
    assert outcomes.seen == ["first", "second", "third"]
    task.cancel()


@on_virtual_time
async def test_writer_reports_a_failed_append_and_continues() -> None:
    log, outcomes = FakeLog(), Outcomes()
    log.refuses = [NOT_LEADER]
    writer = journal_of(log)
    task = serving(writer)
    writer.write([(b"k", b"v")], outcomes.of("first"))  # type: ignore[arg-type]
    await settle()
    writer.write([(b"k", b"v")], outcomes.of("second"))  # type: ignore[arg-type]
    await settle()
    assert outcomes.seen == ["first: NOT_COORDINATOR", "second"]
    task.cancel()


@on_virtual_time
async def test_large_backlog_is_split_into_several_appends() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log)
    for number in range(4):
        writer.write([(b"k", bytes(100_000))], outcomes.of(str(number)))  # type: ignore[arg-type]
    task = serving(writer)
    await settle()
    assert log.appends == [2, 2]
    task.cancel()


@on_virtual_time
async def test_deferred_records_are_built_after_earlier_writes_complete() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log)
    writer.write([(b"k", b"v")], outcomes.of("first"))  # type: ignore[arg-type]
    writer.write_built(lambda: [(b"seen", ",".join(outcomes.seen).encode())], outcomes.of("built"))  # type: ignore[arg-type]
    writer.write([(b"k", b"v")], outcomes.of("last"))  # type: ignore[arg-type]
    task = serving(writer)
    await settle()
    assert (b"seen", b"first") in [(key, value) for _, key, value in log.partitions[0]]
    assert outcomes.seen == ["first", "built", "last"]
    task.cancel()


@on_virtual_time
async def test_write_that_fails_to_build_does_not_fail_the_next_one() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log)

    def build() -> Sequence[KeyValue]:
        raise ApiError(ErrorCode.NON_EMPTY_GROUP, "members")

    writer.write_built(build, outcomes.of("built"))  # type: ignore[arg-type]
    writer.write([(b"k", b"v")], outcomes.of("next"))  # type: ignore[arg-type]
    task = serving(writer)
    await settle()
    assert outcomes.seen == ["built: NON_EMPTY_GROUP", "next"]
    task.cancel()


@on_virtual_time
async def test_exception_while_building_records_fails_the_request_and_stops_the_writer() -> None:
    outcomes = Outcomes()
    writer = journal_of(FakeLog())
    task = serving(writer)
    writer.write_built(lambda: [(b"k", str(1 // 0).encode())], outcomes.of("broken"))  # type: ignore[arg-type]
    await settle()
    assert outcomes.seen == ["broken: UNKNOWN_SERVER_ERROR"]
    assert isinstance(task.exception(), ZeroDivisionError)


@on_virtual_time
async def test_closing_the_writer_fails_pending_and_later_writes() -> None:
    log, outcomes = FakeLog(), Outcomes()
    log.gate = asyncio.Event()
    writer = journal_of(log)
    task = serving(writer)
    writer.write([(b"k", b"v")], outcomes.of("in flight"))  # type: ignore[arg-type]
    await settle()
    writer.write([(b"k", b"v")], outcomes.of("queued"))  # type: ignore[arg-type]
    task.cancel()
    await settle()
    writer.close(NOT_LEADER)
    writer.write([(b"k", b"v")], outcomes.of("late"))  # type: ignore[arg-type]
    assert [each.split(":")[0] for each in outcomes.seen] == ["in flight", "queued", "late"]
    assert all(each.endswith("NOT_LEADER_OR_FOLLOWER") for each in outcomes.seen)


@on_virtual_time
async def test_write_is_applied_even_if_its_request_was_cancelled() -> None:
    log, applied = FakeLog(), list[str]()
    writer = journal_of(log)
    task = serving(writer)
    await writer.commit([(b"k", b"v")], lambda: applied.append("first"))
    assert applied == ["first"]
    cancelled = asyncio.create_task(writer.commit([(b"k", b"v")], lambda: applied.append("second")))
    await asyncio.sleep(0)
    cancelled.cancel()
    await settle()
    assert applied == ["first", "second"]
    task.cancel()


@on_virtual_time
async def test_full_write_queue_returns_coordinator_not_available() -> None:
    writer = journal_of(FakeLog())
    writer.check_queue_limit()
    writer.write([(b"k", bytes(17 * 1024 * 1024))], lambda _: None)
    try:
        writer.check_queue_limit()
    except ApiError as refusal:
        assert refusal.code is ErrorCode.COORDINATOR_NOT_AVAILABLE
    else:
        raise AssertionError("17 MiB may not wait")


@on_virtual_time
async def test_writer_snapshots_a_grown_log() -> None:
    log = FakeLog()
    live: dict[bytes, bytes] = {}
    writer = journal_of(log, snapshot_bytes=2_000)
    task = serving(writer, live)
    for number in range(300):
        key, value = f"key-{number % 3}".encode(), f"value {number}".encode()

        def apply(error: ApiError | None, key: bytes = key, value: bytes = value) -> None:
            assert error is None
            live[key] = value

        writer.write([(key, value)], apply)
        await asyncio.sleep(0.1)
    replayed = {key: value for _, key, value in log.replayed()}
    assert replayed == live == {b"key-0": b"value 297", b"key-1": b"value 298", b"key-2": b"value 299"}
    assert len(log.load_offsets[0]) >= 2 and log.load_offsets[0] == sorted(log.load_offsets[0])
    assert len(log.replayed()) < 200
    task.cancel()


@on_virtual_time
async def test_snapshot_does_not_overwrite_concurrent_changes() -> None:
    """Each chunk holds the state of its moment: an older one written later would put offsets back."""
    log = FakeLog()
    live = dict.fromkeys((b"a", b"b", b"c"), bytes(CHUNK_BYTES))
    writer = journal_of(log, snapshot_bytes=0)
    task = serving(writer, live)
    values = iter(range(1000))
    for _ in range(30):
        for key in (b"a", b"b", b"c"):
            value = str(next(values)).encode().ljust(CHUNK_BYTES)

            def apply(error: ApiError | None, key: bytes = key, value: bytes = value) -> None:
                live[key] = value

            writer.write([(key, value)], apply)
            await asyncio.sleep(0)
    await asyncio.sleep(3 * SNAPSHOT_PAUSE_SECONDS)
    assert {key: value for _, key, value in log.replayed()} == live
    assert log.load_offsets
    task.cancel()


@on_virtual_time
async def test_failed_snapshot_does_not_move_the_load_offset_or_block_writes() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log, snapshot_bytes=0)
    task = serving(writer, {b"live": b"state"})
    log.refuses = []
    writer.write([(b"k", b"v")], lambda _: log.refuses.append(NOT_LEADER))
    await asyncio.sleep(3 * SNAPSHOT_PAUSE_SECONDS)
    assert log.load_offsets == {}
    writer.write([(b"k", b"v")], outcomes.of("next"))  # type: ignore[arg-type]
    await asyncio.sleep(3 * SNAPSHOT_PAUSE_SECONDS)
    assert outcomes.seen == ["next"]
    assert log.load_offsets, "the next one succeeds"
    task.cancel()


@on_virtual_time
async def test_snapshot_interval_scales_with_the_size_of_the_live_state() -> None:
    log = FakeLog()
    live = {str(number).encode(): bytes(100) for number in range(100)}
    writer = journal_of(log, snapshot_bytes=100)
    task = serving(writer, live)
    for _ in range(150):
        writer.write([(b"1", bytes(100))], lambda _: None)
        await asyncio.sleep(1)
    assert 1 <= len(log.load_offsets[0]) <= 3, "10,000 bytes live, 15,000 written"
    task.cancel()


@on_virtual_time
async def test_first_write_is_appended_immediately_and_later_writes_are_batched() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log)
    task = serving(writer)
    await settle()
    log.gate = asyncio.Event()
    for name in ("first", "second", "third"):
        writer.write([(name.encode(), b"")], outcomes.of(name))  # type: ignore[arg-type]
    await settle()
    assert outcomes.seen == []
    log.gate.set()
    await settle()
    assert log.appends == [1, 2]
    assert outcomes.seen == ["first", "second", "third"]
    task.cancel()


@on_virtual_time
async def test_write_from_a_callback_is_appended_after_pending_writes() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log)
    task = serving(writer)
    await settle()

    def done(error: ApiError | None) -> None:
        writer.write([(b"third", b"")], outcomes.of("third"))  # type: ignore[arg-type]

    writer.write([(b"first", b"")], done)
    writer.write([(b"second", b"")], outcomes.of("second"))  # type: ignore[arg-type]
    await settle()
    assert [key for _, key, _ in log.partitions[0]] == [b"first", b"second", b"third"]
    assert outcomes.seen == ["second", "third"]
    task.cancel()


@on_virtual_time
async def test_exception_in_a_write_callback_stops_the_writer() -> None:
    writer = journal_of(FakeLog())
    task = serving(writer)
    await settle()
    writer.write([(b"k", b"v")], lambda _: 1 // 0)  # type: ignore[arg-type, return-value]
    await settle()
    assert isinstance(task.exception(), ZeroDivisionError)


@on_virtual_time
async def test_burst_of_writes_gets_its_snapshot_after_the_pause() -> None:
    log = FakeLog()
    writer = journal_of(log, snapshot_bytes=1000)
    task = serving(writer, {b"key": b"value"})
    for _ in range(100):
        await writer.commit([(b"key", b"value")], lambda: None)
        await asyncio.sleep(SNAPSHOT_PAUSE_SECONDS / 200)
    assert len(log.partitions[0]) == 101

    await asyncio.sleep(2 * SNAPSHOT_PAUSE_SECONDS)
    assert len(log.replayed()) == 1
    task.cancel()


@on_virtual_time
async def test_snapshot_that_ends_with_a_full_chunk_repeats_a_record_for_its_load_offset() -> None:
    log = FakeLog()
    live = {b"key": bytes(CHUNK_BYTES)}
    writer = journal_of(log, snapshot_bytes=0)
    task = serving(writer, live)
    await writer.commit(list(live.items()), lambda: None)
    await asyncio.sleep(2 * SNAPSHOT_PAUSE_SECONDS)

    assert log.load_offsets == {0: [1]}
    assert [(key, value) for _, key, value in log.replayed()] == 2 * list(live.items())
    task.cancel()


@on_virtual_time
async def test_next_entry_records_the_load_offset_of_an_empty_snapshot() -> None:
    log = FakeLog()
    writer = journal_of(log, snapshot_bytes=1000)
    task = serving(writer, {})
    await writer.commit([(b"deleted", None)] * 10, lambda: None)
    await asyncio.sleep(2 * SNAPSHOT_PAUSE_SECONDS)
    assert log.load_offsets == {}

    await writer.commit([(b"key", b"value")], lambda: None)
    await writer.commit([(b"key", b"value")], lambda: None)
    assert log.load_offsets == {0: [10]}
    task.cancel()
