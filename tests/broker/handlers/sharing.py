"""The handlers of share groups on one partition, and members that call them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, cast
from unittest.mock import patch
from uuid import UUID

from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.reporting.consumer_traffic import ConsumerTraffic
from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.wire.dispatch import RequestContext
from sprawl.base.wire.memory import ResponseMemory
from sprawl.broker.handlers.share_fetch import ShareFetchHandlers
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.pending.read_scheduler import ReadScheduler
from sprawl.broker.routing.old_rights import OldRights
from sprawl.broker.share.record_states import DeadLetters, DeliverySettings
from sprawl.broker.share.settings import ShareSettings
from sprawl.broker.share.share_partitions import SharePartitions
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, StoredSettings
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)
from sprawl_protocol.messages.share_groups import (
    AcknowledgementBatch,
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareFetchRequestFetchPartition,
    ShareFetchRequestFetchTopic,
)
from tests.broker.groups.fakes import FakeClock
from tests.broker.partitions.building import partition, send
from tests.broker.share.states import TOPIC, ShareStates

LONG_MS = 60_000
"""Longer than a test may take: a fetch that waits for it fails the test."""
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)


class Hints:
    def add_to_share(self, context: RequestContext, response: ShareFetchResponse) -> None: ...


async def in_thread(work: Callable[[], Any]) -> Any:
    await asyncio.sleep(0)
    return work()


class Router:
    def __init__(self, led: Partition) -> None:
        self.led = led

    def topic_name(self, name: str, topic_id: UUID) -> str:
        return "orders" if topic_id == TOPIC else ""

    def leader_by_id(self, topic_id: UUID, index: int) -> Partition:
        if topic_id != TOPIC:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_ID, "no such topic")
        return self.led


class Shared:
    """A node that leads one partition, which share groups read."""

    def __init__(self, led: Partition, states: ShareStates, settings: DeliverySettings, **group: str) -> None:
        self.led = led
        self.states = states
        self.letters: list[DeadLetters] = []
        self.image = MetadataImage(
            "cluster", features={"share.version": 2}, configs={ConfigKind.GROUP: {"g": StoredSettings(group)}}
        )
        clock = FakeClock()
        self.partitions = SharePartitions(
            cast(Any, Router(led)),
            states.client,
            self,
            ShareSettings(settings),
            lambda: self.image,
            clock,
            10,
            ClientCounters(float),
        )
        self.old_rights = OldRights(lambda _: False)
        self.handlers = ShareFetchHandlers(
            self.partitions,
            AllowAll(),
            clock,
            1 << 20,
            cast(Any, Hints()),
            ResponseMemory(1 << 24),
            ReadScheduler(),
            in_thread,
            self.old_rights,
            ConsumerTraffic(),
        )

    def set_group(self, **group: str) -> None:
        """Replaces the settings of the group."""
        self.image = MetadataImage(
            "cluster", features=self.image.features, configs={ConfigKind.GROUP: {"g": StoredSettings(group)}}
        )

    async def send(self, group_id: str, partition: Partition, letters: DeadLetters) -> None:
        """Takes the place of the dead-letter queue."""
        await asyncio.sleep(0)
        self.letters.append(letters)


@asynccontextmanager
async def shared(
    tmp_path: Path, *, settings: DeliverySettings | None = None, start: int = 0, **group: str
) -> AsyncIterator[Shared]:
    async with partition(tmp_path) as led, ShareStates() as states:
        assert await states.client.initialize("g", 1, {(TOPIC, 0): start}) == {(TOPIC, 0): None}
        node = Shared(led, states, settings or DeliverySettings(), **group)
        patience = dict.fromkeys(("_LOADING_SECONDS", "_LOCKING_SECONDS"), LONG_MS / 1000)  # for a busy machine
        with patch.multiple("sprawl.broker.handlers.share_fetch", **patience):
            yield node
        node.partitions.stop()


class Member:
    """A consumer with one connection."""

    def __init__(self, node: Shared, member_id: str = "m1", connection_id: int = 1) -> None:
        self.node = node
        self.member_id = member_id
        self.epoch = 0
        self.context = RequestContext(2, "client", "", ANONYMOUS, "PLAINTEXT", connection_id)

    async def raw_fetch(self, *acks: tuple[int, int, int], **fields: Any) -> ShareFetchResponse:
        batches = [AcknowledgementBatch(first_offset=a, last_offset=b, acknowledge_types=[c]) for a, b, c in acks]
        asked = ShareFetchRequestFetchPartition(partition_index=0, acknowledgement_batches=batches)
        values: dict[str, Any] = {
            "group_id": "g",
            "member_id": self.member_id,
            "share_session_epoch": self.epoch,
            "max_wait_ms": 0,
            "max_bytes": 1 << 20,
            "max_records": 500,
            "batch_size": 500,
            "topics": [ShareFetchRequestFetchTopic(topic_id=TOPIC, partitions=[asked])],
        }
        response = await self.node.handlers.share_fetch(self.context, ShareFetchRequest(**{**values, **fields}))
        if not response.error_code:
            self.epoch += 1
        return response

    async def fetch(self, *acks: tuple[int, int, int], **fields: Any) -> Sequence[tuple[int, int, int]]:
        """Returns first and last offset, and delivery count, of what was acquired."""
        response = await self.raw_fetch(*acks, **fields)
        assert not response.error_code, response.error_message
        found = [each for topic in response.responses for each in topic.partitions]
        assert not any(each.error_code or each.acknowledge_error_code for each in found), found
        got = [record for each in found for record in each.acquired_records]
        return [(each.first_offset, each.last_offset, each.delivery_count) for each in got]

    async def acknowledge(self, *acks: tuple[int, int, int], epoch: int | None = None) -> ErrorCode:
        batches = [AcknowledgementBatch(first_offset=a, last_offset=b, acknowledge_types=[c]) for a, b, c in acks]
        asked = AcknowledgePartition(partition_index=0, acknowledgement_batches=batches)
        request = ShareAcknowledgeRequest(
            group_id="g",
            member_id=self.member_id,
            share_session_epoch=self.epoch if epoch is None else epoch,
            is_renew_ack=any(kind == RENEW for _, _, kind in acks),
            topics=[AcknowledgeTopic(topic_id=TOPIC, partitions=[asked])] if acks else [],
        )
        response: ShareAcknowledgeResponse = await self.node.handlers.share_acknowledge(self.context, request)
        if response.error_code:
            return ErrorCode(response.error_code)
        self.epoch += 1
        return ErrorCode(response.responses[0].partitions[0].error_code) if acks else ErrorCode.NONE


async def produce(led: Partition, count: int) -> None:
    for _ in range(count):
        commit = send(led)
    await commit.wait()
