"""A topic in memory whose leaders know the times of its records, and may be silent."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any
from uuid import UUID

from sprawl.base.client.topic_client import Leader
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import ConnectionLostError
from sprawl.features.tables.writer.topic_reader import Fetched
from sprawl_protocol.message import Request
from sprawl_protocol.messages import ListOffsetsRequest
from tools.simulate.tables import SimulatedTopic


class TimedTopic(SimulatedTopic):
    def __init__(self, *times: Sequence[int]) -> None:
        """`times` are those of the records of each partition. Its values are `{"time": ...}`."""
        super().__init__(len(times), RealRuntime())
        self.healthy = True
        self.silent: set[int] = set()
        self.times = [list(each) for each in times]
        for partition, some in zip(self.partitions, times, strict=True):
            for each in some:
                partition.append([b'{"time": %d}' % each], timestamp=each)

    async def ask(self, message: Request, answer: Any, broker: int | None = None, *, version: int | None = None) -> Any:
        if broker in self.silent:
            raise ConnectionLostError("the connection broke")
        found = await super().ask(message, answer, broker, version=version)
        if isinstance(message, ListOffsetsRequest) and message.topics[0].partitions[0].timestamp >= 0:
            for each, asked in zip(found.topics[0].partitions, message.topics[0].partitions, strict=True):
                times = enumerate(self.times[each.partition_index])
                each.offset = next((at for at, time in times if time >= asked.timestamp), -1)
        return found

    def find_in_file(self, topic: UUID, partition: int, leader: Leader, offset: int) -> Fetched | None:
        return None
