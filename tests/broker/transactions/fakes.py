"""A transaction coordinator over a log in memory, and partition leaders that can refuse markers or stay silent."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass, field, replace
from typing import Any
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.wire.client import NotConnectedError
from sprawl.broker.transactions.coordinator import TransactionCoordinator, TransactionSettings
from sprawl.broker.transactions.markers import MarkerSender
from sprawl.broker.transactions.metadata import (
    ProducerIdentity,
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
)
from sprawl.broker.transactions.service import sweeps_of
from sprawl.broker.transactions.shard import TransactionShard
from sprawl.broker.transactions.topic_ids import by_name, from_wire
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    PartitionErrorCode,
    TopicErrorCodes,
    WritableTxnMarker,
    WritableTxnMarkerResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from tests import unguarded
from tests.broker.groups.fakes import FakeClock, FakeLog, settle

ID = "id"
V1, V2 = TransactionProtocol.V1, TransactionProtocol.V2
_DEFAULTS = TransactionSettings.of(BrokerConfig())
QUICK = replace(_DEFAULTS, topic=replace(_DEFAULTS.topic, partitions=1), timeout_check_interval_ms=1000)


def topic_of(name: str, *leaders: int) -> TopicImage:
    partitions = (PartitionImage(index, leader, 0, 0, (leader,), (leader,)) for index, leader in enumerate(leaders))
    return TopicImage(name, UUID(int=hash(name) % 2**64), tuple(partitions), internal=False)


def image_of(*topics: TopicImage) -> MetadataImage:
    return MetadataImage(
        "cluster", topics={topic.name: topic for topic in topics}, topics_by_id={topic.id: topic for topic in topics}
    )


@dataclass
class FakeLeaders:
    """The leaders of partitions, with the markers that they have written."""

    written: Counter[tuple[TransactionPartition, bool, int]] = field(default_factory=Counter)
    """Partition, commit or abort, and epoch."""
    refusals: dict[TransactionPartition, list[ErrorCode]] = field(default_factory=dict)
    """Each refuses one marker."""
    dead: set[int] = field(default_factory=set)
    silent: dict[int, asyncio.Event] = field(default_factory=dict)
    """These nodes answer once their event is set."""
    requests: list[WriteTxnMarkersRequest] = field(default_factory=list)

    async def __call__(self, node_id: int, request: WriteTxnMarkersRequest, channel: str) -> WriteTxnMarkersResponse:
        self.requests.append(request)
        await asyncio.sleep(0)
        if node_id in self.dead:
            raise NotConnectedError(f"node {node_id} is away")
        if node_id in self.silent:
            await self.silent[node_id].wait()
        return WriteTxnMarkersResponse(markers=[self._answer(each) for each in request.markers])

    def _answer(self, marker: WritableTxnMarker) -> WritableTxnMarkerResult:
        topics = []
        for each in marker.topics:
            results = []
            for index in each.partition_indexes:
                partition = TransactionPartition(from_wire(each.name, index).topic, index)
                refusals = self.refusals.get(partition)
                code = refusals.pop(0) if refusals else ErrorCode.NONE
                if code is ErrorCode.NONE:
                    self.written[partition, marker.transaction_result, marker.producer_epoch] += 1
                results.append(PartitionErrorCode(partition_index=index, error_code=int(code)))
            topics.append(TopicErrorCodes(name=each.name, partitions=results))
        return WritableTxnMarkerResult(producer_id=marker.producer_id, topics=topics)

    def markers(self) -> set[tuple[str, str]]:
        """The written markers, in short."""
        return {(str(partition), "commit" if commit else "abort") for partition, commit, _ in self.written}


class TransactionCoordinating:
    """A coordinator of one partition. Its log outlives it: another one starts from there."""

    def __init__(
        self, log: FakeLog | None = None, leaders: FakeLeaders | None = None, settings: TransactionSettings = QUICK
    ) -> None:
        self.log = log or FakeLog()
        self.leaders = leaders or FakeLeaders()
        self.image = image_of(topic_of("t", 1, 2, 3))
        self.settings = settings
        self.clock = FakeClock()
        self.clock_in_doubt = False
        self.last_id = 100
        self.first_valid_id = 0
        self.sender = MarkerSender(lambda: self.image, self.leaders, settings.marker_retry_ms)
        self.led = unguarded.led_partitions(
            settings.topic,
            self.log,
            lambda writer: TransactionShard(
                writer, self.clock.wall_ms, self._take_id, self.sender, 0.05, self.first_valid_id
            ),
            lambda: 1,
            sweeps_of(settings),
            clock_in_doubt=lambda: self.clock_in_doubt,
        )
        self.coordinator = TransactionCoordinator(self.led, settings, self.clock.wall_ms)

    async def _take_id(self) -> int:
        self.last_id += 1
        await asyncio.sleep(0)
        return self.last_id

    async def __aenter__(self) -> TransactionCoordinating:
        self.led.start()
        self.led.lead(0, self.log.epoch)
        await settle()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.led.stop()
        await self.sender.stop()

    async def init(self, claimed: ProducerIdentity | None = None, **fields: Any) -> ProducerIdentity:
        return await self.coordinator.init_producer_id(
            fields.get("transactional_id", ID), fields.get("timeout_ms", 60_000), claimed
        )

    async def add(
        self, identity: ProducerIdentity, *indexes: int, protocol: TransactionProtocol = V1, transactional_id: str = ID
    ) -> None:
        partitions = frozenset(by_name(self.image, "t", index) for index in indexes)
        await self.coordinator.add_partitions(transactional_id, identity, partitions, protocol)

    async def end(
        self,
        identity: ProducerIdentity,
        *,
        commit: bool = True,
        protocol: TransactionProtocol = V1,
        transactional_id: str = ID,
    ) -> ProducerIdentity:
        return await self.coordinator.end_transaction(transactional_id, identity, protocol, commit=commit)

    @property
    def now(self) -> TransactionMetadata:
        return self.coordinator.describe(ID)

    async def until_state(self, label: str) -> None:
        async with asyncio.timeout(60):
            while self.now.status.label != label:
                await asyncio.sleep(0.01)
