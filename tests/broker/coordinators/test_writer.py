"""The journal: in order, many at once, and not for ever growing."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence

from sprawl.broker.coordinators.writer import TRIM_DELAY_SECONDS, CoordinatorWriter
from sprawl.broker.internal_topics.keyed_log import KeyValue
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.fakes import EPOCH, FakeLog, on_virtual_time, settle

NOT_LEADER = ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "moved")


def journal_of(log: FakeLog, snapshot_bytes: int = 10**9) -> CoordinatorWriter:
    return CoordinatorWriter(log, "topic", 0, EPOCH, snapshot_bytes)


def serving(writer: CoordinatorWriter, live: dict[bytes, bytes] | None = None) -> asyncio.Task[None]:
    def snapshot() -> Iterator[Sequence[KeyValue]]:
        for key in list(live or {}):
            if live and key in live:
                yield [(key, live[key])]

    return asyncio.create_task(writer.run(snapshot))


class Outcomes:
    def __init__(self) -> None:
        self.seen: list[str] = []

    def of(self, name: str) -> object:
        def done(error: ApiError | None) -> None:
            self.seen.append(name if error is None else f"{name}: {error.code.name}")

        return done


@on_virtual_time
async def test_pending_journal_entries_share_one_append_and_complete_in_order() -> None:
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
async def test_journal_reports_failed_append_and_continues() -> None:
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
async def test_a_large_backlog_is_split() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log)
    for number in range(4):
        writer.write([(b"k", bytes(100_000))], outcomes.of(str(number)))  # type: ignore[arg-type]
    task = serving(writer)
    await settle()
    assert log.appends == [2, 2]
    task.cancel()


@on_virtual_time
async def test_records_that_depend_on_the_state_are_made_when_all_before_them_is_done() -> None:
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
async def test_journal_entry_that_fails_to_build_does_not_fail_next_one() -> None:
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
async def test_a_bug_in_a_decision_refuses_the_request_and_ends_the_journal() -> None:
    outcomes = Outcomes()
    writer = journal_of(FakeLog())
    task = serving(writer)
    writer.write_built(lambda: [(b"k", str(1 // 0).encode())], outcomes.of("broken"))  # type: ignore[arg-type]
    await settle()
    assert outcomes.seen == ["broken: UNKNOWN_SERVER_ERROR"]
    assert isinstance(task.exception(), ZeroDivisionError)


@on_virtual_time
async def test_closing_journal_fails_pending_and_later_entries() -> None:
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
async def test_a_decision_is_applied_even_if_its_request_was_cancelled() -> None:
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
async def test_journal_refuses_entries_if_its_queue_is_full() -> None:
    writer = journal_of(FakeLog())
    writer.check_room()
    writer.write([(b"k", bytes(17 * 1024 * 1024))], lambda _: None)
    try:
        writer.check_room()
    except ApiError as refusal:
        assert refusal.code is ErrorCode.COORDINATOR_NOT_AVAILABLE
    else:
        raise AssertionError("17 MiB may not wait")


@on_virtual_time
async def test_journal_writes_snapshot_and_trims_grown_log() -> None:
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
    replayed = {key: value for _, key, value in log.partitions[0]}
    assert replayed == live == {b"key-0": b"value 297", b"key-1": b"value 298", b"key-2": b"value 299"}
    assert len(log.trims) >= 2 and log.trims == sorted(log.trims)
    assert len(log.partitions[0]) < 200, "the log was not trimmed"
    task.cancel()


@on_virtual_time
async def test_journal_snapshot_does_not_overwrite_concurrent_changes() -> None:
    """Each chunk holds the state of its moment: an older one written later would put offsets back."""
    log = FakeLog()
    live = {b"a": b"old", b"b": b"old", b"c": b"old"}
    writer = journal_of(log, snapshot_bytes=0)
    task = serving(writer, live)
    values = iter(range(1000))
    for _ in range(30):
        for key in (b"a", b"b", b"c"):
            value = str(next(values)).encode()

            def apply(error: ApiError | None, key: bytes = key, value: bytes = value) -> None:
                live[key] = value

            writer.write([(key, value)], apply)
            await asyncio.sleep(0)
    await asyncio.sleep(3 * TRIM_DELAY_SECONDS)
    assert {key: value for _, key, value in log.partitions[0]} == live
    assert log.trims
    task.cancel()


@on_virtual_time
async def test_a_snapshot_that_fails_costs_nothing_but_itself() -> None:
    log, outcomes = FakeLog(), Outcomes()
    writer = journal_of(log, snapshot_bytes=0)
    task = serving(writer, {b"live": b"state"})
    log.refuses = []
    writer.write([(b"k", b"v")], lambda _: log.refuses.append(NOT_LEADER))
    await asyncio.sleep(3 * TRIM_DELAY_SECONDS)
    assert log.trims == []
    writer.write([(b"k", b"v")], outcomes.of("next"))  # type: ignore[arg-type]
    await asyncio.sleep(3 * TRIM_DELAY_SECONDS)
    assert outcomes.seen == ["next"]
    assert log.trims, "the next one succeeds"
    task.cancel()


@on_virtual_time
async def test_a_large_live_state_is_not_written_again_for_every_little_growth() -> None:
    log = FakeLog()
    live = {str(number).encode(): bytes(100) for number in range(100)}
    writer = journal_of(log, snapshot_bytes=100)
    task = serving(writer, live)
    for _ in range(150):
        writer.write([(b"1", bytes(100))], lambda _: None)
        await asyncio.sleep(1)
    assert 1 <= len(log.trims) <= 3, "10,000 bytes live, 15,000 written"
    task.cancel()


@on_virtual_time
async def test_first_journal_entry_is_appended_at_once_and_later_entries_in_one_batch() -> None:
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
async def test_journal_entry_written_by_callback_follows_pending_entries() -> None:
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
async def test_a_bug_behind_a_lone_entry_ends_the_journal_and_not_the_log() -> None:
    writer = journal_of(FakeLog())
    task = serving(writer)
    await settle()
    writer.write([(b"k", b"v")], lambda _: 1 // 0)  # type: ignore[arg-type, return-value]
    await settle()
    assert isinstance(task.exception(), ZeroDivisionError)


@on_virtual_time
async def test_burst_stays_readable_for_a_second_and_is_then_compacted_without_further_writes() -> None:
    log = FakeLog()
    writer = journal_of(log, snapshot_bytes=1000)
    task = serving(writer, {b"key": b"value"})
    for _ in range(100):
        await writer.commit([(b"key", b"value")], lambda: None)
        await asyncio.sleep(TRIM_DELAY_SECONDS / 200)
    assert len(log.partitions[0]) == 101

    await asyncio.sleep(2 * TRIM_DELAY_SECONDS)
    assert len(log.partitions[0]) == 1
    task.cancel()
