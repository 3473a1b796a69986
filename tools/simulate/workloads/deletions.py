"""Repeatedly calls DeleteRecords, and checks that no leader restores deleted records or reuses an offset."""

from __future__ import annotations

import asyncio
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl_protocol.messages import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from tools.history.ledger import HistoryError
from tools.simulate.clients import PAUSE, ProducerHistory, SimulatedProducer
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_numbers
from tools.simulate.workload import ClientStage, Workload

TOPIC: Final = "trimmed"
_EARLIEST: Final = -2


class Deletions(Workload):
    name = "trimmed"

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._pause = stage.pace.records
        self._seen = ProducerHistory()
        self._producer = SimulatedProducer(stage.runtime, stage.names, 0, self._seen, topic=TOPIC, pause=self._pause)
        self._min_log_start = 0
        """The minimum log start offset, from the last acknowledged deletion."""
        self._epoch = -1
        """The leader epoch of that deletion."""
        self._deletions: list[tuple[float, int]] = []
        """Time and offset of the acknowledged deletions."""
        self._max_requested_offset = 0

    @property
    def acknowledged(self) -> int:
        return len(self._deletions)

    async def begin(self) -> None:
        await self._stage.create(TOPIC)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._producer.run())
            while True:
                await asyncio.sleep(self._pause * 10 * self._runtime.rng.random())
                await self._try_check_log_start(delete=True)

    async def check(self, losses: NamedLosses) -> None:
        if losses:
            self._min_log_start = max(
                (start for at, start in self._deletions if losses.keeps_change(TOPIC, at)), default=0
            )
            self._epoch = -1
        stored = dict(await read_numbers(self._links, TOPIC))
        for value, offset in losses.kept_offsets(TOPIC, self._seen.journal).items():
            if offset >= self._max_requested_offset and stored.get(offset) != value:
                raise HistoryError(f"{TOPIC}: the record at offset {offset} is lost, and no client has deleted it")
        while not await self._try_check_log_start(delete=False):
            await asyncio.sleep(PAUSE)
        offsets = [offset for offset in self._seen.acknowledged.values() if offset >= 0]
        if offsets != sorted(set(offsets)):
            raise HistoryError(f"{TOPIC}: an offset was used again after its record was deleted")

    async def _try_check_log_start(self, *, delete: bool) -> bool:
        """Checks the log start offset, and optionally deletes records. Returns False if the leader did not respond."""
        try:
            return await self._check_log_start(delete=delete)
        except ClientError, OSError:
            await asyncio.sleep(PAUSE)
            return False

    async def _check_log_start(self, *, delete: bool) -> bool:
        """Checks that the log start offset has not moved back, and optionally advances it.

        Raises `ClientError`, `OSError`, `HistoryError`.
        """
        name, epoch = (await self._links.leadership(TOPIC)).get(0, ("", -1))
        if not name or epoch < self._epoch:
            return False
        client = await self._links.to(name)
        wanted = ListOffsetsPartition(partition_index=0, timestamp=_EARLIEST, current_leader_epoch=epoch)
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=TOPIC, partitions=[wanted])])
        found = (await client.request(request, expect=ListOffsetsResponse)).topics[0].partitions[0]
        if found.error_code:
            return False
        if found.offset < self._min_log_start:
            raise HistoryError(
                f"{TOPIC}: records from {found.offset} to {self._min_log_start - 1} were deleted, and are back"
            )
        known = list(self._seen.acknowledged.values())
        if delete and known:
            part = DeleteRecordsPartition(partition_index=0, offset=max(self._runtime.rng.choice(known[-5:]), 0))
            self._max_requested_offset = max(self._max_requested_offset, part.offset)
            deletion = DeleteRecordsRequest(topics=[DeleteRecordsTopic(name=TOPIC, partitions=[part])], timeout_ms=2000)
            answer = (await client.request(deletion, expect=DeleteRecordsResponse)).topics[0].partitions[0]
            if not answer.error_code:
                self._min_log_start, self._epoch = (
                    max(self._min_log_start, answer.low_watermark),
                    max(self._epoch, epoch),
                )
                self._deletions.append((self._runtime.clock.monotonic(), self._min_log_start))
        return True
