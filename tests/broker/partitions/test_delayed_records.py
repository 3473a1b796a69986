from __future__ import annotations

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.broker.partitions.delayed_records import check_delays, check_deliverable, delayed_records
from sprawl_protocol.errors import ErrorCode, ProtocolError, RecordsRefused
from sprawl_protocol.records import HEADER_SIZE, Record, build_batch, read_header

NOW = 1_790_000_000_000


def due_times(*headers: list[tuple[str, bytes | None]], after_ms: int = 0, timestamp: int = NOW) -> list[int]:
    batch = build_batch([Record(0, timestamp, b"k", b"v", each) for each in headers], base_offset=7)
    found = list(delayed_records(bytes(batch[HEADER_SIZE:]), read_header(batch), after_ms))
    assert [offset for offset, _, _ in found] == list(range(7, 7 + len(headers)))
    check_delays(
        batch[HEADER_SIZE:],
        read_header(batch),
        TopicConfig.of({"sprawl.deliver.after.ms": str(after_ms)}),
    )
    return [due_ms - NOW for _, due_ms, _ in found]


def test_due_time_comes_from_headers_or_the_topic_default() -> None:
    at = ("deliverAt", str(NOW + 5000).encode())
    after = ("deliverAfter", b"7000")
    assert due_times([at], [after], [("x", b"1")], [], after_ms=60) == [5000, 7000, 60, 60]
    assert due_times([at, after], [after, at]) == [7000, 5000], "an application sends on what it received"
    assert due_times([("deliverAt", b"0")]) == [0], "at once, and not so old that retention deletes the copy"


@pytest.mark.parametrize(
    ("header", "reason"),
    [
        (("deliverAt", b"soon"), "decimal digits"),
        (("deliverAfter", b"5s"), "decimal digits, not '5s'"),
        (("deliverAt", b"-1"), "decimal digits"),
        (("deliverAt", None), "decimal digits"),
        (("deliverAt", (NOW + 5000).to_bytes(8, "big")), "decimal digits"),
        (("deliverAt", b"1790000000"), "not in milliseconds since 1970"),
        (("deliverAt", b"17900000000000000"), "decimal digits"),
        (("deliverAfter", b"999999999999"), "exceeds the maximum delay"),
    ],
)
def test_invalid_delay_header_is_rejected(header: tuple[str, bytes | None], reason: str) -> None:
    with pytest.raises(RecordsRefused, match=f"record 1 of the batch: .*{reason}") as refusal:
        due_times([], [header], [], after_ms=60)
    assert refusal.value.code is ErrorCode.INVALID_RECORD
    assert refusal.value.wrong == (1,)


def test_a_delay_needs_a_timestamp() -> None:
    with pytest.raises(RecordsRefused, match="no timestamp"):
        due_times([("deliverAfter", b"5")], timestamp=-1)


@pytest.mark.parametrize(
    "header",
    [
        ("DeliverAt", b"1790000005000"),
        ("deliver_at", b"tomorrow"),
        ("deliver-after", b"0"),
        ("deliverAt ", b"1790000005000"),
        ("deliverAfterMs", b"5"),
        ("x-delay", b"5000"),
        ("x-delay", (5000).to_bytes(4, "big")),
        ("DelaySeconds", b"60"),
        ("delay", b"PT5M"),
        ("AMQ_SCHEDULED_DELAY", b"5000"),
        ("_AMQ_SCHED_DELIVERY", b"1790000005000"),
        ("ScheduledEnqueueTimeUtc", b"2027-01-31T12:00:00Z"),
        ("scheduler-epoch", b"1790000005"),
        ("TIMER_DELIVER_MS", b"1790000005000"),
        ("not_before", b"1790000005"),
        ("run_at", b"1790000005"),
        ("deliverOn", b"1790000005000"),
        ("retry_topic-backoff-timestamp", b"1790000005000"),
        ("publish_time", b"2026-01-01T10:00:00Z"),
        ("runtime", b"python3.11"),
    ],
)
def test_unrecognized_headers_do_not_set_the_due_time(header: tuple[str, bytes | None]) -> None:
    with pytest.raises(RecordsRefused, match=f"record 1 .*{header[0]}.* add deliverAt") as refusal:
        due_times([("deliverAfter", b"0")], [("id", b"7"), header], [])
    assert refusal.value.wrong == (1, 2)
    assert due_times([header, ("deliverAfter", b"70")]) == [70]
    assert due_times([header], [], after_ms=60) == [60, 60]


def test_tombstones_and_moved_records_need_no_delay_header() -> None:
    moved = Record(0, NOW, b"k", b"v", [("sprawl.delayed.offset", b"5")])
    batch = build_batch([moved, Record(1, NOW, b"k", None)])
    check_delays(batch[HEADER_SIZE:], read_header(batch), TopicConfig.of({"cleanup.policy": "compact"}))
    with pytest.raises(RecordsRefused, match="record 1 .* no header"):
        check_delays(batch[HEADER_SIZE:], read_header(batch), TopicConfig.of({}))


@pytest.mark.parametrize(
    ("target", "code"),
    [
        ({"cleanup.policy": "compact"}, ErrorCode.INVALID_RECORD),
        ({"max.message.bytes": "900"}, ErrorCode.MESSAGE_TOO_LARGE),
    ],
)
def test_record_that_the_target_would_reject_is_not_accepted(target, code):
    batch = build_batch([Record(0, NOW, b"key", b"small"), Record(0, NOW, None, bytes(1000))])
    with pytest.raises(RecordsRefused) as error:
        check_deliverable(batch[HEADER_SIZE:], read_header(batch), "target", TopicConfig.of(target))
    assert (error.value.code, error.value.wrong) == (code, (1,))


def test_batch_that_ends_inside_a_record_is_rejected():
    batch = build_batch([Record(0, NOW, b"key", b"value")])
    with pytest.raises(ProtocolError):
        list(delayed_records(bytes(batch[HEADER_SIZE:][:3]), read_header(batch), 0))
