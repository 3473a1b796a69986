"""Caches the data that several views share, and limits how often the brokers are asked for it.

A view gets the previous response immediately while a slow refresh runs in the background, unless that response is
outdated. Requests whose cost grows with the cluster are repeated less often on large clusters, which keeps an open TUI
below 2% of a broker's core.
"""

from __future__ import annotations

import asyncio
import math
from asyncio.tasks import sleep
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from msgspec import Struct

from sprawl.admin.session import Session
from sprawl.base.contract.events import ListedEvent
from sprawl.base.contract.gossip import GossipFinding, PeerStatus
from sprawl.base.contract.groups import TotalLag
from sprawl.base.contract.hotspots import ClusterHotspots
from sprawl.base.contract.loads import ClusterBackup, ClusterTraffic, DiskRow
from sprawl.base.contract.network import NETWORK_ROUTE, NetworkHealth
from sprawl.base.contract.verdicts import Verdict
from sprawl.operations.cluster.alerts import list_alerts
from sprawl.operations.cluster.events import events
from sprawl.operations.cluster.hotspots import HOTSPOTS_ROUTE
from sprawl.operations.cluster.loads import list_loads
from sprawl.operations.cluster.quorum import is_majority_offline, known_voters
from sprawl.operations.doctor.examination import facts_of
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.errors import DENIED, USAGE, ClusterRefusedError
from sprawl.operations.groups.group_lags import GroupLagSummary, Read, lags_of, read_by_groups
from sprawl.operations.groups.groups import marker_ends
from sprawl.operations.layout import Placed, layout, leaders
from sprawl.operations.listings import list_groups, registered_brokers
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, by_topic, known_offsets
from sprawl.operations.topics.tiered import topic_activity
from sprawl_protocol.messages import DescribeClusterBroker

WAIT_LIMIT_SECONDS: Final = 0.05
"""Seconds for which a view waits for a refresh if it has older data to show."""
DRAWN: Final = 0.25
"""Delay of a slow refresh. Parsing a large response any sooner would hold the GIL while the screen is drawn."""
DENIED_SECONDS: Final = 60.0
"""Pause after a denial, because brokers audit each denied request."""
BACKUP: Final = "/v1/backup"
PEERS: Final = "/v1/peers"
TRAFFIC: Final = "/v1/traffic?minutes=10"
_FIRST_PEEK: Final = 1.0
_MAX_OVERDUE_SECONDS: Final = 10.0
"""A response whose refresh is overdue by this long is no longer served, because a view would show it as current."""
_MAX_BUSY_FRACTION: Final = 0.1
_PARTITIONS_PER_SECOND: Final = 150
"""Pace of the requests that cover all partitions: with 4,500 partitions, each is repeated every 30 s."""
_MAX_SIZE_INTERVAL: Final = 120.0
_RATE_SAMPLES: Final = 120
_RECENT_EVENTS: Final = 40


class CachedQuery[T]:
    def __init__(
        self, fetch: Callable[[Session], Awaitable[T]], interval: float = 1.0, pace: Callable[[], float] = float
    ) -> None:
        """Repeats `fetch` at most every `interval` seconds, or every `pace()` seconds if that is longer."""
        self.failure: ClusterRefusedError | None = None
        """The error of the latest request. It stays set until a request succeeds."""
        self._fetch = fetch
        self._interval = interval
        self._pace = pace
        self._latest: list[T] = []
        self._due = 0.0
        self._outdated_at = math.inf
        self._is_slow = False
        self._session: Session | None = None
        self._refresh: asyncio.Task[ClusterRefusedError | None] | None = None

    async def get(self, session: Session) -> T:
        """Waits unless a current response is cached. Raises `ClusterRefusedError` if the latest request failed."""
        await self._update(session, None)
        return self._latest[0]

    async def peek(self, session: Session) -> T | None:
        """Returns None instead of failing or waiting long. Use it for data that a view can do without."""
        with suppress(ClusterRefusedError):
            await self._update(session, WAIT_LIMIT_SECONDS + _FIRST_PEEK)
            return None if self._is_outdated else self.latest
        return None

    @property
    def latest(self) -> T | None:
        return next(iter(self._latest), None)

    @property
    def is_refreshing(self) -> bool:
        return self._refresh is not None and not self._refresh.done()

    @property
    def _is_outdated(self) -> bool:
        return asyncio.get_running_loop().time() > self._outdated_at

    def expire(self) -> None:
        self._due, self._is_slow = 0.0, False

    async def _update(self, session: Session, first_timeout: float | None) -> None:
        if self._session is not session:
            self._session, self._refresh, self._due = session, None, 0.0
        if not self.is_refreshing and asyncio.get_running_loop().time() >= self._due:
            self._refresh = asyncio.create_task(self._refreshed(session))
        refresh = self._refresh
        if refresh is not None and not refresh.done():
            if not self.failure and (not self._latest or self._is_outdated):
                await asyncio.wait({refresh}, timeout=first_timeout)
            elif not self._is_slow:
                await asyncio.wait({refresh}, timeout=WAIT_LIMIT_SECONDS)
        if failure := refresh.result() if refresh is not None and refresh.done() else self.failure:
            raise failure.with_traceback(None)

    async def _refreshed(self, session: Session) -> ClusterRefusedError | None:
        await sleep(DRAWN if self._is_slow else 0)
        clock = asyncio.get_running_loop().time
        started = clock()
        try:
            self._latest = [await self._fetch(session)]
        except ClusterRefusedError as failure:
            if session is self._session:
                self.failure = failure
                self._due = clock() + (DENIED_SECONDS if failure.exit_code in (DENIED, USAGE) else self._interval)
            return failure
        spent = clock() - started
        backoff = min(spent / _MAX_BUSY_FRACTION, 5 * self._interval)
        self.failure, self._is_slow = None, spent > WAIT_LIMIT_SECONDS
        self._due = clock() + max(self._interval, self._pace(), backoff)
        self._outdated_at = self._due + _MAX_OVERDUE_SECONDS
        return None


class _OpenApiDocument(Struct):
    paths: dict[str, object]


def _route[T](path: str, answer: type[T]) -> Callable[[Session], Awaitable[T]]:
    return lambda session: session.http("GET", path, answer=answer)


@dataclass(frozen=True, slots=True)
class BrokerLiveness:
    """The registered brokers, checked against which of them respond. Without a quorum, the metadata is frozen."""

    brokers: Sequence[DescribeClusterBroker]
    reported_controller: int
    silent: Sequence[int]
    voters: Sequence[int] = ()
    """Empty if unknown, or if no broker is silent: without a quorum, the last voter to fail cannot be fenced."""

    @property
    def unreachable(self) -> set[int]:
        """The fenced and the silent brokers."""
        return {*self.silent, *(broker.broker_id for broker in self.brokers if broker.is_fenced)}

    @property
    def has_lost_quorum(self) -> bool:
        return is_majority_offline(self.voters, self.unreachable)

    @property
    def controller(self) -> int | None:
        is_missing = self.reported_controller < 0 or self.reported_controller in self.silent or self.has_lost_quorum
        return None if is_missing else self.reported_controller


class Survey:
    def __init__(self) -> None:
        self.rates = Rates()
        self.paths: frozenset[str] | None = None
        """Routes of the HTTP API. None until the cluster has been asked."""
        self._partitions = 0
        self._membership: object = None
        pace = self._size_interval
        self.brokers = CachedQuery(self._fetch_brokers, 1.5)
        self.silent = CachedQuery(self._fetch_silent, 4)
        """Brokers that do not respond, but are not fenced yet."""
        self.voters = CachedQuery(known_voters, 10)
        self.layout = CachedQuery(self._fetch_layout, 1, pace)
        self.ends = CachedQuery(self._fetch_ends, 1, pace)
        self.begins = CachedQuery(self._fetch_begins, 10, lambda: 3 * pace())
        self.groups = CachedQuery(self._fetch_groups, 1, pace)
        self.group_names = CachedQuery(list_groups, 10, pace)
        self.facts = CachedQuery(self._fetch_facts, 10, lambda: 3 * pace())
        """Input of the doctor."""
        self.routes = CachedQuery(self._fetch_routes, 10, lambda: 3600)
        self.alerts = CachedQuery(list_alerts, 5)
        self.loads = CachedQuery(list_loads, 5)
        self.events = CachedQuery(_recent_events, 10)
        self.activity = CachedQuery(topic_activity, 5, lambda: 2 * pace())
        self.verdicts = CachedQuery(_verdicts, 10, pace)
        self.lags = CachedQuery(_route("/v1/lags", list[TotalLag]), 10)
        self.traffic = CachedQuery(_route(TRAFFIC, ClusterTraffic), 10)
        self.hotspots = CachedQuery(_route(HOTSPOTS_ROUTE, ClusterHotspots), 10)
        self.peers = CachedQuery(_route(PEERS, list[PeerStatus]), 3, lambda: pace() / 3)
        self.gossip = CachedQuery(_route("/v1/gossip", list[GossipFinding]), 10)
        self.network = CachedQuery(_route(NETWORK_ROUTE, NetworkHealth), 3)
        self.backup = CachedQuery(_route(BACKUP, ClusterBackup), 10, pace)
        self.disks = CachedQuery(_route("/v1/disks", list[DiskRow]), 30, lambda: 2 * pace())
        self._queries = [query for query in vars(self).values() if isinstance(query, CachedQuery)]
        self._queries.remove(self.routes)

    async def liveness(self, session: Session) -> BrokerLiveness:
        """Returns the brokers, the controller, and the brokers that do not respond. Raises `ClusterRefusedError`."""
        (controller, brokers), silent = await asyncio.gather(self.brokers.get(session), self.silent.get(session))
        return BrokerLiveness(brokers, controller, silent, await self.voters.get(session) if silent else ())

    async def group_lags(self, session: Session) -> list[GroupLagSummary]:
        """Returns each group's lag. Raises `ClusterRefusedError`."""
        groups, placed, begins, ends, verdicts = await asyncio.gather(
            self.groups.get(session),
            self.layout.get(session),
            self.begins.get(session),
            self.ends.get(session),
            self.verdicts.peek(session),
        )
        return lags_of(groups, by_topic(leaders(placed)), begins, ends, marker_ends(verdicts or ()))

    @property
    def is_refreshing(self) -> bool:
        return any(query.is_refreshing for query in self._queries)

    def expire(self) -> None:
        for query in self._queries:
            query.expire()

    def _size_interval(self) -> float:
        return min(self._partitions / _PARTITIONS_PER_SECOND, _MAX_SIZE_INTERVAL)

    async def _fetch_brokers(self, session: Session) -> tuple[int, list[DescribeClusterBroker]]:
        controller, brokers = await registered_brokers(session)
        membership = [(broker.broker_id, broker.is_fenced) for broker in brokers]
        if self._membership not in (None, membership):  # leaders have changed, so the slow pace must not apply
            self.expire()
        self._membership = membership
        return controller, brokers

    async def _fetch_silent(self, session: Session) -> list[int]:
        _, brokers = await self.brokers.get(session)
        return await session.silent([broker.broker_id for broker in brokers if not broker.is_fenced])

    async def _fetch_layout(self, session: Session) -> Sequence[Placed]:
        placed = await layout(session)
        self._partitions = len(placed)
        return placed

    async def _fetch_ends(self, session: Session) -> Mapping[Partition, int]:
        partitions = leaders(await self.layout.get(session))
        ends = await known_offsets(session, partitions, LATEST)
        self.rates.record(session.now_ms() / 1000, ends, partitions)
        return ends

    async def _fetch_begins(self, session: Session) -> Mapping[Partition, int]:
        return await known_offsets(session, leaders(await self.layout.get(session)), EARLIEST)

    async def _fetch_groups(self, session: Session) -> list[Read]:
        return await read_by_groups(session, {verdict.group for verdict in await self.verdicts.peek(session) or ()})

    async def _fetch_facts(self, session: Session) -> Facts:
        placed, lags = await asyncio.gather(self.layout.get(session), self.group_lags(session))
        return await facts_of(session, placed, lags)

    async def _fetch_routes(self, session: Session) -> None:
        try:
            self.paths = frozenset((await session.http("GET", "/v1/openapi.json", answer=_OpenApiDocument)).paths)
        except ClusterRefusedError:
            self.paths = frozenset()
            raise


async def _verdicts(session: Session) -> list[Verdict]:
    return await session.verdicts() or []


async def _recent_events(session: Session) -> list[ListedEvent]:
    return [event async for event in events(session, last=_RECENT_EVENTS, follow=False, kinds=())]


class Rates:
    """Derives records/s from successive log end offsets, which works with any Kafka broker."""

    def __init__(self) -> None:
        self._ends: Mapping[Partition, int] = {}
        self._times: deque[float] = deque(maxlen=_RATE_SAMPLES + 1)
        self._partitions: deque[dict[Partition, float]] = deque(maxlen=_RATE_SAMPLES)
        """One sample per interval, with only the partitions that grew."""
        self._topics: deque[dict[str, float]] = deque(maxlen=_RATE_SAMPLES)
        self._unknown: deque[set[Partition | str]] = deque(maxlen=_RATE_SAMPLES)
        """The partitions without a rate in each interval, and their topics."""

    def record(self, now: float, ends: Mapping[Partition, int], partitions: Iterable[Partition] = ()) -> None:
        """Adds a sample. `partitions` includes those whose leaders did not respond."""
        if self._times and now > self._times[-1]:
            seconds, before = now - self._times[-1], self._ends
            rates = {part: (end - before[part]) / seconds for part, end in ends.items() if end > before.get(part, end)}
            topics: defaultdict[str, float] = defaultdict(float)
            for (topic, _), rate in rates.items():
                topics[topic] += rate
            self._partitions.append(rates)
            self._topics.append(topics)

            unknown = {part for part in (*ends, *partitions) if ends.get(part, -1) < before.get(part, math.inf)}
            self._unknown.append({*unknown, *(topic for topic, _ in unknown)})
        self._ends = ends
        self._times.append(now)

    @property
    def step(self) -> float:
        """Mean seconds between two samples."""
        return (self._times[-1] - self._times[0]) / len(self._topics) if self._topics else 0.0

    def total(self, without: Container[str] = ()) -> tuple[float, ...]:
        return tuple(sum(rate for topic, rate in rates.items() if topic not in without) for rates in self._topics)

    def latest(self, partition: Partition) -> float | None:
        """Returns None unless the partition's leader has responded for both of the last two samples."""
        is_known = self._unknown and partition in self._ends and partition not in self._unknown[-1]
        return self._partitions[-1].get(partition, 0.0) if is_known else None

    @property
    def is_complete(self) -> bool:
        """True if the latest total covers all partitions."""
        return bool(self._unknown) and not self._unknown[-1]

    def busiest(self, without: Container[str] = (), samples: int = 1) -> list[tuple[Partition, float]]:
        """Returns mean rates over the latest `samples`, so that the ranking does not flicker with bursty producers."""
        recent = list(self._partitions)[-samples:]
        means: defaultdict[Partition, float] = defaultdict(float)
        for sample in recent:
            for part, rate in sample.items():
                means[part] += rate / len(recent)
        rates = [(part, rate) for part, rate in means.items() if part[0] not in without]
        return sorted(rates, key=lambda item: (-item[1], item[0]))

    def peak(self, *, of_topics: bool = False) -> float:
        """Returns the highest rate of any partition or topic in the history, as a common scale."""
        samples = self._topics if of_topics else self._partitions
        return max((max(sample.values(), default=0) for sample in samples), default=0)

    def of_partition(self, partition: Partition) -> tuple[float | None, ...]:
        samples = zip(self._partitions, self._unknown, strict=True)
        return tuple(None if partition in unknown else rates.get(partition, 0.0) for rates, unknown in samples)

    def of_topic(self, topic: str) -> tuple[float | None, ...]:
        samples = zip(self._topics, self._unknown, strict=True)
        return tuple(None if topic in unknown else rates.get(topic, 0.0) for rates, unknown in samples)
