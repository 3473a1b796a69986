"""A query reads topics that exceed its memory, and stops early only if its LIMIT is filled."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from sprawl.features.sql import query_process, temporary_files, topic_reading
from sprawl.features.sql.conversation import QueryError
from sprawl.features.sql.messages import ParseQuery
from sprawl.features.sql.temporary_files import TemporaryFiles
from sprawl.features.tables.converter.refitting import rows_of_file
from tests.features.sql.asking import send_to_process
from tests.features.sql.authoring import Author, answer
from tests.features.sql.topics import TimedTopic
from tests.features.tables.rows import write


@pytest.fixture
def spilled(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[bytes]]:
    """Leaves a query memory for a few rows, and collects the contents of its temporary files."""
    contents, inodes = [], {}
    on_disk = TemporaryFiles.on_disk

    def recorded(files: TemporaryFiles, content: memoryview) -> str:
        path = on_disk(files, content)
        assert os.stat(path).st_nlink == 0, "no other process can open it"
        contents.append(bytes(content))
        inodes[path] = os.stat(path).st_ino
        return path

    monkeypatch.setattr(TemporaryFiles, "on_disk", recorded)
    monkeypatch.setattr(query_process, "record_bytes", lambda _: 20_000)
    monkeypatch.setattr("sprawl.features.tables.converter.record_columns._CHUNK_RECORDS", 70)
    yield contents
    assert not any(os.path.exists(path) and os.stat(path).st_ino == inode for path, inode in inodes.items())


def topic_of(values: list[dict], topic: TimedTopic | None = None) -> TimedTopic:
    topic = topic or TimedTopic([])
    for at, value in enumerate(values):
        topic.partitions[0].append([json.dumps(value).encode()], key=b"key-%d" % (at % 10), timestamp=at)
        topic.times[0].append(at)
    return topic


async def test_rows_beyond_the_memory_follow_changes_of_their_columns(tmp_path: Path, spilled: list[bytes]) -> None:
    values = [{"n": at, "who": {"id": 1}, "text": "x" * 100} for at in range(1000)]
    values[500] |= {"n": 500.5}
    values[700] |= {"who": {"id": 1, "age": 7}, "late": 3, "never": None}
    query = "SELECT count(*), sum(n), sum(who.id), sum(who.age), sum(late), count(never) FROM orders"
    rows, report = await answer(query, topic_of(values), Author(), tmp_path)
    assert (rows, report.warnings()) == ([[1000, 499_500.5, 1000, 7, 3, 0]], [])
    assert len(spilled) > 3


async def test_values_without_fields_are_counted_in_temporary_files(tmp_path: Path, spilled: list[bytes]) -> None:
    topic = topic_of([[1] if at % 100 == 50 else {"n": 1} for at in range(1000)])
    _, report = await answer("SELECT sum(n) FROM orders", topic, Author(), tmp_path)
    assert (report.rows.without_fields, report.is_partial, bool(spilled)) == (10, True, True)


async def test_temporary_files_have_no_masked_values(tmp_path: Path, spilled: list[bytes]) -> None:
    topic = topic_of([{"n": at, "card": "secret"} for at in range(500)])
    author = Author(["orders:value.card", "orders:key"])
    rows, _ = await answer("SELECT n, card FROM latest(orders) ORDER BY n", topic, author, tmp_path)
    assert rows == [[at, "•••"] for at in range(490, 500)]
    stored = str([batch.to_pylist() for content in spilled for batch in rows_of_file(content)])
    assert ("•••" in stored, "secret" in stored, "key-" in stored) == (True, False, False)


async def test_upserts_inherit_values_across_temporary_files(tmp_path: Path, spilled: list[bytes]) -> None:
    topic = topic_of([{"n": at, "text": f"text {at}"} for at in range(5)])
    await write(topic, tmp_path)
    omitted = "__debezium_unavailable_value"
    topic_of([{"n": at, "text": f"text {at}" if 5 <= at < 10 else omitted} for at in range(500)], topic)
    author = Author(sprawl_table_mode="upsert")
    rows, report = await answer("SELECT n, text FROM latest(orders) ORDER BY n", topic, author, tmp_path)
    assert (rows, report.is_partial, bool(spilled)) == ([[490 + at, f"text {at}"] for at in range(10)], False, True)


async def test_query_fails_without_disk_space(
    tmp_path: Path, spilled: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(temporary_files, "_DISK_SHARE", 0)
    with pytest.raises(QueryError, match="a quarter of its free space"):
        await answer("SELECT sum(n) FROM orders", topic_of([{"n": 1}] * 500), Author(), tmp_path)


async def test_limit_reads_older_records_only_if_needed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_reading, "_FIRST_RECORDS", 50)
    topic = topic_of([{"n": 0, "old": 1}, *({"n": at} for at in range(1, 400))])
    rows, report = await answer("SELECT n FROM orders LIMIT 10", topic, Author(), tmp_path)
    assert (len(rows), report.records <= 150, report.left_out, report.warnings()) == (10, True, 0, [])
    assert "which fill the LIMIT" in report.summary()
    for query, expected in {
        "SELECT n FROM orders WHERE n IN (3, 399) LIMIT 2": [[3], [399]],
        "SELECT old FROM orders WHERE old = 1 LIMIT 1": [[1]],
    }.items():
        rows, report = await answer(query, topic, Author(), tmp_path)
        assert (sorted(rows), report.records, report.stopped_at_limit) == (expected, 400, False)


def test_only_a_limit_on_independent_rows_is_pushed_down() -> None:
    process = query_process.QueryProcess()
    for query, limit in {
        "FROM t LIMIT 10": 10,
        "SELECT decode(kafka.key), unnest(items), n + 1 FROM t WHERE upper(a) LIKE 'A%' LIMIT 3": 3,
        "FROM t LIMIT 0": None,
        "FROM t LIMIT 10 PERCENT": None,
        "FROM t LIMIT 10 OFFSET 5": None,
        "FROM t ORDER BY n LIMIT 1": None,
        "FROM latest(t) LIMIT 1": None,
        "FROM t USING SAMPLE 5 LIMIT 1": None,
        "FROM t JOIN u USING (n) LIMIT 1": None,
        "FROM t WHERE n > (SELECT avg(n) FROM u) LIMIT 1": None,
        "SELECT DISTINCT n FROM t LIMIT 1": None,
        "SELECT count(*) FROM t LIMIT 1": None,
        "SELECT geomean(n) FROM t LIMIT 1": None,
        "SELECT n FROM t GROUP BY ALL LIMIT 1": None,
        "SELECT sum(n) OVER () FROM t LIMIT 1": None,
        "SELECT sum(n) FROM (FROM t LIMIT 1)": None,
    }.items():
        assert {use.limit for use in send_to_process(process, ParseQuery(query)).tables} == {limit}, query
