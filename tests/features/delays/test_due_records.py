"""Operators list the due records of a delay topic on a real node, and deliver them early."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest

from sprawl.base.contract.deliveries import DueHour, DuePartition
from sprawl.base.wire.client import ClientError
from sprawl.features.delays.copy_producer import CopyProducer
from sprawl.features.delays.feature import DelaysFeature
from sprawl.features.delays.routes import combine_responses
from sprawl.records.reading.batches import StoredBatches
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode, RecordsRefused
from sprawl_protocol.records import Record, build_batch
from tests.features.delays.delay_topics import DUE, FAR, HOUR, create, delaying, produce, send, until, waiting
from tests.node.alerts.staged import holding
from tests.server.api.asked import Asked, asked


async def delivered(api: Asked, count: int) -> list[str]:
    await waiting(api, 0)
    path = "/v1/topics/orders/partitions/0/records?offset=0"
    return [each["value"] for each in (await until(api, path, lambda found: len(found["records"]) >= count))["records"]]


async def test_waiting_records_are_counted_by_hour_and_delivered_on_demand(tmp_path: Path) -> None:
    async with delaying(tmp_path, "compact") as api:
        await send(api, (b"a", b"old", FAR), (b"b", b"b", FAR + HOUR), (b"c", b"c", FAR + 5), (b"d", b"d", FAR))
        await send(api, (b"a", b"new", FAR + 9), (b"d", None, FAR))
        found = await waiting(api, 3)
        assert found["hours"] == [{"from": FAR, "records": 2}, {"from": FAR + HOUR, "records": 1}]
        assert (await api.get(f"{DUE}?limit=1"))["later"] == 1
        metrics, labels = api.world.values(), '{topic="later",partition="0"}'
        assert (metrics[f"sprawl_delayed_records{labels}"], metrics[f"sprawl_delayed_late_seconds{labels}"]) == (3, 0)

        assert await api.ask("POST", DUE) == (200, found)
        assert await delivered(api, 3) == ["b", "c", "new"]
        await send(api, (b"e", b"e", FAR))
        await waiting(api, 1)
        assert await api.get("/v1/groups") == [], "the copier's progress is no group with a lag"
        assert (await api.get("/v1/topics/later"))["delivers_to"] == "orders"
        assert (await api.ask("GET", "/v1/topics/orders/due"))[0] == 409


async def test_records_wait_for_a_target_that_is_gone_and_the_alert_says_why(tmp_path: Path) -> None:
    async with delaying(tmp_path) as api:
        assert (await api.get(DUE))["problems"] == [], "the answer waits until a new topic is counted"
        await api.world.delete("orders")
        await send(api, (b"a", b"kept", 0))
        await until(api, DUE, lambda found: found["records"] and found["late_seconds"] and found["problems"])
        (alert,) = holding("SprawlDeliveryLate", api.world.built[0].feature(DelaysFeature))
        assert "'orders' was deleted: create it again" in alert.text
        await api.world.create("orders")
        assert await delivered(api, 1) == ["kept"]
        assert not holding("SprawlDeliveryLate", api.world.built[0].feature(DelaysFeature))


async def test_deleted_records_are_not_delivered(tmp_path: Path) -> None:
    async with delaying(tmp_path) as api:
        await send(api, (b"a", b"deleted", FAR), (b"b", b"kept", FAR))
        await waiting(api, 2)
        partition = api.world.built[0].records.partitions.find("later", 0)
        assert partition is not None
        partition.delete_records(1)
        await waiting(api, 1)
        await api.ask("POST", DUE)
        assert await delivered(api, 1) == ["kept"]


async def test_a_new_delay_topic_with_an_old_name_begins_anew(tmp_path: Path) -> None:
    async with delaying(tmp_path) as api:
        await send(api, (b"a", b"first", 0), (b"b", b"deleted", FAR))
        await until(api, "/v1/topics/orders/partitions", lambda found: found[0]["next_offset"])
        await api.world.delete("later")
        await create(api)
        await send(api, (b"a", b"second", 1_000_000_000_000))
        assert await delivered(api, 2) == ["first", "second"]


async def test_delay_topics_need_rights(tmp_path: Path) -> None:
    async with delaying(tmp_path) as api:
        for topic in ("orders", "later"):
            await api.allow("User:ANONYMOUS", topic, "describe")
        await waiting(api, 0)
        assert (await api.ask("POST", DUE))[0] == 403
        status, problem = await api.ask("POST", "/v1/topics", {"name": "x", "configs": {"sprawl.deliver.to": "orders"}})
        assert (status, problem["detail"]) == (403, "User:ANONYMOUS is not authorized to WRITE to orders.")


async def uncommitted(api: Asked) -> list[Record]:
    """Returns the records of the target as a consumer with Java's default isolation gets them."""
    partition = api.world.built[0].records.partitions.find("orders", 0)
    read = await partition.read(0, 1 << 20, partition.high_watermark, minimum_one=True)
    return list(StoredBatches(b"".join(read.buffers)).records())


async def alter_target(api: Asked, settings: dict[str, str]) -> None:
    status, answer = await api.ask("PATCH", "/v1/topics/orders/configs", settings)
    assert status < 300, answer


@pytest.mark.parametrize("step", ["_commit_progress", "_produce", "_end"])
async def test_errors_that_pass_deliver_nothing_twice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    codes = (ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.NOT_COORDINATOR, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    refusals = [ApiError(code, "for a moment") for code in codes]
    lost_answers = [ClientError("the answer is lost")]
    request = getattr(CopyProducer, step)

    async def failing(*arguments: Any) -> None:
        if refusals:
            raise refusals.pop()
        await request(*arguments)
        if lost_answers:
            raise lost_answers.pop()

    monkeypatch.setattr(CopyProducer, step, failing)
    async with delaying(tmp_path) as api:
        await send(api, (b"a", b"once", 0))
        assert await delivered(api, 1) == ["once"]
        await send(api, (b"a", b"next", 0))
        await delivered(api, 2)
        assert [record.value for record in await uncommitted(api)] == [b"once", b"next"]


@pytest.mark.parametrize("settings", [{}, {"retention.ms": "-1", "message.timestamp.before.max.ms": str(24 * HOUR)}])
async def test_a_long_overdue_record_gets_the_time_of_its_delivery(tmp_path: Path, settings: dict[str, str]) -> None:
    async with delaying(tmp_path) as api:
        await alter_target(api, {"retention.ms": str(7 * 24 * HOUR), **settings})
        now_ms = api.world.runtime.clock.wall_ms()
        await send(api, (b"a", b"days", now_ms - 8 * 24 * HOUR), (b"b", b"hour", now_ms - HOUR))
        await delivered(api, 2)
        days, hour = await uncommitted(api)
        assert days.timestamp >= now_ms
        assert hour.timestamp == now_ms - HOUR


@pytest.mark.parametrize(
    ("policy", "record", "name", "strict", "lenient", "reason"),
    [
        ("delete", (None, b"kept"), "cleanup.policy", "compact", "delete", "has no key"),
        ("delete", (b"k", b"kept" * 500), "max.message.bytes", "1000", "9000", "max.message.bytes is 1000"),
        ("compact", (b"k", b"kept" * 500), "max.message.bytes", "1000", "9000", "max.message.bytes is 1000"),
    ],
    ids=["no key", "too large", "compacted"],
)
async def test_a_record_that_the_target_has_come_to_refuse_holds_back_no_other(
    tmp_path: Path, policy: str, record: tuple[bytes | None, bytes], name: str, strict: str, lenient: str, reason: str
) -> None:
    async with delaying(tmp_path, policy) as api:
        await send(api, (b"a", b"before", FAR), (*record, FAR), (b"b", b"behind", FAR))
        await waiting(api, 3)
        await alter_target(api, {name: strict})
        await api.ask("POST", DUE)
        due = await until(api, DUE, lambda due: due["records"] == 1 and due["problems"])
        assert reason in due["problems"][0]["problem"]
        (alert,) = holding("SprawlDeliveryLate", api.world.built[0].feature(DelaysFeature))
        assert reason in alert.text
        await alter_target(api, {name: lenient})
        await api.ask("POST", DUE)
        await delivered(api, 3)
        copies = await uncommitted(api)
        assert [copy.value for copy in copies] == [b"before", b"behind", record[1]]
        assert copies[2].headers == []


@pytest.mark.parametrize("newer", [b"newer", None], ids=["replaced", "cancelled"])
@pytest.mark.parametrize("moment", ["at the refusal", "before the append", "after the append"])
async def test_a_refused_record_never_replaces_a_newer_one_of_its_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moment: str, newer: bytes | None
) -> None:
    write = CopyProducer.write
    unsent = [(b"k", newer, FAR + 1)]

    async def send_at(now: str) -> None:
        if now == moment and unsent:
            await send(api, unsent.pop())

    async def write_beside_a_producer(producer: CopyProducer, topic: Any, build: Any) -> int:
        await send_at("before the append" if topic.name == "later" else "")
        try:
            offset = await write(producer, topic, build)
        except RecordsRefused:
            await send_at("at the refusal")
            raise
        await send_at("after the append" if topic.name == "later" else "")
        return offset

    monkeypatch.setattr(CopyProducer, "write", write_beside_a_producer)
    async with delaying(tmp_path, "compact") as api:
        await send(api, (b"k", b"old" * 500, FAR), (b"b", b"behind", FAR))
        await waiting(api, 2)
        await alter_target(api, {"max.message.bytes": "1000"})
        await api.ask("POST", DUE)
        await until(api, "/v1/topics/orders/partitions", lambda partitions: partitions[0]["next_offset"])
        await waiting(api, 1 if newer else 0)
        await alter_target(api, {"max.message.bytes": "9000"})
        await api.ask("POST", DUE)
        expected = [b"behind", newer] if newer else [b"behind"]
        await delivered(api, len(expected))
        assert [copy.value for copy in await uncommitted(api)] == expected


async def test_records_that_are_refused_for_two_reasons_are_all_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = CopyProducer.write
    refusals = [RecordsRefused(ErrorCode.INVALID_RECORD, reason, (0,)) for reason in ("first", "second")]

    async def refusing(producer: CopyProducer, topic: Any, build: Any) -> int:
        if topic.name == "orders" and refusals:
            raise refusals.pop()
        return await write(producer, topic, build)

    monkeypatch.setattr(CopyProducer, "write", refusing)
    async with delaying(tmp_path, "compact") as api:
        await send(api, (b"a", b"a", 0), (b"b", b"b", 0), (b"c", b"c", 0))
        await until(api, DUE, lambda due: "rejects 2 of the partition's records" in str(due["problems"]))
        await api.ask("POST", DUE)
        assert await delivered(api, 3) == ["c", "a", "b"]


@pytest.mark.parametrize(
    ("settings", "record", "codec", "code"),
    [
        ({"cleanup.policy": "compact"}, (None, b"v"), Codec.NONE, ErrorCode.INVALID_RECORD),
        ({"max.message.bytes": "1000"}, (b"k", bytes(1000)), Codec.NONE, ErrorCode.MESSAGE_TOO_LARGE),
        ({"max.message.bytes": "1000"}, (b"k", bytes(900)), Codec.NONE, ErrorCode.NONE),
        ({"max.message.bytes": "1000"}, (b"k", bytes(100_000)), Codec.ZSTD, ErrorCode.NONE),
        (
            {"max.message.bytes": "1000", "compression.type": "uncompressed"},
            (b"k", bytes(100_000)),
            Codec.ZSTD,
            ErrorCode.MESSAGE_TOO_LARGE,
        ),
    ],
    ids=["no key", "too large", "fits", "fits compressed", "too large as stored"],
)
async def test_a_delay_topic_takes_only_what_its_target_takes(
    tmp_path: Path, settings: dict[str, str], record: tuple[bytes | None, bytes], codec: Codec, code: ErrorCode
) -> None:
    async with delaying(tmp_path) as api:
        await alter_target(api, settings)
        now_ms = api.world.runtime.clock.wall_ms()
        batch = build_batch([Record(0, now_ms, b"k", b"good"), Record(1, now_ms, *record)], compression=codec)
        answer = await produce(api, batch)
        assert answer.error_code == code
        if code:
            assert "record 1 of the batch could not be delivered to orders" in answer.error_message
            assert [error.batch_index for error in answer.record_errors] == [1]
        else:
            assert len(await delivered(api, 2)) == 2


async def test_many_small_records_fit_a_target_with_small_batches(tmp_path: Path) -> None:
    async with delaying(tmp_path, "compact") as api:
        await alter_target(api, {"max.message.bytes": "400"})
        batch = build_batch([Record(0, api.world.runtime.clock.wall_ms(), bytes([key]), b"", []) for key in range(50)])
        assert (await produce(api, batch)).error_code == 0
        assert len(await delivered(api, 50)) == 50


def test_a_partition_that_is_not_counted_is_named() -> None:
    counted = DuePartition(0, 2, [(FAR, 2)], 0.0, "")
    found = combine_responses("orders", {0: counted, 1: DuePartition(1, None, [(FAR, 2)], None, "")}, 3, 10)
    assert (found.records, found.hours, found.late_seconds) == (2, [DueHour(FAR, 2)], None)
    assert [each.problem for each in found.problems] == [
        "not counted: still being read",
        "not counted: its leader does not respond",
    ]


@pytest.mark.long
@pytest.mark.parametrize("is_deleted", [False, True])
async def test_damaged_store_is_rebuilt_and_delivers_each_record_once(tmp_path: Path, is_deleted: bool) -> None:
    async with delaying(tmp_path) as api, asyncio.timeout(15):
        await send(api, (b"a", b"a", api.world.runtime.clock.wall_ms()))
        await delivered(api, 1)
        await send(api, (b"b", b"b", FAR))
        await waiting(api, 1)
        service = api.world.built[0].feature(DelaysFeature).service
        assert service is not None and service._store is not None
        if is_deleted:
            shutil.rmtree(service._path)
            with pytest.raises(OSError):
                service._store.flush()
        else:
            service._store.flush()
            (table,) = await asyncio.to_thread(lambda: list(Path(service._path).glob("*.sst")))
            table.write_bytes(bytes(table.stat().st_size))

        await send(api, (b"c", b"c", FAR + 1))
        await until(api, "/v1/events", lambda events: "delays.rocksdb" in str(events))
        await waiting(api, 2)
        await api.ask("POST", DUE)
        assert await delivered(api, 3) == ["a", "b", "c"]


async def test_a_key_is_accepted_only_in_the_partition_where_every_client_cancels_it(tmp_path: Path) -> None:
    async with asked(tmp_path, transaction_state_log_num_partitions="1") as api:
        await api.world.create("orders", partitions=3)
        await create(api, "compact")

        async def post(value: str | None, **fields: int) -> tuple[int, Any]:
            record = {"key": "order-1", "value": value, "headers": [{"name": "deliverAt", "value": str(FAR)}]}
            return await api.ask("POST", "/v1/topics/later/records", {"records": [record | fields]})

        _, (position,) = await post("pay")
        other = (position["partition"] + 1) % 3
        for value in ("pay later", None):
            assert (await post(value, partition=other))[1]["error"] == "INVALID_RECORD"
        await waiting(api, 1)
        assert (await post(None))[0] == 200
        await waiting(api, 0)

        assert (await api.ask("PATCH", "/v1/topics/later/configs", {"sprawl.deliver.key.check": "false"}))[0] < 300
        assert (await post("pay", partition=other))[0] == 200
