"""Compares the displayed rates, counts and lag with the test's own ledger, on a real cluster.

Expected rates are bounds from the ledger's timestamps, so they hold at any speed.
"""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass, field
from time import monotonic

import pytest

from sprawl.admin.session import Session
from sprawl.admin.tui.health import fetch_health
from sprawl.admin.tui.names import view_of
from sprawl.admin.tui.view import ClusterAccess
from sprawl.base.contract.groups import LagRow
from sprawl.base.contract.topics import ActiveTopic
from sprawl.node.collectors import watch
from sprawl.operations.groups.groups import describe_group
from sprawl.operations.groups.seeking import Aim, seek_to
from sprawl.operations.layout import layout
from sprawl.operations.offsets import EARLIEST, LATEST
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_writing import Writer
from sprawl.testing import Cluster
from sprawl_protocol.compression import Codec
from tests.admin.tui.pilot import cluster_access
from tools.harness.waiting import eventually

PARTITIONS = 3
BURST = 30
VALUE = b"x" * 1000
MIN_WINDOW = 2.0


@dataclass
class Ledger:
    session: Session
    created: float = field(default_factory=monotonic)
    bursts: list[tuple[float, float]] = field(default_factory=list)
    """When each burst was sent, and when it was acknowledged."""
    committed: int = 0

    @property
    def records(self) -> int:
        return BURST * len(self.bursts)

    async def produce(self) -> None:
        sent = monotonic()
        lines = [RecordLine(None, VALUE, partition=number % PARTITIONS) for number in range(BURST)]
        await Writer(self.session, "orders", Codec.NONE).write(lines)
        self.bursts.append((sent, monotonic()))

    async def reset(self, position: int) -> None:
        await self.session.with_retries(
            lambda: seek_to(self.session, "billing", ["orders"], Aim(position), share=False, execute=True, live=None)
        )
        self.committed = self.records if position == LATEST else 0

    def rate_bounds(self, asked: float, answered: float) -> tuple[float, float]:
        """Returns the lowest and highest records/s of all windows that a broker may have used."""
        starts = [self.created, *(time for burst in self.bursts for time in burst)]
        starts = [min(start, answered - MIN_WINDOW) for start in [*starts, answered]] + [asked - MIN_WINDOW]
        low = min(sum(sent > start for sent, _ in self.bursts) / (answered - start) for start in starts)
        high = max(sum(acked >= start for _, acked in self.bursts) / max(asked - start, MIN_WINDOW) for start in starts)
        return BURST * low - 0.1, BURST * high + 0.1


async def displayed(access: ClusterAccess, screen: str, key: str) -> dict[str, object]:
    view = view_of(screen)
    row = next(row for row in (await view.fetch(access)).rows if row.key == key)
    return dict(zip((column.title for column in view.columns), row.cells, strict=True))


async def check_broker_rates(ledger: Ledger) -> None:
    """Every figure is unknown or correct, and the rate becomes known."""
    async with asyncio.timeout(120):
        while True:
            await ledger.produce()
            asked = monotonic()
            (topic,) = await ledger.session.http("GET", "/v1/topic-activity?name=orders", answer=list[ActiveTopic])
            assert topic.records in (None, ledger.records)
            if topic.records_in is not None:
                break
            await asyncio.sleep(0.2)

    low, high = ledger.rate_bounds(asked, monotonic())
    assert low <= topic.records_in <= high
    assert topic.bytes_in == pytest.approx(topic.records_in * len(VALUE), rel=0.03, abs=100)


async def check_topics_tab(ledger: Ledger) -> None:
    access = ClusterAccess(ledger.session)
    access.survey.ends._interval = 3600  # only this function takes samples
    started = monotonic()
    row = await displayed(access, "topics", "orders")
    assert (row["RECORDS"], row["RECORDS/S"]) == (ledger.records, None)

    await ledger.produce()
    access.survey.ends.expire()
    await access.ends()
    await access.survey.ends._refresh
    row = await displayed(access, "topics", "orders")
    sent, acked = ledger.bursts[-1]
    assert row["RECORDS"] == ledger.records
    assert acked - sent - 0.002 <= BURST / row["RECORDS/S"] <= monotonic() - started + 0.002


async def check_lag_and_header(ledger: Ledger, online: int) -> None:
    access = ClusterAccess(ledger.session)
    lag = ledger.records - ledger.committed
    assert sum(row.lag for row in (await describe_group(ledger.session, "billing")).partitions) == lag
    assert (await displayed(access, "groups", "billing"))["LAG"] == lag
    assert sum(row.lag for row in await access.get("/v1/groups/billing/lag", answer=list[LagRow])) == lag

    header = " ".join(fact.text for fact in (await fetch_health(access)).facts)
    counts = {word: int(number) for number, word in re.findall(r"(\d+) ([a-z-]+)", header)}
    assert header.startswith(f"{online}/3")
    assert counts["partitions"] == PARTITIONS
    assert PARTITIONS + counts["internal"] == len(await access.layout()) >= counts["under-replicated"]


async def check(ledger: Ledger, online: int) -> None:
    await check_broker_rates(ledger)
    await check_topics_tab(ledger)
    await ledger.session.with_retries(lambda: check_lag_and_header(ledger, online))


@pytest.mark.long
async def test_figures_agree_with_the_ledger_through_creation_reset_failover_and_restart(monkeypatch) -> None:
    monkeypatch.setattr(watch, "POLL_SECONDS", 1.0)
    async with (
        Cluster(3, console=True, auto_leader_rebalance_enable=False) as cluster,
        cluster_access(cluster.node(1).address) as access,
    ):
        ledger = Ledger(access.session)
        cluster.create_topic("orders", PARTITIONS, 3)
        await ledger.reset(EARLIEST)
        await check(ledger, online=3)

        await ledger.reset(LATEST)
        await check(ledger, online=3)

        victim = cluster.node(max(partition.leader for partition in await layout(access.session, "orders")))
        victim.kill()
        await eventually(
            lambda: all(cluster.leader("orders", index) not in (None, victim) for index in range(PARTITIONS)),
        )
        await check(ledger, online=2)

        victim.start()
        cluster.wait_until_ready()
        await check(ledger, online=3)
