"""One connection that produces to one source broker, with one client ID.

Requests reach the broker in call order. Only `open` replaces the connection, so the caller can tell which requests
share one. A broker that throttles the client ID stops reading from the connection for the throttle time (KIP-219).
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Mapping
from typing import Final

from sprawl.base.client.topic_client import Place
from sprawl.base.runtime import Clock
from sprawl.base.wire.client import KafkaClient, NotConnectedError
from sprawl.features.links.source import SourceCluster
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.primitives import Buffer

_ACKS_ALL: Final = -1
_ACKS_NONE: Final = 0
_LAST_VERSION_WITH_NAMES: Final = 12
"""The last version of Produce that names topics."""
_RESPONSE_TIMEOUT_SECONDS: Final = 3600.0
"""Response timeout. Callers stop waiting much earlier, unless the broker throttles them."""


class SourceProducer:
    def __init__(self, source: SourceCluster, broker: int, client_id: str, clock: Clock) -> None:
        """Creates a producer for one source broker. An empty `client_id` selects the link's own."""
        self._source = source
        self._broker = broker
        self._client_id = client_id
        self._clock = clock
        self._client: KafkaClient | None = None
        self._session_deadline = 0.0
        self.throttled_until = 0.0

    @property
    def is_throttled(self) -> bool:
        return self._clock.monotonic() < self.throttled_until

    @property
    def is_open(self) -> bool:
        """Returns False if the connection is lost, or if its SASL session is about to expire."""
        return self._client is not None and self._client.connected and self._clock.monotonic() < self._session_deadline

    async def open(self) -> None:
        """Waits until requests may be sent. No request may be in flight. Raises `ClientError`."""
        if self.is_throttled:
            await sleep(self.throttled_until - self._clock.monotonic())
        if not self.is_open:
            self.close()
            self._client, self._session_deadline = await self._source.connect(self._broker, self._client_id)

    def close(self) -> None:
        """Closes the connection, which fails all in-flight requests."""
        if self._client is not None:
            self._client.abort()
            self._client = None

    async def produce(self, batches: Mapping[Place, Buffer], timeout_ms: int) -> dict[Place, PartitionProduceResponse]:
        """Sends with acks=all, and returns a response for each batch. Raises `ClientError`."""
        client = self._connected()
        request = _request(batches, _ACKS_ALL, timeout_ms)
        response = await client.request(
            request, _version(client), timeout=_RESPONSE_TIMEOUT_SECONDS, expect=ProduceResponse
        )
        if response.throttle_time_ms > 0:
            self.throttled_until = self._clock.monotonic() + response.throttle_time_ms / 1000
        answers = {
            (topic.name, answer.index): answer for topic in response.responses for answer in topic.partition_responses
        }
        return {place: answers.get(place) or _omitted_partition_error() for place in batches}

    async def produce_without_answer(self, batches: Mapping[Place, Buffer]) -> None:
        """Sends with acks=0. If the broker rejects a batch, it closes the connection. Raises `ClientError`."""
        client = self._connected()
        await client.send(_request(batches, _ACKS_NONE, 0), _version(client))

    def _connected(self) -> KafkaClient:
        if self._client is None:
            raise NotConnectedError(f"the connection to broker {self._broker} of the source was closed")
        return self._client


def _version(client: KafkaClient) -> int:
    return min(client.version_for(ProduceRequest), _LAST_VERSION_WITH_NAMES)


def _request(batches: Mapping[Place, Buffer], acks: int, timeout_ms: int) -> ProduceRequest:
    topics: dict[str, TopicProduceData] = {}
    for (name, index), records in batches.items():
        if name not in topics:
            topics[name] = TopicProduceData(name=name)
        topics[name].partition_data.append(PartitionProduceData(index=index, records=records))
    return ProduceRequest(acks=acks, timeout_ms=timeout_ms, topic_data=list(topics.values()))


def _omitted_partition_error() -> PartitionProduceResponse:
    return PartitionProduceResponse(
        error_code=ErrorCode.UNKNOWN_SERVER_ERROR, error_message="the source's response omits this partition"
    )
