"""Collects data that many screens need: the layout of partitions, log starts and ends, and offsets of groups.

Returns the newest answer. If fetching takes longer than a screen may wait, returns the previous answer, and fetches the
newer one after the screen was drawn. Runs in the connection's thread. So a screen on a cluster of ten thousand
partitions opens at once, and the history of throughput continues from screen to screen.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from contextlib import suppress
from typing import Final, Generic, TypeVar

from sprawl.admin.operations.cluster.hotspots import HOTSPOTS_ROUTE
from sprawl.admin.operations.doctor.examination import facts_of
from sprawl.admin.operations.doctor.facts import Facts
from sprawl.admin.operations.errors import ClusterRefusedError
from sprawl.admin.operations.groups.group_lags import GroupLagSummary, known_verdicts, lags_of, read_by_groups
from sprawl.admin.operations.groups.groups import marker_ends
from sprawl.admin.operations.layout import Placed, layout, leaders
from sprawl.admin.operations.listings import active_brokers
from sprawl.admin.operations.offsets import EARLIEST, LATEST, Partition, by_topic, known_offsets
from sprawl.admin.session import Session
from sprawl.base.contract.hotspots import ClusterHotspots
from sprawl.base.contract.verdicts import Verdict

T = TypeVar("T")

PATIENCE: Final = 0.05
"""Seconds for which a screen waits for new data if it can show older data."""
DRAWN: Final = 0.25
"""Seconds after which a screen has drawn its data. Reading a large answer earlier would delay the drawing,
because Python runs one thread at a time."""
_SHARE: Final = 0.1
"""Largest part of the time that repeated requests may take."""
_YOUNG: Final = 1.0


class Kept(Generic[T]):
    """One answer. Slow data are requested less often."""

    def __init__(self, ask: Callable[[Session], Awaitable[T]], young: float = _YOUNG, first: T | None = None) -> None:
        """`young`: seconds for which an answer is new, at least. Screens show `first` until an answer arrives."""
        self._ask = ask
        self._young = young
        self._answers: list[T] = [] if first is None else [first]
        """The last one."""
        self._due = 0.0
        self._slow = False
        """True if the next answer will take longer than `PATIENCE`."""
        self._asked: Session | None = None
        self._asking: asyncio.Task[ClusterRefusedError | None] | None = None

    async def get(self, session: Session, patience: float = 0.0) -> T:
        """Raises what the question raises. `patience` lengthens the wait, unless the answer is known to be slow."""
        if self._asked is not session:  # the connection is gone, so the request has no caller
            self._asked, self._asking, self._due = session, None, 0.0
        self._take_back(self._asking)
        if self._asking is None and asyncio.get_running_loop().time() >= self._due:
            self._asking = asyncio.create_task(self._renew(session, DRAWN if self._slow and self._answers else 0.0))
        if (asking := self._asking) is not None and not (self._slow and self._answers):
            await asyncio.wait({asking}, timeout=PATIENCE + patience if self._answers else None)
            self._take_back(asking)
        return self._answers[-1]

    @property
    def renewing(self) -> bool:
        return self._asking is not None and not self._asking.done()

    def forget(self) -> None:
        """Call this after a change. Screens show the old answer only until a new one arrives."""
        self._due, self._slow = 0.0, False

    def _take_back(self, asking: asyncio.Task[ClusterRefusedError | None] | None) -> None:
        if asking is None or not asking.done():
            return
        if self._asking is asking:
            self._asking = None
        if (problem := asking.result()) is not None:
            raise problem

    async def _renew(self, session: Session, delay: float) -> ClusterRefusedError | None:
        """Fetches new data. Reports a failure to the waiting screens, or else to the next one."""
        await sleep(delay)
        loop = asyncio.get_running_loop()
        begun = loop.time()
        try:
            answer = await self._ask(session)
        except ClusterRefusedError as problem:
            return problem
        self._answers = [answer]
        spent = loop.time() - begun
        self._due, self._slow = loop.time() + max(self._young, spent / _SHARE), spent > PATIENCE
        return None


class Survey:
    def __init__(self) -> None:
        self.rates = Rates()
        """Rates of all partitions since the first screen that asked for log ends."""
        self.layout: Kept[Sequence[Placed]] = Kept(layout)
        self.ends = Kept(self._ask_ends)
        self.begins = Kept(self._ask_begins, young=10.0)
        self.groups = Kept(read_by_groups)
        self.verdicts: Kept[list[Verdict]] = Kept(known_verdicts, young=10.0, first=[])
        self.facts = Kept(self._ask_facts, young=10.0)
        """Facts for the doctor."""
        self.silent: Kept[list[int]] = Kept(_ask_silent, young=4.0, first=[])
        """Brokers that do not answer, but are not fenced yet."""
        self.hotspots: Kept[ClusterHotspots] = Kept(_ask_hotspots, young=5.0, first=ClusterHotspots("asking"))
        self._all = (self.layout, self.ends, self.begins, self.groups, self.verdicts, self.facts, self.silent)

    async def prepare(self, session: Session) -> None:
        """Fetches data before a screen needs it. Hides errors, because the screen asks again."""
        with suppress(ClusterRefusedError):
            for each in (self.begins, self.facts):
                await each.get(session)

    async def group_lags(self, session: Session) -> list[GroupLagSummary]:
        """Raises `ClusterRefusedError`."""
        read, placed, begins, ends = await asyncio.gather(
            self.groups.get(session), self.layout.get(session), self.begins.get(session), self.ends.get(session)
        )
        return lags_of(read, by_topic(leaders(placed)), begins, ends, marker_ends(await self.verdicts.get(session)))

    @property
    def renewing(self) -> bool:
        """Newer answers are on their way: it is worth looking again soon."""
        return any(each.renewing for each in self._all)

    def forget(self) -> None:
        for each in self._all:
            each.forget()

    async def _ask_ends(self, session: Session) -> Mapping[Partition, int]:
        ends = await known_offsets(session, leaders(await self.layout.get(session)), LATEST)
        self.rates.take(session.now_ms() / 1000, ends)
        return ends

    async def _ask_begins(self, session: Session) -> Mapping[Partition, int]:
        return await known_offsets(session, leaders(await self.layout.get(session)), EARLIEST)

    async def _ask_facts(self, session: Session) -> Facts:
        placed, lags = await asyncio.gather(self.layout.get(session), self.group_lags(session))
        return await facts_of(session, placed, lags)


async def _ask_silent(session: Session) -> list[int]:
    return await session.silent(await active_brokers(session))


async def _ask_hotspots(session: Session) -> ClusterHotspots:
    """Returns the reason in place of hotspots if a node refuses or does not answer."""
    try:
        return await session.http("GET", HOTSPOTS_ROUTE, answer=ClusterHotspots)
    except ClusterRefusedError as problem:
        return ClusterHotspots(f"unknown: {problem}")


KEPT: Final = 120
_SPARK: Final = "▁▂▃▄▅▆▇█"


class Rates:
    """Computes the growth of partitions from their log ends at successive times.

    Works with any Kafka broker. Returns records per second, for each partition and in total, now and for the recent
    past. A partition counts from its first measurement.
    """

    def __init__(self) -> None:
        self._ends: Mapping[Partition, int] = {}
        self._at: float | None = None
        self._moving: deque[dict[Partition, float]] = deque(maxlen=KEPT)
        """Only those that grew."""

    def take(self, now: float, ends: Mapping[Partition, int]) -> None:
        if self._at is not None and now > self._at:
            seconds = now - self._at
            before = self._ends
            self._moving.append(
                {part: (end - before[part]) / seconds for part, end in ends.items() if end > before.get(part, end)}
            )
        self._ends, self._at = ends, now

    def whole(self, without: Container[str] = ()) -> tuple[float, ...]:
        """Returns the rates of all topics together but those in `without`, the latest last."""
        return tuple(sum(rate for part, rate in rates.items() if part[0] not in without) for rates in self._moving)

    def latest(self) -> Mapping[Partition, float]:
        """Returns the latest rates of partitions that grew."""
        return self._moving[-1] if self._moving else {}

    def hottest(self, most: int, without: Container[str] = ()) -> list[tuple[Partition, float]]:
        rates = [(part, rate) for part, rate in self.latest().items() if part[0] not in without]
        return sorted(rates, key=lambda one: (-one[1], one[0]))[:most]

    def of(self, part: Partition) -> tuple[float, ...]:
        return tuple(one.get(part, 0.0) for one in self._moving)


def spark(values: Sequence[float], width: int) -> str:
    """The last `width` values as a line of blocks, the highest one full."""
    last = values[-width:]
    most = max(last, default=0.0)
    if most <= 0:
        return _SPARK[0] * len(last)
    return "".join(_SPARK[round(value / most * (len(_SPARK) - 1))] for value in last)
