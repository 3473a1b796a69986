"""Consumers that read old records as fast as they can, or poll for new ones."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.wire.client import KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchResponse
from sprawl_protocol.records import headers
from tools.simulate.flow.client import API_VERSION, FlowPeriod, LoadClient
from tools.simulate.flow.comparison import ClientMeasurement
from tools.simulate.pairs.users import fetch_request

_BACKFILL_BYTES_PER_SECOND: Final = 12e6
"""The rate at which the application processes records. It bounds the cost of a world whose reads are cached."""


@dataclass
class BackfillConsumer(LoadClient):
    """Reads the first partition up to `end_offset`, and then starts again."""

    end_offset: int

    async def run(self, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        client = await period.connect(self.topic, self.name)
        offset = 0
        while not period.is_over:
            wanted_at = period.elapsed
            next_offset, size = await _fetch(client, self.topic, offset, min_bytes=1)
            measurement.record(wanted_at=wanted_at, now=period.elapsed, volume=size)
            offset = next_offset % self.end_offset
            await period.sleep_until(period.elapsed + size / _BACKFILL_BYTES_PER_SECOND)


@dataclass
class PollingConsumer(LoadClient):
    """Fetches the new records of the first partition at fixed times, without a long poll."""

    times: Sequence[float]

    async def run(self, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        client = await period.connect(self.topic, self.name)
        offset = 0
        for wanted_at in self.times:
            await period.sleep_until(wanted_at)
            offset, size = await _fetch(client, self.topic, offset, min_bytes=0)
            measurement.record(wanted_at=wanted_at, now=period.elapsed, volume=size)


async def _fetch(client: KafkaClient, topic: str, offset: int, *, min_bytes: int) -> tuple[int, int]:
    """Returns the next offset and the number of bytes read."""
    request = fetch_request({(topic, 0): offset})
    request.min_bytes = min_bytes
    response = await client.request(request, API_VERSION, expect=FetchResponse)

    row = response.responses[0].partitions[0]
    assert not row.error_code, f"a fetch from {topic} got {ErrorCode(row.error_code).name}"
    records = row.records or b""
    return max((header.next_offset for _, header in headers(records)), default=offset), len(records)
