"""Consumes and produces for the final checks, which must first discover a log's start and end offsets."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial

from sprawl.base.wire.client import ClientError
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from sprawl_protocol.records import Record, headers, records_of
from sprawl_protocol.transaction_markers import ReadCommitted
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks
from tools.simulate.link_incidents import eventually
from tools.simulate.links import log_bounds, send_records
from tools.simulate.workload import SETTLING, ClientStage


async def read_log(links: ClientLinks, topic: str, partition: int = 0) -> dict[int, bytes]:
    """Returns the committed values by offset, up to the present high watermark. Raises `AssertionError`."""
    return {record.offset: bytes(record.value or b"") for record in await read_records(links, topic, partition)}


async def read_records(links: ClientLinks, topic: str, partition: int = 0) -> list[Record]:
    """Returns the committed records, up to the present high watermark. Raises `AssertionError`."""
    bounds = partial(log_bounds, links, topic, partition)
    position, end = await eventually(f"the offsets of {topic}-{partition}", bounds)
    records: list[Record] = []
    deadline = asyncio.get_running_loop().time() + SETTLING
    while (before := position) < end:
        wanted = FetchPartition(partition=partition, fetch_offset=position, partition_max_bytes=1 << 20)
        topics = [FetchTopic(topic=topic, partitions=[wanted])]
        request = FetchRequest(max_wait_ms=500, min_bytes=1, isolation_level=1, topics=topics)
        with suppress(ClientError, OSError, LookupError):
            leader = await links.to((await links.leaders(topic))[partition])
            data = (await leader.request(request, version=12, expect=FetchResponse)).responses[0].partitions[0]
            if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                position = max(position, (await bounds())[0])
            committed, batches = ReadCommitted(data.aborted_transactions), bytes(data.records or b"")
            for at, header in headers(batches):
                if committed.sees(batches, at, header):
                    records += records_of(batches, at)
                position = header.next_offset
        if position == before:
            if asyncio.get_running_loop().time() > deadline:
                raise HistoryError(f"{topic}-{partition} cannot be read from offset {position} to {end}")
            await asyncio.sleep(0.5)
    return records


async def read_numbers(links: ClientLinks, topic: str, partition: int = 0) -> list[tuple[int, int]]:
    """Returns the offset and the number of each committed record."""
    return [(offset, int(value)) for offset, value in (await read_log(links, topic, partition)).items()]


async def write_one(stage: ClientStage, topic: str, partition: int = 0, record: Record | None = None) -> int:
    """Produces one record with retries, and returns its offset. Raises `AssertionError`."""
    record = record or Record(0, stage.runtime.clock.wall_ms(), None, b"-1")
    attempt = partial(send_records, stage.links(), topic, partition, [record])
    return await eventually(f"that {topic}-{partition} takes a record", attempt)
