"""Records are found across partitions, from both ends, page by page."""

from __future__ import annotations

import base64
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from msgspec import to_builtins

from sprawl.operations.http.asking import ClusterClient
from sprawl.operations.records.record_search import SearchedPartition, SearchOrder, behind, slice_of, take
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.cursor import TopicCursor
from sprawl.records.reading.reader import RecordReader
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl_protocol.batches import headers, stamp
from sprawl_protocol.compression import Codec
from sprawl_protocol.messages import AbortedTransaction, PartitionData
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker
from tests.server.api.asked import RESTRICTED, Asked, asked

READER = RecordReader("t", mask=None, quota=None)
MASKED = {**RESTRICTED, "sprawl_masked_fields": "customers:value.card"}


def records(times: list[int]) -> list[Record]:
    return [Record(at, time, None, f"v{time}".encode()) for at, time in enumerate(times)]


def test_newest_records_of_all_partitions_come_first() -> None:
    some = SearchedPartition(0, 0, 0, 3, matches=records([1, 5, 6])[::-1])
    others = SearchedPartition(1, 0, 0, 2, matches=records([2, 4])[::-1])
    taken, full = take([some, others], SearchOrder.NEWEST, 3)
    assert full
    assert [(partition, record.timestamp) for partition, record in taken] == [(0, 6), (0, 5), (1, 4)]
    assert to_builtins(some.position(SearchOrder.NEWEST, 2)) == {"partition": 0, "offset": 1, "time": 1}
    assert to_builtins(others.position(SearchOrder.NEWEST, 1)) == {"partition": 1, "offset": 1, "time": 2}
    assert to_builtins(others.position(SearchOrder.NEWEST, 2)) == {"partition": 1, "offset": 0}


def test_a_match_waits_for_partitions_that_may_have_earlier_ones() -> None:
    ahead = SearchedPartition(0, 0, 40, 99, reached=10, matches=records([10, 50])[::-1])
    slow = SearchedPartition(1, 0, 70, 99, reached=30)
    taken, full = take([ahead, slow], SearchOrder.NEWEST, 9)
    assert ([record.timestamp for _, record in taken], full) == ([50], False)
    assert behind([ahead, slow], SearchOrder.NEWEST) == [slow]
    slow.reached = 5
    assert [record.timestamp for _, record in take([ahead, slow], SearchOrder.NEWEST, 9)[0]] == [50, 10]


def test_a_slice_tells_how_far_it_came() -> None:
    data = PartitionData(records=build_batch(records(list(range(10)))))
    found = slice_of(READER, READER.batches(data, 2, 8), 0, 3, RecordMatcher(None))
    assert ([each.offset for each in found.matches], found.next_offset) == ([2, 3, 4], 5)
    found = slice_of(READER, READER.batches(data, 2, 8), 0, 100, RecordMatcher(None, "v7"))
    assert ([each.offset for each in found.matches], found.scanned, found.next_offset) == ([7], 6, 8)
    assert (
        slice_of(READER, READER.batches(PartitionData(records=None), 2, 8), 0, 100, RecordMatcher(None)).next_offset
        == 2
    )


def test_only_short_batches_are_searched_on_event_loop() -> None:
    assert StoredBatches(build_batch(records([1, 2]))).is_short
    many = build_batch([Record(at, 1, None, b"equal") for at in range(5000)], compression=Codec.GZIP)
    assert len(many) < 16_384
    assert not StoredBatches(many).is_short


def test_records_of_aborted_transactions_are_left_out() -> None:
    aborted = build_batch(records([1, 2]), producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    marker = build_marker(TransactionMarker(False, 0), 7, 0, 5)
    stamp(marker, 0, 2, 0)
    later = build_batch([Record(3, 9, None, b"kept")], base_offset=3)
    left_out = [AbortedTransaction(producer_id=7, first_offset=0)]
    data = PartitionData(records=b"".join(map(bytes, (aborted, marker, later))), aborted_transactions=left_out)
    assert [each.offset for each in READER.batches(data, 0).records()] == [3]


async def pages(api: Asked, topic: str, **wanted: Any) -> list[list[dict[str, Any]]]:
    """Searches until nothing is left."""
    found = []
    while True:
        status, answer = await api.ask("POST", f"/v1/topics/{topic}/search", wanted)
        assert status == 200, answer
        if answer["records"]:
            found.append(answer["records"])
        if answer["finished"]:
            return found
        wanted = {**wanted, "positions": answer["positions"]}


async def test_a_topic_is_searched_page_by_page(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=3)
        given = [
            {"value": f"order {at}", "key": "Ann" if at % 4 == 0 else None, "partition": at % 3, "timestamp": 1000 + at}
            for at in range(20)
        ]
        await api.ask("POST", "/v1/topics/orders/records", {"records": given})
        newest = await pages(api, "orders", limit=8)
        assert [len(page) for page in newest] == [8, 8, 4]
        assert [each["timestamp"] for page in newest for each in page] == list(range(1019, 999, -1))
        oldest = await pages(api, "orders", limit=7, order="oldest", since=1005)
        assert [each["timestamp"] for page in oldest for each in page] == list(range(1005, 1020))
        [matching] = await pages(api, "orders", contains="aNN", partitions=[0, 1])
        assert [each["timestamp"] for each in matching] == [1016, 1012, 1004, 1000]
        await api.ask("POST", "/v1/topics/orders/records", {"records": [{"value": "ÖL für Öfen", "partition": 2}]})
        [[matching]] = await pages(api, "orders", contains="Öl FüR")
        assert matching["value"] == "ÖL für Öfen"

        _, now = await api.ask("POST", "/v1/topics/orders/search", {"limit": 1})
        follow = {"order": "oldest", "positions": now["ends"]}
        assert (await api.ask("POST", "/v1/topics/orders/search", follow))[1]["records"] == []
        await api.ask("POST", "/v1/topics/orders/records", {"records": [{"value": "new", "partition": 1}]})
        _, answer = await api.ask("POST", "/v1/topics/orders/search", follow)
        assert [each["value"] for each in answer["records"]] == ["new"]
        assert (await api.ask("POST", "/v1/topics/orders/search", {"partitions": [9]}))[0] == 404


@pytest.mark.long
@pytest.mark.parametrize("order", ["newest", "oldest"])
async def test_large_batches_are_read_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, order: str) -> None:
    reads: Counter[int] = Counter()

    read_partition = TopicCursor.read_partition

    async def read(*given: Any, **more: Any) -> tuple[int, PartitionData]:
        start, data = await read_partition(*given, **more)
        reads[headers(data.records or b"")[0][1].base_offset] += 1
        return start, data

    monkeypatch.setattr(TopicCursor, "read_partition", read)
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        for _ in range(3):
            await api.world.produce("orders", 30_000)
        assert await pages(api, "orders", contains="absent", order=order) == []
    assert reads == {0: 1, 30_000: 1, 60_000: 1} if order == "newest" else max(reads.values()) == 1


async def test_a_search_goes_on_with_partitions_whose_leader_was_silent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def silent(_: object) -> frozenset[int]:
        return frozenset({1})

    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=2)
        await api.world.produce("orders", 2, 1)
        for order in ("newest", "oldest"):
            with monkeypatch.context() as hanging:
                hanging.setattr(ClusterClient, "silent", silent)
                _, answer = await api.ask("POST", "/v1/topics/orders/search", {"order": order})
            assert (answer["records"], answer["unavailable"], answer["finished"]) == ([], [0, 1], False)
            wanted = {"order": order, "positions": answer["positions"]}
            _, answer = await api.ask("POST", "/v1/topics/orders/search", wanted)
            assert sorted(each["offset"] for each in answer["records"]) == [0, 1]
            assert (answer["unavailable"], answer["finished"]) == ([], True)


@pytest.mark.long
async def test_answers_of_a_long_search_are_in_order_of_time(tmp_path: Path) -> None:
    """A busy partition has the records of one minute, and a quiet one has a record each minute."""
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=2)
        busy = [{"value": "x" * 900 + str(at % 40), "partition": 0, "timestamp": 60_000 + at} for at in range(4000)]
        quiet = [{"value": f"{at % 2}", "partition": 1, "timestamp": 1000 * at} for at in range(100)]
        for some in (busy[:1000], busy[1000:2000], busy[2000:3000], busy[3000:], quiet):
            assert (await api.ask("POST", "/v1/topics/orders/records", {"records": some}))[0] == 200
        for order in ("newest", "oldest"):
            found = await pages(api, "orders", contains="1", limit=30, order=order)
            times = [each["timestamp"] for page in found for each in page]
            assert len(times) == 13 * 100 + 50
            assert times == sorted(times, reverse=order == "newest")


async def test_records_are_found_by_their_fields(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=2)
        given = [
            {
                "value": {"json": {"customer": ("ada", "eve")[at % 2], "total": 10 * at}},
                "headers": [{"name": "source", "value": "shop" if at < 15 else "phone"}],
                "timestamp": 1000 + at,
                "partition": at % 2,
            }
            for at in range(20)
        ]
        await api.ask("POST", "/v1/topics/orders/records", {"records": given})
        wanted = 'value.customer == "ada" && value.total > 100 && headers.source == "shop"'
        [found] = await pages(api, "orders", filter=wanted)
        assert [each["timestamp"] for each in found] == [1014, 1012]
        [found] = await pages(api, "orders", filter="partition == 1 && offset == 0")
        assert [(each["partition"], each["offset"]) for each in found] == [(1, 0)]
        status, problem = await api.ask("POST", "/v1/topics/orders/search", {"filter": "value.total >"})
        assert (status, problem["detail"]) == (
            400,
            "filter: the filter is not complete: a field or a value is missing before its end",
        )


async def test_masked_fields_can_be_neither_seen_nor_searched(tmp_path: Path) -> None:
    async with asked(tmp_path, **MASKED) as api:
        await api.world.create("customers", partitions=1)
        value = {"json": {"name": "Ada", "card": "4111"}}
        await api.ask("POST", "/v1/topics/customers/records", {"records": [{"value": value}]})
        search = "/v1/topics/customers/search"
        _, found = await api.ask("POST", search, {"filter": 'value.card == "4111"'})
        assert len(found["records"]) == 1, "this caller may alter the topic"

        await api.allow("User:ANONYMOUS", "customers", "read", "describe")
        for probe in ({"filter": 'value.card == "4111"'}, {"filter": 'value contains "411"'}, {"contains": "4111"}):
            assert (await api.ask("POST", search, probe))[1]["records"] == []
        _, found = await api.ask("POST", search, {"filter": 'value.name == "Ada"'})
        read = await api.get("/v1/topics/customers/partitions/0/records")
        for [record] in (found["records"], read["records"]):
            assert record["value"] == '{"name": "Ada", "card": "•••"}'
        assert found["records"][0]["masked"]


async def test_fields_are_masked_by_the_schema_that_the_topic_has_in_its_context(tmp_path: Path) -> None:
    both = "customers:value.card,customers:key.name"
    async with asked(tmp_path, **{**RESTRICTED, "sprawl_masked_fields": both}) as api:
        await api.world.create("customers", partitions=1)
        for subject, name in (("customers-key", "name"), (":.shop:customers-value", "card")):
            schema = {"type": "record", "name": name, "fields": [{"name": name, "type": "string"}]}
            assert await api.register(subject, schema) == 1
        fields = {"key": '{"name": "Ada"}', "value": '{"card": "4111"}'}
        record = {part: {"schema": "1", "text": text} for part, text in fields.items()}
        assert (await api.ask("POST", "/v1/topics/customers/records", {"records": [record]}))[0] == 200
        search = "/v1/topics/customers/search"
        by_both = {"filter": 'key.name == "Ada" && value.card == "4111"'}
        assert len((await api.ask("POST", search, by_both))[1]["records"]) == 1
        await api.allow("User:ANONYMOUS", "customers", "read", "describe")
        read = await api.get("/v1/topics/customers/partitions/0/records")
        _, found = await api.ask("POST", search, {})
        shown = {"key": '{"name": "•••"}', "value": '{"card": "•••"}'}
        assert [{part: each[part] for part in shown} for each in (*read["records"], *found["records"])] == [shown] * 2


async def test_masked_fields_stay_hidden_in_dead_letters(tmp_path: Path) -> None:
    async with asked(tmp_path, **MASKED) as api:
        for name in ("customers", "failed"):
            await api.world.create(name, partitions=1)
        told = {"topic": "customers", "partition": "0", "offset": "7", "exception.message": "bad card 4111"}
        letter = {
            "value": {"json": {"name": "Ada", "card": "4111"}},
            "headers": [{"name": f"__connect.errors.{name}", "value": value} for name, value in told.items()],
        }
        own = {"value": {"json": {"card": "5222"}}}
        await api.ask("POST", "/v1/topics/failed/records", {"records": [letter, own]})
        search = "/v1/topics/failed/search"
        assert len((await api.ask("POST", search, {"contains": "4111"}))[1]["records"]) == 1

        await api.allow("User:ANONYMOUS", "customers", "read", "describe")
        assert (await api.ask("POST", search, {"contains": "4111"}))[1]["records"] == []
        _, found = await api.ask("POST", search, {"order": "oldest"})
        read = await api.get("/v1/topics/failed/partitions/0/records")
        for first, second in (found["records"], read["records"]):
            assert first["value"] == '{"name": "Ada", "card": "•••"}'
            assert {"name": "__connect.errors.topic", "value": "customers"} in first["headers"]
            assert second["value"] == '{"card":"5222"}', "this record has no origin"
        assert [each.get("masked", False) for each in found["records"]] == [True, False]


async def test_dead_letters_have_the_schemas_of_their_original_topic(tmp_path: Path) -> None:
    async with asked(tmp_path, **MASKED) as api:
        for name in ("customers", "failed"):
            await api.world.create(name, partitions=1)
        for subject, name in (("notes-value", "note"), (":.shop:customers-value", "card")):
            schema = {"type": "record", "name": name, "fields": [{"name": name, "type": "string"}]}
            assert await api.register(subject, schema) == 1
        value = {"base64": base64.b64encode(b"\0\0\0\0\1\x084111").decode()}
        letter = {"value": value, "headers": [{"name": "__connect.errors.topic", "value": "customers"}]}
        await api.ask("POST", "/v1/topics/failed/records", {"records": [letter]})
        search = "/v1/topics/failed/search"
        _, found = await api.ask("POST", search, {"filter": 'value.card == "4111"'})
        assert found["records"][0]["decoded"]["value"]["json"] == '{"card": "4111"}'
        await api.allow("User:ANONYMOUS", "customers", "read", "describe")
        read = await api.get("/v1/topics/failed/partitions/0/records")
        assert read["records"][0]["value"] == '{"card": "•••"}'
