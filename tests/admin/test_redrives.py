"""A redrive sends each dead letter once, also if it is repeated, interrupted, or run twice at the same time."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.records import dead_letters
from sprawl.operations.records.redrives import RedrivenOffsets
from sprawl.operations.records.transactional_producer import OffsetCommittingProducer
from tests.server.api.asked import Asked
from tests.server.api.queues import LONG_MS, queue

REDRIVE = "/v1/topics/dlq/redrive"


@given(st.lists(st.tuples(st.integers(0, 30), st.integers(0, 5))))
def test_redriven_offsets_survive_their_commit(ranges: list[tuple[int, int]]) -> None:
    redriven = RedrivenOffsets()
    for start, length in ranges:
        redriven.add(start, start + length)
        redriven = RedrivenOffsets(redriven.first_pending, redriven.metadata)
    added = {offset for start, length in ranges for offset in range(start, start + length)}
    assert {offset for offset in range(40) if offset in redriven} == added
    assert redriven.first_pending == min(set(range(40)) - added)


@asynccontextmanager
async def with_letters(tmp_path: Path, count: int) -> AsyncIterator[Asked]:
    async with queue(tmp_path) as api:
        await api.world.create("dlq")
        await add_letters(api, range(count))
        yield api


async def add_letters(api: Asked, numbers: range, group: str = "invoices") -> None:
    origin = {"topic": "orders", "partition": "0", "offset": "0", "connector.name": group}
    headers = [{"name": f"__connect.errors.{name}", "value": value} for name, value in origin.items()]
    records = [{"value": str(number), "headers": headers} for number in numbers]
    assert (await api.ask("POST", "/v1/topics/dlq/records", {"records": records}))[0] == 200


async def redrive(api: Asked, **body: Any) -> int:
    status, rows = await api.ask("POST", REDRIVE, body)
    assert status == 200, rows
    return sum(row["problem"] is None for row in rows)


async def received(api: Asked, count: int) -> list[int]:
    """Returns at least `count` committed records."""
    numbers: list[int] = []
    offset = 0
    while len(numbers) < count:
        page = await api.get(f"/v1/topics/orders/partitions/0/records?offset={offset}&limit=1000&wait_ms={LONG_MS}")
        numbers += [int(record["value"]) for record in page["records"]]
        offset = page["next_offset"]
    return numbers


async def test_later_redrives_send_only_new_letters_however_many_there_are(tmp_path: Path) -> None:
    async with with_letters(tmp_path, 1000) as api:
        await add_letters(api, range(1000, 1200))
        assert await redrive(api, letters=[{"partition": 0, "offset": 7}]) == 1
        assert (await redrive(api) + await redrive(api), await redrive(api)) == (1199, 0)
        await add_letters(api, range(1200, 1201), "mails")
        await add_letters(api, range(1201, 1202))
        assert (await redrive(api, group="invoices"), await redrive(api)) == (1, 1)
        assert sorted(await received(api, 1202)) == list(range(1202))


async def test_an_interrupted_redrive_can_be_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    commit = OffsetCommittingProducer.commit
    outcomes = iter([True, False, True, True])

    async def commit_or_fail(transaction: OffsetCommittingProducer) -> None:
        if not next(outcomes):
            raise ClusterRefusedError("no answer")
        await commit(transaction)

    monkeypatch.setattr(dead_letters, "_PAGE", 2)
    monkeypatch.setattr(OffsetCommittingProducer, "commit", commit_or_fail)
    async with with_letters(tmp_path, 5) as api:
        assert (await api.ask("POST", REDRIVE, {}))[0] >= 400
        assert await redrive(api) == 3
        assert await received(api, 5) == list(range(5))


async def test_a_second_redrive_stops_the_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    commit = OffsetCommittingProducer.commit

    async def commit_after_another(transaction: OffsetCommittingProducer) -> None:
        monkeypatch.undo()
        assert await redrive(api) == 3
        await commit(transaction)

    async with with_letters(tmp_path, 3) as api:
        monkeypatch.setattr(OffsetCommittingProducer, "commit", commit_after_another)
        assert (await api.ask("POST", REDRIVE, {}))[0] == 409
        assert await received(api, 3) == [0, 1, 2]


async def test_wording_of_the_plan_lists_the_other_groups_of_the_topic(tmp_path: Path) -> None:
    async with with_letters(tmp_path, 1) as api:
        for group in ("invoices", "audit"):
            assert (await api.ask("POST", f"/v1/groups/{group}/receive", {"topics": ["orders"]}))[0] == 200
        _, plan = await api.ask("POST", f"{REDRIVE}-plan", {})
        assert plan["warnings"] == ["other groups also receive these records again: audit"]
