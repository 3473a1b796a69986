"""The steps of the demo. Each one waits for the cluster to act, and then prints what the cluster reports."""

from __future__ import annotations

import asyncio
import shlex
import textwrap
from asyncio.tasks import sleep
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from typing import Final

from sprawl.admin.output import visible
from sprawl.admin.session import Session
from sprawl.base.contract.balancer import BalancerState, ClusterForecast, MadeMoves, MoveRow, PlanApproval
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.gossip import GossipFinding
from sprawl.base.contract.hotspots import ClusterHotspots, Hotspot
from sprawl.base.contract.topics import NewTopic
from sprawl.base.contract.units import byte_rate_text, size_text
from sprawl.base.runtime.tasks import cancel_all
from sprawl.intelligence.load.report import MINUTE_MS
from sprawl.operations.cluster.hotspots import HOTSPOTS_ROUTE, cause_notes, course_chart
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.layout import Placed, layout
from sprawl.operations.offsets import Partition
from sprawl.operations.records.record_reading import Reader
from sprawl.operations.topics.tiered import list_tiered, topic_tiers
from sprawl.operations.topics.topics import create_topic
from sprawl.server.demo import invented_past
from sprawl.server.demo.nodes import FIRST_NODES, NEWCOMER, DemoNodes, admin_program
from sprawl.server.demo.shop import (
    BATCHES_A_SECOND,
    PARTITIONS,
    RECORD_BYTES,
    SALE_RECORDS,
    TOPICS,
    USUAL_RECORDS,
    Shop,
)

NETWORK_BYTES: Final = 620_000
"""Each node's network capacity. Two partitions on sale overload their leader, and one does not."""
SETTINGS: Final = {
    "remote.log.storage.system.enable": "true",
    "sprawl.memory.bytes": str(1 << 20),
    "log.retention.check.interval.ms": "5000",
    "sprawl.capacity.network.bytes": str(NETWORK_BYTES),
    "sprawl.balancer.mode": "advise",
    "sprawl.balancer.interval.ms": "10000",
    "sprawl.weight.ramp.step.ms": "3000",
    "sprawl.forecast.note": (
        f"demo: {invented_past.DAYS} days of history are invented, and forecasts assume "
        f"a network of only {byte_rate_text(NETWORK_BYTES)} per broker"
    ),
}
"""These make a cluster do in minutes, and with little traffic, what otherwise takes hours."""
_TOPIC_SETTINGS: Final = {
    "remote.storage.enable": "true",
    "segment.ms": "30000",
    "local.retention.ms": "20000",
    "min.insync.replicas": "2",
}
_SALE_BYTES: Final = 0.8 * FIRST_NODES * BATCHES_A_SECOND * SALE_RECORDS * RECORD_BYTES
"""Bytes per second, in and out, from which a partition's report covers most of a minute of the sale."""
_STEP_MINUTES: Final = 5
_LEAD_MINUTES: Final = 4
"""Minutes from the last whole minute to the earliest sale: one until the first reports, three to learn and to move."""
_WAIT_LIMIT_SECONDS: Final = 420.0
_WIDTH: Final = 110


class DemoError(Exception):
    """The cluster did not do what the demo waited for."""


class Narrator:
    def __init__(self, nodes: DemoNodes, write: Callable[[str], None]) -> None:
        self._nodes = nodes
        self._write = write
        self._clock = asyncio.get_running_loop().time
        self._began = self._clock()

    def chapter(self, title: str) -> None:
        self._write(f"\n== {title}")

    def say(self, text: str) -> None:
        minutes, seconds = divmod(round(self._clock() - self._began), 60)
        self._write(
            textwrap.fill(text, _WIDTH, initial_indent=f"{minutes:2}:{seconds:02}  ", subsequent_indent=" " * 7)
        )

    def show(self, lines: Sequence[str]) -> None:
        self._write("\n".join(f"         {line}" for line in lines))

    async def until[T](
        self, what: str, check: Callable[[], Awaitable[T | None]], seconds: float = _WAIT_LIMIT_SECONDS
    ) -> T:
        """Calls `check` once a second until its result is truthy. Raises `DemoError`."""
        deadline, last_error = self._clock() + seconds, ""
        while not (failure := self._nodes.failure()):
            try:
                if answer := await check():
                    return answer
            except ClusterRefusedError as error:
                last_error = f"; last error: {error}"
            if self._clock() > deadline:
                raise DemoError(f"waited {seconds:.0f} s for {what}{last_error}")
            await sleep(1)
        raise DemoError(failure)


class DemoStory:
    def __init__(
        self, nodes: DemoNodes, session: Session, shop: Shop, narrator: Narrator, *, offers_tui: bool = False
    ) -> None:
        self.tui_command = (admin_program(), "tui", "-b", nodes.bootstrap[0])
        self._offers_tui = offers_tui
        self._nodes = nodes
        self._session = session
        self._shop = shop
        self._narrator = narrator
        self._say = narrator.say
        self._until = narrator.until

    async def tell(self) -> None:
        """Runs all steps of the demo. Raises `DemoError`, `ClusterRefusedError`, `ConfigError`, `OSError`."""
        await self.form()
        on_sale, sale_ms = await self._invent_past(await self.create_topics())
        selling = asyncio.create_task(self._shop.run())
        try:
            await self._tiers()
            await self._growth()
            await self._forecast(on_sale)
            await self._move()
            await self._sale(on_sale, sale_ms)
            await self.join()
            await self.kill()
        finally:
            await cancel_all([selling])
        await self.count()

    async def form(self) -> None:
        for node in range(1, FIRST_NODES + 1):
            await self._gossip(node, "joined")

        async def all_serve() -> bool:
            return len(await self._session.brokers()) == FIRST_NODES

        await self._until("three brokers", all_serve)

    async def create_topics(self) -> list[Placed]:
        for name in TOPICS:
            await create_topic(self._session, NewTopic(name, PARTITIONS, FIRST_NODES, _TOPIC_SETTINGS))
        placed = await self._until("leaders of all partitions", self._settled)
        self._say(f"The DHT placed the topics {' and '.join(TOPICS)} with replication factor 3. {_leaders(placed)}")
        self._invite()
        return placed

    def _invite(self) -> None:
        admin = f"{shlex.quote(admin_program())} -b {self._nodes.bootstrap[0]}"
        self._say(f"Open http://{self._nodes.http}/console/ in a browser, or run these in another terminal:")
        self._narrator.show([admin, f"{admin} hotspots", f"{admin} topic produce orders --value hello"])
        self._offer_tui()

    def _offer_tui(self) -> None:
        if self._offers_tui:
            self._say("PRESS ENTER at any time to watch the cluster in the terminal UI. Press q there to come back.")

    async def keep_running(self) -> None:
        """Runs until it is cancelled."""
        self._say("The cluster and the shop keep running without the killed broker. Ctrl-C stops them and cleans up.")
        self._invite()
        self._shop.on_sale = ()
        await self._shop.run()

    async def _invent_past(self, placed: Sequence[Placed]) -> tuple[list[Partition], int]:
        """Returns two partitions with one leader, and the time of today's sale on them."""
        clicks = [partition for partition in placed if partition.topic == "clicks"]
        ((leader, _),) = Counter(partition.leader for partition in clicks).most_common(1)
        on_sale = [(partition.topic, partition.partition) for partition in clicks if partition.leader == leader][:2]
        now = self._session.now_ms() // MINUTE_MS
        sale = -(-(now + _LEAD_MINUTES) // _STEP_MINUTES) * _STEP_MINUTES
        others = (partition for partition in placed if partition.topic == "orders" and partition.leader != leader)
        growing = self._shop.growing = "orders", next((partition.partition for partition in others), 0)
        # The current minute is generated too, because the shop misses its start, and that would look like a drop.
        reports = [
            invented_past.reports_of(node, placed, on_sale, now + 1, sale, growing) for node in range(1, NEWCOMER)
        ]
        for node, batches in enumerate(reports, 1):
            invented_past.give(self._nodes.data_dir(node), batches, now)
        self._say(
            f"INVENTED: the traffic of the last {invented_past.DAYS} days, up to the end of this minute. "
            f"{_names([growing])} began to grow in the last hour. Each day, a sale multiplied the traffic of "
            f"{_names(on_sale)} by {SALE_RECORDS // USUAL_RECORDS} for an hour. Today's sale is due in "
            f"{self._minutes_to(sale * MINUTE_MS)} min. Everything from here on is real."
        )
        return on_sale, sale * MINUTE_MS

    async def _tiers(self) -> None:
        self._narrator.chapter("Records move from memory to disk to the bucket")

        async def written() -> bool:
            return all(self._shop.ends().values())

        async def only_in_bucket() -> list[Partition]:
            return [(row.topic, row.partition) for row in await list_tiered(self._session) if row.only_in_cloud]

        await self._until("the first records", written)
        self._say("The shop is producing. New records are cached in memory and stored on the disks of three brokers:")
        await self._show_tiers()
        partition, *_ = await self._until("a segment that has left the disk", only_in_bucket)
        self._say("Closed segments are uploaded to the bucket (here a directory). The oldest are no longer on disk:")
        await self._show_tiers()
        async with aclosing(Reader(self._session, {partition: 0}, committed=False).records(follow=False)) as records:
            _, record = await anext(records)
        value = bytes(record.value or b"").decode(errors="replace")[:32]
        self._say(f"Offset {record.offset} of {_names([partition])}, fetched from the bucket: {value!a}...")

    async def _show_tiers(self) -> None:
        lines = [f"{'topic':8}{'memory':>10}{'disk':>10}{'bucket':>10}"]
        for topic in await topic_tiers(self._session):
            sizes = (topic.memory_bytes, topic.disk_bytes, topic.bucket_bytes)
            cells = ("unknown" if size is None else size_text(size) for size in sizes)
            lines.append(f"{topic.name:8}" + "".join(f"{cell:>10}" for cell in cells))
        self._narrator.show(lines)

    async def _growth(self) -> None:
        self._narrator.chapter("A hot key makes one partition grow")

        async def sampled() -> list[Hotspot]:
            answer = await self._session.http("GET", HOTSPOTS_ROUTE, answer=ClusterHotspots)
            rows = (row for row in answer.hotspots if (row.topic, row.partition) == self._shop.growing)
            return [row for row in rows if row.cause and row.course.ahead]

        self._say("No earlier day shows this growth, so a seasonal baseline cannot predict it. First forecast:")
        (hotspot,) = await self._until("the first forecast", sampled)
        self._say(hotspot.text)
        causes = [f"{title}: {text}" for title, text in cause_notes(hotspot) if title in ("keys", "producers", "fix")]
        self._narrator.show([*course_chart(hotspot), *map(visible, causes)])

    async def _forecast(self, on_sale: Sequence[Partition]) -> None:
        self._narrator.chapter("The forecast predicts the daily sale")

        async def predicted() -> list[Hotspot]:
            plan = (await self._balancer()).plan
            if plan is None or not any(move.minutes for move in plan.moves):
                return []
            answer = await self._session.http("GET", HOTSPOTS_ROUTE, answer=ClusterHotspots)
            return [hotspot for hotspot in answer.hotspots if (hotspot.topic, hotspot.partition) in on_sale]

        self._say("Each prediction uses the model with the lowest recent error, which may be a simple baseline.")
        hotspots = await self._until("a warning, and a plan", predicted)
        for hotspot in hotspots:
            self._say(hotspot.text)
        self._narrator.show(course_chart(hotspots[0]))

    async def _move(self) -> None:
        self._narrator.chapter("The balancer acts before the load arrives")

        async def approved() -> list[MoveRow]:
            plan = (await self._balancer()).plan
            if plan is None:
                return []
            approval = PlanApproval(plan.id)
            return (await self._session.http("POST", "/v1/balancer/approve", approval, answer=MadeMoves)).moves

        self._say(
            f"The balancer assumes a network of only {byte_rate_text(NETWORK_BYTES)} per broker, so it acts although "
            "the load gauges stay low. Network utilization: "
            f"{_network(await self._balancer())}. The demo approves the plan; by default, leader moves are automatic."
        )
        for move in await self._until("a move", approved):
            self._say(
                f"The {move.what} of {move.place} moved from broker {move.source} to {move.target}: {move.reason}."
            )

    async def _sale(self, on_sale: Sequence[Partition], sale_ms: int) -> None:
        if self._session.now_ms() > sale_ms:
            self._say("This host is busy, so the shop delayed its sale until after the move.")
        else:
            self._say(f"Waiting {self._minutes_to(sale_ms)} min for the sale.")
            self._offer_tui()
            await sleep((sale_ms - self._session.now_ms()) / 1000)
        self._shop.on_sale = on_sale
        self._say(f"The sale begins on {_names(on_sale)}. Brokers report their traffic once a minute.")

        async def measured() -> BalancerState | None:
            forecast = await self._session.http("GET", "/v1/forecast", answer=ClusterForecast)
            rates = [row.now for row in forecast.partitions if (row.topic, row.partition) in on_sale]
            if len(rates) < len(on_sale) or min(rates) < _SALE_BYTES:
                return None
            return await self._session.http("POST", "/v1/balancer/plan", answer=BalancerState)

        state = await self._until("a minute of the sale", measured)
        self._say(f"Network utilization during the sale: {_network(state)}.")

    async def join(self) -> None:
        self._narrator.chapter("A broker joins")

        async def has_share() -> list[Placed]:
            placed = await layout(self._session, *TOPICS)
            return [partition for partition in placed if NEWCOMER in partition.in_sync]

        await self._nodes.start_newcomer()
        self._say(f"Started broker {NEWCOMER} with only the seed addresses, the cluster ID and the secret.")
        await self._gossip(NEWCOMER, "joined")
        share = await self._until(f"replicas on broker {NEWCOMER}", has_share)
        names = _names([(partition.topic, partition.partition) for partition in share])
        self._say(f"The DHT assigns it replicas in steps. In sync so far: {names}.")

    async def kill(self) -> None:
        """Kills a broker other than broker 1, which serves the console."""
        self._narrator.chapter("A broker is killed")
        led = Counter(partition.leader for partition in await self._until("complete replicas", self._settled))
        victim = max(range(2, NEWCOMER), key=led.__getitem__)
        await self._nodes.kill(victim)
        self._say(
            f"kill -9 of broker {victim}, the leader of {counted(led[victim], 'partition')}, "
            "while the shop is producing."
        )

        async def led_by_others() -> list[Placed]:
            placed = await layout(self._session, *TOPICS)
            return [] if any(partition.leader in (victim, -1) for partition in placed) else placed

        self._say(f"The controller elected new leaders. {_leaders(await self._until('new leaders', led_by_others))}")
        await self._gossip(victim, "suspected", "died")
        before = self._shop.ends()

        async def all_written() -> bool:
            return all(end > before[partition] for partition, end in self._shop.ends().items())

        await self._until("writes to all partitions", all_written)
        self._say("All partitions accept writes again. The shop's idempotent producers retried during the failover.")

    async def count(self) -> None:
        self._narrator.chapter("Verification")
        count = await self._until("all records", self._shop.count)
        self._say(
            f"{count.acknowledged:,} records were acknowledged. Read back from bucket, disks and memory: "
            f"{count.intact:,}. Lost or changed: {count.acknowledged - count.intact:,}. Not acknowledged: "
            f"{self._shop.unacknowledged:,}. Other records (such as your own): {count.others:,}."
        )
        if count.intact != count.acknowledged:
            raise DemoError("acknowledged records are missing; this is a bug")

    async def _gossip(self, node: int, *kinds: str) -> None:
        since_ms = 0 if "joined" in kinds else self._session.now_ms() - MINUTE_MS

        async def noticed() -> list[GossipFinding]:
            findings = await self._session.http("GET", "/v1/gossip", answer=list[GossipFinding])
            return [row for row in findings if row.node == node and row.finding in kinds and row.time >= since_ms]

        *_, latest = await self._until(f"gossip about broker {node}", noticed)
        self._say(f"Gossip: broker {node} {latest.finding}, first detected by broker {latest.seen_by[0]}.")

    async def _settled(self) -> list[Placed]:
        """Returns the partitions if each has a leader and three replicas in sync; else nothing."""
        placed = await layout(self._session, *TOPICS)
        is_whole = all(partition.leader >= 0 and len(partition.in_sync) >= FIRST_NODES for partition in placed)
        return placed if is_whole and len(placed) == len(TOPICS) * PARTITIONS else []

    async def _balancer(self) -> BalancerState:
        return await self._session.http("GET", "/v1/balancer", answer=BalancerState)

    def _minutes_to(self, time_ms: int) -> str:
        return f"{(time_ms - self._session.now_ms()) / MINUTE_MS:.1f}"


def _names(partitions: Sequence[Partition]) -> str:
    return ", ".join(f"{topic}-{partition}" for topic, partition in partitions)


def _leaders(placed: Sequence[Placed]) -> str:
    led = sorted(Counter(partition.leader for partition in placed).items())
    return "Leaders: " + ", ".join(f"{count} on broker {node}" for node, count in led) + "."


def _network(state: BalancerState) -> str:
    parts = (f"broker {node.id} {'unknown' if node.network is None else f'{node.network:.0%}'}" for node in state.nodes)
    return ", ".join(parts)
