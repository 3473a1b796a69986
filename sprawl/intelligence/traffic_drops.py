"""Samples the log end offsets of all topics once a minute, and reports topics whose traffic has dropped.

Every voter keeps its own file of samples, so that a new controller has the last week. Only the controller reports.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Sequence
from functools import partial
from heapq import nlargest
from typing import TYPE_CHECKING, Final
from uuid import UUID

import msgspec
from crc32c import crc32c

from sprawl.base.config.topics import TRAFFIC_DROP_LEVEL
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.diagnosis import Level, Subject
from sprawl.base.contract.traffic_drops import TrafficDrop
from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.durations import duration_text
from sprawl.base.security.access import Requester, may_see_topic
from sprawl.cluster.metadata.image import TopicImage
from sprawl.intelligence.usual_traffic import TrafficPast, TrafficShortfall, UsualTraffic

if TYPE_CHECKING:
    from sprawl.node.services import Services

log: Final = logging.getLogger(__name__)

_MINUTE_MS: Final = 60_000
_STORE_MINUTES: Final = 60
_MAX_TOPICS: Final = 2000
"""Maximum number of monitored topics. Each takes 8 KB."""
_TOPICS_PER_ITERATION: Final = 50
_CHECKSUM_ID: Final = UUID(int=0)
"""The stored entry whose `slot` is the CRC-32C of the others. Releases up to 0.8.0 take it for a deleted topic."""


class TrafficDropWatch:
    def __init__(self, services: Services) -> None:
        self._services = services
        self._runtime = services.runtime
        self._path = f"{services.config.data_dir}/usual-traffic.v1"
        self._topics: dict[UUID, UsualTraffic] = {}
        self.current: Sequence[TrafficDrop] = ()

    def register_metrics(self, registry: Registry) -> None:
        registry.table(
            "sprawl_topic_traffic_dropped",
            "1 for each topic that receives far fewer records than usual. Reported by the controller.",
            ("topic", "level"),
            lambda: [((drop.topic, str(drop.level)), 1) for drop in self.current],
        )

    async def visible_to(self, requester: Requester, _: NoQuery) -> list[TrafficDrop]:
        authorizer = self._services.metadata.authorizer
        return [drop async for drop in cooperatively(self.current) if may_see_topic(authorizer, requester, drop.topic)]

    async def run(self) -> None:
        await self.load()
        clock = self._runtime.clock
        while True:
            await sleep(1 + (-clock.agreed_ms() - 1000) % _MINUTE_MS / 1000)  # an early timer must not repeat a minute
            try:
                await self.measure(round(clock.agreed_ms() / _MINUTE_MS))
            except Exception:
                log.exception("cannot measure topic traffic, retrying in a minute")

    async def measure(self, minute: int) -> None:
        services, image = self._services, self._services.image()
        is_voter = services.identity.node_id in services.quorum.voters.ids
        levels = {
            topic.id: Level(level)
            async for topic in cooperatively(image.topics.values() if is_voter else ())
            if not topic.is_own
            and (level := services.settings.topic(image, topic.name).sprawl_traffic_drop_level) != "off"
        }
        ends = await self._ends([image.topics_by_id[topic_id] for topic_id in levels])
        sizes = {topic_id: traffic.end for topic_id, traffic in self._topics.items() if topic_id in levels} | ends
        chosen = nlargest(_MAX_TOPICS, sizes, key=lambda topic_id: (levels[topic_id] is Level.WARNING, sizes[topic_id]))
        topics = {}
        drops = []
        async for topic_id in cooperatively(chosen, _TOPICS_PER_ITERATION):
            traffic = topics[topic_id] = self._topics.get(topic_id) or UsualTraffic(TrafficPast())
            if topic_id in ends:
                traffic.observe(minute, ends[topic_id])
            if services.quorum.leading and (shortfall := traffic.shortfall()):
                drops.append(_drop(image.topics_by_id[topic_id].name, levels[topic_id], shortfall))
        self._topics = topics
        self.current = drops
        if topics and minute % _STORE_MINUTES == 0:
            await self._store()

    async def _ends(self, topics: list[TopicImage]) -> dict[UUID, int]:
        """Returns the sum of each topic's log end offsets, omitting unused topics and those with an unresponsive
        leader."""
        ends = await self._services.groups.consumer_lag.ends(
            (topic.name, partition.index) for topic in topics for partition in topic.partitions
        )
        sums = {}
        async for topic in cooperatively(topics, _TOPICS_PER_ITERATION):
            known = [ends[key] for partition in topic.partitions if (key := (topic.name, partition.index)) in ends]
            if len(known) == len(topic.partitions) and any(known):
                sums[topic.id] = sum(known)
        return sums

    async def load(self) -> None:
        files = self._runtime.files
        try:
            if files.exists(self._path):
                data = await self._runtime.in_thread(partial(files.read_bytes, self._path))
                stored = _decode(data)
                self._topics = {
                    topic_id: UsualTraffic(history) async for topic_id, history in cooperatively(stored.items())
                }
        except (OSError, ValueError, msgspec.DecodeError) as problem:
            log.warning(
                "%s: cannot be read, so the usual traffic of topics is learned from scratch: %s", self._path, problem
            )

    async def _store(self) -> None:
        histories = {topic_id: traffic.past() async for topic_id, traffic in cooperatively(self._topics.items())}
        data = _encode(histories)
        try:
            await self._runtime.in_thread(partial(self._runtime.files.write_atomic, self._path, data))
        except OSError as problem:
            log.warning("%s: write failed, retrying in an hour: %s", self._path, problem)


def _encode(histories: dict[UUID, TrafficPast]) -> bytes:
    checksum = crc32c(msgspec.msgpack.encode(histories))
    return msgspec.msgpack.encode({**histories, _CHECKSUM_ID: TrafficPast(slot=checksum)})


def _decode(data: bytes) -> dict[UUID, TrafficPast]:
    """Verifies and decodes the stored traffic. Raises `ValueError`, `msgspec.DecodeError`."""
    encoded = msgspec.msgpack.decode(data, type=dict[UUID, msgspec.Raw])
    histories = {topic_id: msgspec.msgpack.decode(history, type=TrafficPast) for topic_id, history in encoded.items()}
    if _CHECKSUM_ID in encoded:
        del encoded[_CHECKSUM_ID]
        if histories.pop(_CHECKSUM_ID).slot != crc32c(msgspec.msgpack.encode(encoded)):
            raise ValueError("its checksum does not match")
    return histories


def _drop(topic: str, level: Level, shortfall: TrafficShortfall) -> TrafficDrop:
    seconds = shortfall.minutes * 60
    cause = f"topic {topic} received {shortfall.records:,.0f} records in {duration_text(seconds)}, "
    if shortfall.limit is None:
        cause += f"down from {shortfall.usual / shortfall.minutes:,.0f} per minute"
    else:
        cause += (
            f"compared with the usual {shortfall.usual:,.0f} at this time. Its learned threshold is "
            f"{shortfall.limit:.0%} of the usual traffic"
        )
    return TrafficDrop(
        kind="traffic-dropped",
        level=level,
        subjects=(Subject.topic(topic),),
        headline=f"Traffic of topic {topic} has dropped",
        cause=cause,
        step=f"check its producers, or set {TRAFFIC_DROP_LEVEL}=off for the topic if such drops are intended",
        topic=topic,
        records_per_second=shortfall.records / seconds,
        usual_per_second=shortfall.usual / seconds,
    )
