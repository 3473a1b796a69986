"""Writes keys to a compacted topic, and checks the latest value of each."""

from __future__ import annotations

import asyncio

from sprawl.base.wire.client import ClientError
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch, headers, records_of
from tests.scenarios.operating import Operator
from tools.simulate.cluster import SimulatedCluster

KEYS = 12


class Table:
    """One partition, written and read at its present leader."""

    def __init__(self, operator: Operator, cluster: SimulatedCluster) -> None:
        self.operator = operator
        self.cluster = cluster
        self.state: dict[bytes, int] = {}
        self.next = 0

    async def write(self, count: int) -> None:
        for _ in range(count):
            await self.write_to(b"key%d" % (self.next * 5 % KEYS))

    async def write_to(self, key: bytes) -> None:
        await self._put(Record(0, 1_000 + self.next, key, b"%d " % self.next + bytes(400)))
        self.state[key] = self.next
        self.next += 1

    async def delete(self, key: bytes) -> None:
        await self._put(Record(0, 1_000 + self.next, key, None))
        self.state.pop(key, None)

    async def _put(self, record: Record) -> None:
        """Repeats the record until it is acknowledged, so it may be there twice."""
        data = PartitionProduceData(index=0, records=build_batch([record] * 20))
        while True:
            topic = await self.operator.topic()
            leader = topic.partitions[0].leader_id
            topics = [TopicProduceData(topic_id=topic.topic_id, partition_data=[data])]
            request = ProduceRequest(acks=-1, timeout_ms=2000, topic_data=topics)
            try:
                answer = await self.operator.ask_of(self._name(leader), request, ProduceResponse)
                if not answer.responses[0].partition_responses[0].error_code:
                    return
            except ClientError, OSError, KeyError:
                pass
            await asyncio.sleep(0.1)

    async def read(self) -> list[tuple[int, bytes, int]]:
        """Offset, key and number of every record, to the end; -1 is a tombstone's."""
        found: list[tuple[int, bytes, int]] = []
        offset, end = 0, -1
        while end < 0 or offset < end:
            topic = await self.operator.topic()
            part = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=100_000)
            request = FetchRequest(
                max_wait_ms=0,
                min_bytes=0,
                max_bytes=100_000,
                topics=[FetchTopic(topic_id=topic.topic_id, partitions=[part])],
            )
            try:
                answer = await self.operator.ask_of(self._name(topic.partitions[0].leader_id), request, FetchResponse)
                data = answer.responses[0].partitions[0]
            except ClientError, OSError, KeyError, IndexError:
                await asyncio.sleep(0.1)
                continue
            if data.error_code:
                await asyncio.sleep(0.1)
                continue
            end, records = data.high_watermark, bytes(data.records or b"")
            for pos, header in headers(records):
                for one in records_of(records, pos):
                    assert one.key is not None
                    number = -1 if one.value is None else int(bytes(one.value).split()[0])
                    found.append((one.offset, bytes(one.key), number))
                offset = header.next_offset
        return found

    async def check(self) -> int:
        found = await self.read()
        newest: dict[bytes, int] = {}
        for _, key, number in found:
            if number < 0:
                newest.pop(key, None)
                continue
            assert number >= newest.get(key, -1), "never back"
            newest[key] = number
        assert newest == self.state
        return len(found)

    def _name(self, node: int) -> str:
        return self.cluster.members[node].name
