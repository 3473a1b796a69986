"""Counts client traffic per topic and per API.

`count` wraps the request handlers, and partitions count their own appends. A request is counted by the broker that the
client is connected to, even if it is forwarded. As in Kafka, produced records are counted by the partition's leader,
and follower fetches are counted separately. One request in 32 is timed, as are the first Produce and OffsetCommit
requests after each sample, so that a quiet broker also reports latencies.

The hot path costs one call and one addition per request, and three additions per partition of a Produce request.
`python -m tools.bench.lockstep --by module` measures it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping, Sequence
from functools import partial
from heapq import nlargest
from operator import attrgetter
from typing import Any, Final, cast
from uuid import UUID

from sprawl.base.reporting.history import TopicWriter
from sprawl.base.reporting.metrics import OTHER, Counter, Family, Gauge, Histogram, Registry, Rows
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION, cooperatively, finish
from sprawl.base.wire.dispatch import ConnectionState, Handler, Later, RequestContext, close_unstarted_coroutine
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.topic_traffic import TopicTraffic, TrafficByTopic
from sprawl.broker.quotas.client_quotas import ClientQuotas, QuotaUse
from sprawl.cluster.controller.security_changes import QuotaKey
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Response
from sprawl_protocol.messages import ProduceResponse

SAMPLED: Final = 32
"""One request out of this many is timed."""
_RECENT_TIMES: Final = 2000


class RequestTraffic:
    """Traffic of one API."""

    __slots__ = ("_seconds", "failed", "name", "recent", "timed_until", "total")

    def __init__(self, name: str, seconds: Family[Histogram]) -> None:
        self.name = name
        self.total = 0
        self.failed = 0
        self._seconds = seconds
        self.recent: deque[float] = deque(maxlen=_RECENT_TIMES)
        """Seconds of the latest timed requests."""
        self.timed_until = 0
        """All requests up to this total are timed."""

    def took(self, seconds: float) -> None:
        self.recent.append(seconds)
        self._seconds.of(self.name).observe(seconds)


class Traffic:
    def __init__(
        self,
        registry: Registry,
        image: Callable[[], MetadataImage],
        partitions: Callable[[], Iterable[Partition]],
        now: Callable[[], float],
        *,
        by_topic: TrafficByTopic | None = None,
        record_writer: Callable[[str, TopicWriter], None] = lambda *_: None,
    ) -> None:
        """Registers the traffic metrics.

        `record_writer` receives the topics and the client of each connection's first Produce request, and of one
        request in 32.
        """
        self._record_writer = record_writer
        self._image = image
        self._partitions = partitions
        self._now = now
        self.by_topic = by_topic or TrafficByTopic(image)
        """The fetch handler counts here by itself."""
        self.topics = self.by_topic.topics
        self.requests: dict[ApiKey, RequestTraffic] = {}
        self._counted: dict[tuple[UUID, int], tuple[Partition, int, int, int]] = {}
        """Counts of each partition at the last poll. They are kept because a partition may be closed."""
        self._seconds = registry.histograms(
            "sprawl_request_seconds",
            f"Time from reading a request to sending its response. At least one in {SAMPLED} requests is sampled.",
            "request",
        )
        _register(registry, self)

    def count(self, routes: dict[ApiKey, Handler]) -> None:
        """Replaces the handlers in `routes` by counting ones."""
        for key, handler in routes.items():
            name = "".join(word.capitalize() for word in key.name.split("_"))
            counts = self.requests[key] = RequestTraffic(name, self._seconds)
            routes[key] = self._counting(counts, handler, self._check_produced if key is ApiKey.PRODUCE else None)

    def update(self) -> dict[str, TopicTraffic]:
        """Returns traffic by topic, updated with the appends that partitions have counted since the last call."""
        finish(self.updating())
        return self.topics

    def updating(self) -> Generator[None]:
        """Like `update`, but yields after every few hundred partitions, so that the caller can pause."""
        for count, partition in enumerate(self._partitions(), 1):
            if count % ITEMS_PER_ITERATION == 0:
                yield
            key = (partition.topic_id, partition.index)
            appends, records, size = partition.appends, partition.records_in, partition.bytes_in
            before = self._counted.get(key)
            if not appends or (before is not None and before[0] is partition and before[1] == appends):
                continue
            known = before[1:] if before is not None and before[0] is partition else (0, 0, 0)
            self._counted[key] = (partition, appends, records, size)
            topic = self.by_topic.of(partition.topic, partition.topic_id)
            topic.produces += appends - known[0]
            topic.records_in += records - known[1]
            topic.bytes_in += size - known[2]

    def take_times(self, key: ApiKey) -> list[float]:
        """Returns the seconds of the requests that were timed since the last call."""
        counts = self.requests[key]
        times = list(counts.recent)
        counts.recent.clear()
        counts.timed_until = counts.total + SAMPLED
        return times

    def forget_deleted(self, image: MetadataImage) -> None:
        """Drops deleted topics, to make room for others."""
        for name in [name for name in self.topics if name != OTHER and name not in image.topics]:
            del self.topics[name]
        for key in [key for key in self._counted if key[0] not in image.topics_by_id]:
            del self._counted[key]

    # -- counting requests ----------------------------------------------------------------------------------

    def _counting(self, counts: RequestTraffic, handler: Handler, examine: Callable[[Any], Any] | None) -> Handler:
        """Wraps a handler to count requests and sample their latency. Responses pass through `examine`."""

        def handle(context: RequestContext, request: Any) -> Any:
            counts.total = total = counts.total + 1
            is_sample = total % SAMPLED == 1 or total <= counts.timed_until
            if examine is not None and (is_sample or not _has_produced(context.connection)):
                self._check_writer(context, request)
            try:
                if is_sample:
                    began = self._now()
                    result = self._timed(counts, handler(context, request), began)
                else:
                    result = handler(context, request)
            except ApiError:
                counts.failed += 1
                raise
            if examine is None:
                return result
            return result.through(examine) if isinstance(result, Later) else examine(result)

        return handle

    def _timed(self, counts: RequestTraffic, result: Any, began: float) -> Any:
        if isinstance(result, Later):
            return result.through(lambda settled: self._timed(counts, settled, began))
        if isinstance(result, Awaitable):
            return _Watched(result, lambda _: counts.took(self._now() - began))
        counts.took(self._now() - began)
        return result

    def _check_writer(self, context: RequestContext, request: Any) -> None:
        writer = TopicWriter(context.client_id, str(context.principal), context.client_host)
        for each in request.topic_data:
            topic = self._image().topics.get(each.name) or self._image().topics_by_id.get(each.topic_id)
            if topic is not None:
                self._record_writer(topic.name, writer)

    def _check_produced(self, answer: Any) -> Any:
        if not isinstance(answer, Response):
            return None if answer is None else _Watched(answer, self._check_produced)
        for topic in cast("ProduceResponse", answer).responses:
            for partition in topic.partition_responses:
                if partition.error_code:
                    self.by_topic.of(topic.name, topic.topic_id).failed_produces += 1
        return answer


class _Watched:
    """Awaits a response, and calls `examine` with it. Needs no task of its own."""

    __slots__ = ("_examine", "_work")

    def __init__(self, work: Awaitable[Any], examine: Callable[[Any], None]) -> None:
        self._work = work
        self._examine = examine

    def __await__(self) -> Generator[Any, Any, Any]:
        response = yield from self._work.__await__()
        self._examine(response)
        return response

    def close(self) -> None:
        """Closes a coroutine that is never awaited, because its client has gone."""
        close_unstarted_coroutine(self._work)


def _has_produced(connection: ConnectionState) -> bool:
    return connection.producer is not None or connection.routed_batches is not None


def _register(registry: Registry, traffic: Traffic) -> None:
    def by_topic(of: Callable[[TopicTraffic], int]) -> Callable[[], Rows]:
        return lambda: [((name,), of(counts)) for name, counts in traffic.update().items()]

    topics: tuple[tuple[str, str, Callable[[TopicTraffic], int]], ...] = (
        ("bytesin", "Bytes of records appended by producers.", lambda counts: counts.bytes_in),
        ("bytesout", "Bytes of records fetched by clients.", lambda counts: counts.bytes_out),
        ("messagesin", "Records appended by producers.", lambda counts: counts.records_in),
        ("totalproducerequests", "Appends by producers, one per partition.", lambda counts: counts.produces),
        ("failedproducerequests", "Appends that were rejected immediately.", lambda counts: counts.failed_produces),
        ("totalfetchrequests", "Partitions in responses to consumer Fetch requests.", lambda counts: counts.fetches),
        (
            "failedfetchrequests",
            "Partitions with an error in responses to consumer Fetch requests.",
            lambda counts: counts.failed_fetches,
        ),
    )
    for name, text, of in topics:
        registry.table(
            f"kafka_server_brokertopicmetrics_{name}_total", text, ("topic",), by_topic(of), kind=Counter.KIND
        )
    registry.counter(
        "kafka_server_brokertopicmetrics_replicationbytesout_total",
        "Bytes of records fetched by followers.",
        lambda: traffic.by_topic.to_nodes.bytes_out,
    )
    registry.table(
        "kafka_network_requestmetrics_requests_total",
        "Requests by API, including those of other brokers.",
        ("request",),
        lambda: [((request.name,), request.total) for request in list(traffic.requests.values()) if request.total],
        kind=Counter.KIND,
    )
    registry.table(
        "sprawl_requests_refused_total",
        "Requests rejected as a whole.",
        ("request",),
        lambda: [((request.name,), request.failed) for request in list(traffic.requests.values()) if request.failed],
        kind=Counter.KIND,
    )


_MAXIMUM: Final = 100
"""Clients choose their ids, so only the most utilized quotas have metrics."""
_KAFKAS: Final = (
    (QuotaKey.PRODUCED_BYTES, "produce", "byte_rate", "Bytes per second from producers with quotas."),
    (QuotaKey.FETCHED_BYTES, "fetch", "byte_rate", "Bytes per second to consumers with quotas."),
    (
        QuotaKey.REQUEST_TIME,
        "request",
        "request_time",
        "Request processing time of clients with quotas, as a percentage of one core.",
    ),
)
"""Quotas with their types in Kafka's metrics, such as `kafka.server:type=Produce,user=ann,client-id=shop`."""


class QuotaMetrics:
    """Metrics of clients with quotas: what they use, and how long they are throttled."""

    def __init__(self, registry: Registry, quotas: ClientQuotas, now: Callable[[], float]) -> None:
        self._quotas = quotas
        self._now = now
        self._fullest: Sequence[QuotaUse] = ()
        self.throttled: Mapping[str, float] = {}
        """Seconds since the clients were first over their quotas."""
        ratio = "Utilization of the most heavily used client quotas. Above 1, the client is throttled."
        total = "Throttle time imposed on clients, for the most heavily used quotas."
        for kind, name, text, value in (
            (Gauge.KIND, "sprawl_quota_used_ratio", ratio, _fullness),
            (Counter.KIND, "sprawl_quota_throttle_seconds_total", total, attrgetter("throttle_seconds")),
        ):
            registry.table(name, text, ("quota", "user", "client_id"), partial(self._rows, value), kind=kind)
        waits = "Throttle time in milliseconds for the next request of a client that exceeds this quota."
        for key, kind, rate, text in _KAFKAS:
            for name, told, value in ((rate, text, attrgetter("used")), ("throttle_time", waits, _wait_ms)):
                name, read = f"kafka_server_{kind}_{name}", partial(self._rows, value, key)
                registry.table(name, told, ("user", "client_id"), read)

    async def measure(self) -> None:
        uses = [each async for each in cooperatively(self._quotas.uses(self._now()))]
        self._fullest = nlargest(_MAXIMUM, uses, key=_fullness)
        self.throttled = {str(use): use.throttled_for for use in uses if use.throttled_for}

    def _rows(self, value: Callable[[QuotaUse], float], key: QuotaKey | None = None) -> Rows:
        """Returns the rows of the most utilized quotas. `key` selects one quota type, and omits that label."""
        return [
            ((*([str(each.key)] if key is None else []), each.user or "", each.client_id or ""), value(each))
            for each in self._fullest
            if key in (None, each.key)
        ]


def _fullness(each: QuotaUse) -> float:
    return each.used / each.limit


def _wait_ms(each: QuotaUse) -> float:
    return 1000 * each.wait
