"""The demo's shop: writes orders and clicks over Kafka's protocol, and checks later that none is lost."""

from __future__ import annotations

import asyncio
import json
from asyncio.tasks import sleep
from collections.abc import Collection, Iterable
from contextlib import aclosing
from dataclasses import dataclass
from itertools import count
from typing import Final
from zlib import crc32

from sprawl.base.runtime.tasks import shielded
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.offsets import Partition
from sprawl.operations.records.record_reading import Reader
from sprawl.server.demo.producer import DemoProducer
from sprawl_protocol.records import Record

TOPICS: Final = ("orders", "clicks")
PARTITIONS: Final = 6
BATCHES_A_SECOND: Final = 2
USUAL_RECORDS: Final = 5
"""Records in a batch."""
SALE_RECORDS: Final = 100
RECORD_BYTES: Final = 500
BIG_CUSTOMER: Final = b"customer-42"
_GROWTH_MINUTES: Final = 45
"""The big customer's orders grow for this long before the demo, and as long again."""
_ARTICLES: Final = ("tea", "coffee", "cocoa", "honey", "bread", "olives", "cheese")


def big_customer_records(minutes: float) -> float:
    """Returns the big customer's records in a batch, the given number of minutes after the demo's start."""
    return 3 * USUAL_RECORDS * min(max(1 + minutes / _GROWTH_MINUTES, 0), 2)


@dataclass(frozen=True, slots=True)
class RecordCount:
    acknowledged: int
    intact: int
    """Acknowledged records that were read back at their offsets, with their content."""
    others: int
    """Records of other clients, and records whose acknowledgement was lost."""


class Shop:
    def __init__(self, cluster: ClusterQueries) -> None:
        self._cluster = cluster
        self._numbers = count(1)
        self._checksums: dict[Partition, dict[int, int]] = {
            (topic, partition): {} for topic in TOPICS for partition in range(PARTITIONS)
        }
        """The CRC of each acknowledged record, by offset."""
        self._acknowledged = 0
        self.unacknowledged = 0
        """Records that were not acknowledged within the delivery timeout."""
        self.on_sale: Collection[Partition] = ()
        self.growing: Partition | None = None
        """The partition of the big customer."""
        self._began_ms = cluster.now_ms()

    def ends(self) -> dict[Partition, int]:
        """Returns the number of acknowledged records of each partition."""
        return {partition: len(checksums) for partition, checksums in self._checksums.items()}

    async def run(self) -> None:
        """Writes until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for partition in self._checksums:
                tasks.create_task(self._write(partition))

    async def count(self) -> RecordCount:
        """Reads all partitions from their first offset on. Raises `ClusterRefusedError`."""
        intact = records = 0
        reader = Reader(self._cluster, dict.fromkeys(self._checksums, 0), committed=False)
        async with aclosing(reader.records(follow=False)) as stream:
            async for partition, record in stream:
                records += 1
                intact += self._checksums[partition].get(record.offset) == crc32(record.value or b"")
        return RecordCount(self._acknowledged, intact, records - intact)

    async def _write(self, partition: Partition) -> None:
        """Produces batches at a steady rate. When cancelled, it first completes the batch in flight."""
        clock = asyncio.get_running_loop()
        producer = DemoProducer(self._cluster, partition)
        due = clock.time()
        while True:
            sending = asyncio.create_task(self._send_batch(producer, partition))
            try:
                await shielded(sending)
            except asyncio.CancelledError:
                await sending
                raise

            due = max(due + 1 / BATCHES_A_SECOND, clock.time() - 1)
            await sleep(due - clock.time())

    async def _send_batch(self, producer: DemoProducer, partition: Partition) -> None:
        now_ms = self._cluster.now_ms()
        keys: list[bytes | None] = [None] * (SALE_RECORDS if partition in self.on_sale else USUAL_RECORDS)
        if partition == self.growing:
            keys += [BIG_CUSTOMER] * round(big_customer_records((now_ms - self._began_ms) / 60_000))
        values = list(self._values(len(keys)))
        records = [Record(0, now_ms, key, value, []) for key, value in zip(keys, values, strict=True)]

        try:
            base_offset = await producer.send(records)
        except ClusterRefusedError:
            self.unacknowledged += len(values)
            return

        self._acknowledged += len(values)
        for offset, value in enumerate(values, base_offset):
            self._checksums[partition][offset] = crc32(value)

    def _values(self, records: int) -> Iterable[bytes]:
        for _ in range(records):
            number = next(self._numbers)
            fields = {"number": number, "customer": number * 7919 % 1000, "article": _ARTICLES[number % len(_ARTICLES)]}
            filler = RECORD_BYTES - len(json.dumps({**fields, "details": ""}))
            yield json.dumps({**fields, "details": "." * filler}).encode()
