"""A node foresees and reports losses by expired offsets, removed tombstones and deleted topics."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from sprawl.admin.session import Session, Target
from sprawl.base.contract.cures import SkippedOffsets
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.unread import TombstoneFacts, TombstoneSpan
from sprawl.base.contract.verdicts import Verdict, VerdictKind
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_reading import Reader
from sprawl.operations.records.record_writing import Writer
from sprawl.storage.cleanup.cleaner import due
from sprawl.storage.files.tombstones import TombstoneTally
from sprawl_protocol.compression import Codec
from tests.broker.groups.health.application import DAY, HOUR, Application
from tests.server.api.asked import Asked, asked


class StoppedGroup:
    """`billing` has read two of ten records in `orders`. The test moves the node's wall clock."""

    def __init__(self, api: Asked) -> None:
        self.api = api
        self.world = api.world
        self.services = api.world.built[0]
        self.session = Session(api.world.client, Target((), 60.0), api.world.runtime)
        self.hours = 0

    async def write(self, *keys: int, value: bytes | None = b"value") -> None:
        lines = [RecordLine(key=b"%d" % key, value=value, timestamp=1000) for key in keys]
        await Writer(self.session, "orders", Codec.NONE).write(lines)

    async def after(self, hours: int) -> Verdict | None:
        self.hours += hours
        await self.world.watch.measure()
        await self.services.groups.service.coordinator.shard_of("billing").expire()
        await self.world.watch.measure()
        return next(iter(self.world.watch.health.verdicts), None)

    async def compact(self) -> None:
        await self.write(99)
        await self.services.groups.retention_waits.poll()
        log = self.services.records.partitions.find("orders", 0).log
        log.roll()
        assert await self.services.records.cleaner.clean(due(log, log.log_end_offset, self.session.now_ms()))

    async def keep(self) -> None:
        assert (await self.api.ask("POST", "/v1/groups/billing/cures", {"kind": "keep", "topic": "orders"}))[0] == 200
        await self.services.records.partitions.settled(self.services.image().offset)

    async def tombstones(self) -> int:
        records = await Reader(self.session, {("orders", 0): 2}, committed=True).take(100)
        return sum(record.value is None for _, record in records)

    async def events(self) -> list[tuple[str, int, int]]:
        events = self.services.metadata.events
        while events.due:
            await asyncio.sleep(0.01)
        past = await events.past(100)
        return sorted((event["kind"], row["first"], row["last"]) for event in past for row in event.get("offsets", ()))


@asynccontextmanager
async def stopped(directory: Path, monkeypatch: pytest.MonkeyPatch, policy: str) -> AsyncIterator[StoppedGroup]:
    async with asked(directory, log_cleaner_enable="false") as api:
        group, clock = StoppedGroup(api), type(api.world.runtime.clock)
        wall_ms = clock.wall_ms
        for name in ("wall_ms", "agreed_ms"):
            monkeypatch.setattr(clock, name, lambda self: wall_ms(self) + group.hours * HOUR * 1000)
        settings = {"cleanup.policy": policy, "retention.ms": "-1", "min.cleanable.dirty.ratio": "0"}
        await api.ask("POST", "/v1/topics", {"name": "orders", "configs": settings})
        await api.ask("PATCH", "/v1/groups/billing/configs", {"sprawl.max.delay.ms": str(30 * DAY * 1000)})
        await group.write(*range(10))
        await api.world.coordinated("billing")
        await api.world.commit("billing", "orders", 2)
        yield group


async def test_expiring_offsets_are_foreseen_and_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with stopped(tmp_path, monkeypatch, "delete") as group:
        assert (await group.after(0)).loses_in_seconds == pytest.approx(7 * DAY, abs=60)
        soon = await group.after(150)
        assert (soon.kind, soon.level) == (VerdictKind.ABOUT_TO_LOSE, Level.WARNING)
        assert await group.after(24) is None
        await group.write(10, 11)
        await group.world.commit("billing", "orders", 12)
        back = await group.after(0)
        assert (back.kind, back.cures[0].skipped) == (VerdictKind.SKIPPED, (SkippedOffsets(0, 2, 11),))
        assert await group.events() == [("offsets-expired", 2, 9), ("records-skipped", 2, 11)]


@pytest.mark.parametrize("is_kept", [False, True])
async def test_tombstones_are_foreseen_and_then_reported_or_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_kept: bool
) -> None:
    async with stopped(tmp_path, monkeypatch, "compact") as group:
        await group.write(0, 1, value=None)
        assert (await group.after(1)).kind is not VerdictKind.ABOUT_TO_LOSE
        await group.compact()
        soon = await group.after(20)
        assert (soon.kind, soon.loses_in_seconds) == (VerdictKind.ABOUT_TO_LOSE, pytest.approx(4 * HOUR, abs=60))
        if is_kept:
            await group.keep()
        await group.after(5)
        await group.compact()
        if is_kept:
            assert ((await group.after(200)).loses_in_seconds, await group.tombstones()) == (None, 2)
        else:
            assert ((await group.after(0)).kind, await group.tombstones()) == (VerdictKind.LOST, 0)
            assert await group.events() == [("unread-records-deleted", 2, 11)]


async def test_a_deleted_topic_names_its_unread_records(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with stopped(tmp_path, monkeypatch, "delete") as group:
        await group.after(0)
        for query, unread in (("", [8]), ("?setting=retention.ms=1", [8]), ("?setting=retention.ms=soon", [])):
            assert [row["records"] for row in await group.api.get(f"/v1/topics/orders/unread{query}")] == unread
        await group.world.delete("orders")
        await group.after(0)
        assert await group.events() == [("unread-records-deleted", 2, 9)]


def test_a_reader_that_began_after_compaction_needs_no_tombstones() -> None:
    app = Application(1)
    app.logs[0].committed = 5
    app.logs[0].told = {"tombstones": TombstoneFacts((TombstoneSpan(20, -1000, 0, True),), 1000, False)}
    assert (app.run(HOUR).kind, app.losses) == (VerdictKind.IDLE, [])


def test_a_group_that_ran_briefly_gets_advice_and_an_event() -> None:
    app = Application(1, retention=HOUR)
    member = app.join()
    app.run(120)
    app.leave(member)
    assert (app.run(2 * HOUR).kind, app.warnings, app.losses[0].first) == (VerdictKind.LOST, [], 120)


def test_the_notes_of_many_tombstones_are_bounded_and_never_late() -> None:
    tally = TombstoneTally()
    for offset in range(1000):
        tally.observe(TombstoneSpan(offset, offset, offset + 5000, is_removed=False))
    spans = tally.after(())
    assert len(spans) <= 32
    for offset in range(1000):
        assert 0 <= offset + 5000 - min(span.horizon_ms for span in spans if span.last_offset >= offset) < 100


def test_a_group_without_commits_has_the_countdown_of_its_fetch_position() -> None:
    app = Application(1, retention=10 * HOUR)
    app.commit_every = DAY
    app.fetch_offset = lambda log: min(log.end, 2 * HOUR)
    app.join()
    assert app.run(3 * HOUR).loses_in_seconds == pytest.approx(9 * HOUR, abs=10)


def test_wording_for_a_killed_service_puts_its_cures_before_a_restart() -> None:
    app = Application(1, retention=HOUR)
    member = app.join()
    app.run(120)
    app.leave(member, killed=True)
    verdict = app.run(2 * HOUR)
    assert [cure.kind for cure in verdict.cures] == ["resume", "keep"]
    assert "restart" not in verdict.step
