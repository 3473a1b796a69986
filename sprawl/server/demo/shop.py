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

from sprawl.admin.operations.cluster_queries import ClusterQueries
from sprawl.admin.operations.errors import ClusterRefusedError
from sprawl.admin.operations.offsets import Partition
from sprawl.admin.operations.records.record_lines import RecordLine
from sprawl.admin.operations.records.record_reading import Reader
from sprawl.admin.operations.records.record_writing import Writer
from sprawl_protocol.compression import Codec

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
        self.refused = 0
        """Records that got an error in place of an acknowledgement."""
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
        """Writes records, and continues after an error with a new writer, which looks up the leader again."""
        clock = asyncio.get_running_loop()
        writer, due = Writer(self._cluster, partition[0], Codec.NONE), clock.time()
        while True:
            keys: list[bytes | None] = [None] * (SALE_RECORDS if partition in self.on_sale else USUAL_RECORDS)
            if partition == self.growing:
                keys += [BIG_CUSTOMER] * round(big_customer_records((self._cluster.now_ms() - self._began_ms) / 60_000))
            values = list(self._values(len(keys)))
            lines = [RecordLine(key, value, partition=partition[1]) for key, value in zip(keys, values, strict=True)]
            try:
                batches = await writer.write(lines)
            except ClusterRefusedError:
                self.refused += len(values)
                writer = Writer(self._cluster, partition[0], Codec.NONE)
            else:
                for batch in batches:
                    self._acknowledged += len(batch.places)
                    for offset, place in enumerate(batch.places, batch.offset):
                        self._checksums[partition][offset] = crc32(values[place])
            due = max(due + 1 / BATCHES_A_SECOND, clock.time() - 1)
            await sleep(due - clock.time())

    def _values(self, records: int) -> Iterable[bytes]:
        for _ in range(records):
            number = next(self._numbers)
            fields = {"number": number, "customer": number * 7919 % 1000, "article": _ARTICLES[number % len(_ARTICLES)]}
            filler = RECORD_BYTES - len(json.dumps({**fields, "details": ""}))
            yield json.dumps({**fields, "details": "." * filler}).encode()
