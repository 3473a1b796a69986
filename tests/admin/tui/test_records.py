"""The record browser on a real broker: paging, following, searching and exporting."""

from __future__ import annotations

import asyncio
import json
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner
from textual.widgets import Input

from sprawl.admin import cli
from sprawl.admin.session import Session, Target, run
from sprawl.admin.tui import record_browser, record_selection
from sprawl.admin.tui.cells import Tone
from sprawl.admin.tui.pane import LiveView
from sprawl.admin.tui.record_selection import RecordSelection
from sprawl.admin.tui.record_window import MAX_ROWS
from sprawl.admin.tui.view import ClusterAccess
from sprawl.admin.tui.views.export import ExportView
from sprawl.admin.tui.views.messages import MessagesView, place_of
from sprawl.operations.records import record_reading
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_writing import Writer
from sprawl.records.schemas.record_filter import FilterError
from sprawl.testing import Cluster
from sprawl_protocol.compression import Codec
from sprawl_protocol.messages import FetchResponse
from tests.admin.tui.pilot import cluster_access, screens
from tools.harness.server import call
from tools.harness.waiting import eventually

COUNT = 4500
FIRST_MS = 1_767_225_600_000  # 2026-01-01T00:00:00Z
ODD = [
    RecordLine(b"0", b'{"note":"%s","customer":"Margaret Lee","price":19.90}' % (b"lorem " * 9000), (), 0, 1),
    RecordLine(b"1", b"\x1b[31mred\r\n", (("trace", b"c0ffee"), ("trace", None)), 0, 2),
    RecordLine(b"2", b"\x00\xff", (("\udc80", b"\xfe"),), 0, 3),
    RecordLine(b"3", None, (), 0, 4),
    RecordLine(b"4", '{"base64": "👩\u200d💻\u2028"}'.encode(), (), 0, 5),
]


def numbered(numbers: range) -> list[RecordLine]:
    return [RecordLine(b"%d" % n, b'{"n":%d}' % n, (), n % 3, FIRST_MS + n) for n in numbers]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    async def fill(session) -> None:
        for first in range(0, COUNT, 450):
            await Writer(session, "orders", Codec.NONE).write(numbered(range(first, first + 450)))
        await Writer(session, "odd", Codec.NONE).write(ODD)

    with Cluster(1, in_memory=True, log_retention_ms=-1) as running:
        for topic in ("orders", "odd", "copy", "busy"):
            running.create_topic(topic, partitions=3)
        run(Target((running.bootstrap_servers,), 30.0), fill)
        yield running


async def settle(live: LiveView, access: ClusterAccess) -> Sequence[int]:
    """Fetches as the screen does until nothing more is due, and returns the keys of the loaded records."""
    while True:
        live.view.observe_cursor(live.listing.place)
        live.update(content := await live.view.fetch(access))
        if not content.is_partial:
            return [int(row.cells[3]) for row in content.rows]


def admin(cluster: Cluster, *words: str, given: bytes | None = None) -> bytes:
    result = CliRunner().invoke(cli.app, [*words, "-b", cluster.bootstrap_servers], input=given)
    assert result.exit_code == 0, result.output
    return result.stdout_bytes


@pytest.mark.parametrize(
    ("place", "first"), [("earliest", 0), ("700", 2100), ("-10", 4470), ("2026-01-01T00:00:01Z", 1000)]
)
async def test_every_start_merges_the_partitions_by_time(cluster: Cluster, place: str, first: int, monkeypatch) -> None:
    monkeypatch.setattr(record_selection, "_MAX_CONCURRENCY", 2)  # the first step then reads only some partitions
    monkeypatch.setattr(record_browser, "STEP_SECONDS", 0)
    async with cluster_access(cluster.bootstrap_servers) as access:
        live = LiveView(MessagesView("orders", place=place_of(place)))
        assert (await settle(live, access))[:30] == list(range(first, first + 30))
        assert live.listing.cursor == 0


@pytest.mark.long
@pytest.mark.parametrize("query", ["", "partition < 2"])
async def test_paging_in_both_directions_misses_and_repeats_nothing(cluster: Cluster, query: str) -> None:
    expected = [n for n in range(COUNT) if not query or n % 3 < 2]
    async with cluster_access(cluster.bootstrap_servers) as access:
        live = LiveView(MessagesView("orders", place=place_of("700"), query=query))
        keys = await settle(live, access)
        for edge in (0, -1, 0):
            while keys[edge] != expected[edge]:
                live.listing.go(edge % len(keys))
                selected = keys[edge]
                keys = await settle(live, access)
                assert keys == expected[expected.index(keys[0]) :][: len(keys)]
                assert keys[live.listing.cursor] == selected != keys[edge]
                assert len(keys) <= MAX_ROWS


async def test_a_live_view_samples_all_partitions_and_counts_what_it_skips(cluster: Cluster) -> None:
    async with cluster_access(cluster.bootstrap_servers) as access:
        live = LiveView(MessagesView("busy"))
        assert await settle(live, access) == []

        await Writer(access.session, "busy", Codec.NONE).write([*numbered(range(3)), *numbered(range(3, 3000, 3))])
        keys = await settle(live, access)
        assert Counter(key % 3 for key in keys) == {0: 498, 1: 1, 2: 1}
        assert keys[live.listing.cursor] == 2997
        assert live.summary.tone is Tone.WARNING
        assert "502" in live.content.notes[0].text

        for _ in range(2):
            live.listing.go(0)
            keys = await settle(live, access)
        assert sorted(keys) == [0, 1, 2, *range(3, 3000, 3)]


@pytest.mark.parametrize(
    ("topic", "query", "keys"),
    [
        ("odd", "lee margaret", [0]),
        ("odd", '"lee margaret"', []),
        ("odd", "trace C0FFEE", [1]),
        ("odd", '!red !"margaret lee" !2', [3, 4]),
        ("orders", "value.n < 2 || value.n == 4000", [0, 1, 4000]),
    ],
)
async def test_a_search_finds_what_its_command_finds(cluster: Cluster, topic: str, query: str, keys: list[int]) -> None:
    async with cluster_access(cluster.bootstrap_servers) as access:
        live = LiveView(MessagesView(topic, query=query))
        assert await settle(live, access) == keys
        assert live.summary.tone is Tone.GOOD

    printed = await asyncio.to_thread(admin, cluster, *shlex.split(live.view.command), "--format", "json")
    assert [int(json.loads(line)["key"]) for line in printed.splitlines()] == keys


@pytest.mark.parametrize(("query", "position"), [("valu.n == 1", 0), ("value.n ==", 10), ('timestamp > "soon"', 12)])
def test_an_invalid_filter_has_a_position(query: str, position: int) -> None:
    with pytest.raises(FilterError) as raised:
        RecordSelection.parse("orders", None, query)
    assert raised.value.position == position


async def test_a_large_record_is_not_kept_but_can_be_opened(cluster: Cluster) -> None:
    async with cluster_access(cluster.bootstrap_servers) as access:
        live = LiveView(MessagesView("odd", query="margaret"))
        await settle(live, access)
        row = live.listing.current
        assert row.source == (("odd", 0), 0)
        assert "Margaret" in row.cells[4]
        assert '  "price": 19.90' in (await live.view.open(row).fetch(access)).body


async def test_an_export_is_produced_back_unchanged(cluster: Cluster, tmp_path: Path) -> None:
    async with cluster_access(cluster.bootstrap_servers) as access:
        for name, selection in (("all", RecordSelection("odd")), ("one", RecordSelection("odd", 0, offset=1))):
            await settle(LiveView(ExportView(selection, str(tmp_path / name))), access)
            exported = (tmp_path / name).read_bytes()
            await asyncio.to_thread(admin, cluster, "topic", "produce", "copy", "--format", "json", given=exported)
        copies = await record_reading.Reader(access.session, {("copy", 0): 0}, committed=True).take(10)

    assert [replace(RecordLine.of(copy), partition=0, timestamp=copy.timestamp) for _, copy in copies] == [*ODD, ODD[1]]
    with pytest.raises(ValueError, match="exists"):
        ExportView(RecordSelection("odd"), str(tmp_path / "all"))


@pytest.mark.long
async def test_keys_correct_stop_continue_and_export_a_search(cluster: Cluster, monkeypatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    async with screens(cluster.bootstrap_servers, first="messages orders") as hands:
        await hands.shows('{"n":4499}')
        await hands.press("slash", *"key<", "enter")
        await hands.shows("     ▼")

        with monkeypatch.context() as endless:
            endless.setattr(record_browser.RecordSearch, "next_page", lambda *_: asyncio.sleep(0.3, []))
            await hands.press("2", "enter")
            await hands.shows("searching")
            await hands.press("escape")
            await hands.shows("stopped")
        await hands.press("r")
        await hands.until(lambda: hands.keys == ["orders-0@0", "orders-1@0"], "the search continues")

        await hands.press("x")
        await hands.until(lambda: isinstance(hands.app.focused, Input), "it asks for a name")
        await hands.press("enter")
        await hands.shows("exported 2 records")
        assert (tmp_path / "orders.jsonl").read_text().count("\n") == 2
        await hands.press("escape", "escape", "g")
        await hands.shows('{"n":2}')


def test_topic_consume_merges_partitions_and_keeps_escape_sequences(cluster: Cluster, monkeypatch) -> None:
    monkeypatch.setattr(record_reading, "FETCHED_BYTES", 100)  # a response then has one batch of one partition
    assert admin(cluster, "topic", "consume", "orders").split() == [line.value for line in numbered(range(COUNT))]
    assert b"\x1b[31mred" in admin(cluster, "topic", "consume", "odd")


@pytest.mark.long
async def test_an_offline_partition_makes_a_search_incomplete_until_it_returns(tmp_path: Path) -> None:
    async with Cluster(3, log_retention_ms=-1) as cluster, cluster_access(cluster.node(1).address) as access:
        cluster.create_topic("orders", 3, 1)
        await Writer(access.session, "orders", Codec.NONE).write(numbered(range(9)))
        victim = max((cluster.leader("orders", index) for index in range(3)), key=lambda node: node.id)
        victim.kill()

        live = LiveView(MessagesView("orders", query="value.n >= 0"))
        assert len(await settle(live, access)) < 9
        assert live.summary.tone is Tone.WARNING
        export = LiveView(ExportView(RecordSelection("orders"), str(tmp_path / "all")))
        await settle(export, access)
        assert export.summary.tone is Tone.BAD
        assert not (tmp_path / "all").exists()

        async def is_complete() -> bool:
            return sorted(await settle(live, access)) == list(range(9)) and live.summary.tone is Tone.GOOD

        victim.start()
        await eventually(is_complete, 60)


def test_words_match_the_decoded_fields_of_a_record_with_a_schema(cluster: Cluster) -> None:
    schema = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
    call(
        int(cluster.schema_registry_url.rpartition(":")[2]),
        "POST",
        "/subjects/typed-value/versions",
        {"schema": json.dumps(schema)},
    )
    cluster.create_topic("typed")
    admin(cluster, "topic", "produce", "typed", "--value-schema", "topic", given=b'{"id":4711}\n{"id":5}\n')
    assert admin(cluster, "topic", "consume", "typed", "--contains", "4711") == b'{"id":4711}\n'


async def test_a_batch_that_is_cut_off_as_by_apache_kafka_is_ignored(cluster: Cluster, monkeypatch) -> None:
    ask = Session.ask

    async def with_cut_batch(*arguments, **options):
        response = await ask(*arguments, **options)
        for topic in response.responses if isinstance(response, FetchResponse) else ():
            for partition in topic.partitions:
                records = bytes(partition.records or b"")
                partition.records = records + records[:65]
        return response

    monkeypatch.setattr(Session, "ask", with_cut_batch)
    async with cluster_access(cluster.bootstrap_servers) as access:
        assert await settle(LiveView(MessagesView("odd")), access) == [0, 1, 2, 3, 4]
    assert len((await asyncio.to_thread(admin, cluster, "topic", "consume", "orders")).split()) == COUNT
