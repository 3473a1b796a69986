"""Generates synthetic load reports for the shop's last few days, and writes them to the data directories.

A broker imports these files like those of a formerly single broker (`intelligence/load/diary.py`). The reports contain
only traffic, so the cluster learns its cost from its own measurements.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from pathlib import Path
from random import Random
from typing import Final

from sprawl.intelligence.load.diary import file_name
from sprawl.intelligence.load.meter import PartitionTraffic, Span
from sprawl.intelligence.load.report import HOUR, MINUTE_MS, pack
from sprawl.operations.layout import Placed
from sprawl.operations.offsets import Partition
from sprawl.server.demo.shop import BATCHES_A_SECOND, RECORD_BYTES, SALE_RECORDS, USUAL_RECORDS, big_customer_records
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch

DAYS: Final = 3
_DAY: Final = 24 * HOUR
_FRAMING: Final = 1.03
"""Size of a batch, as a multiple of its values."""
_NOISE: Final = 0.05
_NIGHT: Final = 0.4
"""Part of the traffic that is missing twelve hours from now."""


def reports_of(
    node: int,
    placed: Sequence[Placed],
    on_sale: Collection[Partition],
    now: int,
    sale: int,
    growing: Partition | None = None,
) -> bytes:
    """Returns a node's reports up to the minute `now`, as record batches.

    The partitions `on_sale` have had an hour of sale each day, at the time of day of the minute `sale`. The partition
    `growing` has the big customer.
    """
    random = Random(node)  # noqa: S311 - noise that is the same in each demo
    led = [partition for partition in placed if partition.leader == node]
    records = []
    for minute in range(now - DAYS * _DAY, now):
        wave = 1 - _NIGHT * math.sin(math.pi * (minute - now) / _DAY) ** 2
        carried = {}
        for partition in led:
            is_sale = (partition.topic, partition.partition) in on_sale and (minute - sale) % _DAY < HOUR
            batches, followers = 60 * BATCHES_A_SECOND, len(partition.replicas) - 1
            extra = big_customer_records(minute - now + 1) if (partition.topic, partition.partition) == growing else 0
            size = batches * (extra + (SALE_RECORDS if is_sale else USUAL_RECORDS)) * RECORD_BYTES * _FRAMING
            size = round(size * wave * random.gauss(1, _NOISE))
            carried[partition.topic_id, partition.partition] = PartitionTraffic(
                size, followers * size, batches, followers * batches
            )
        report = pack(node, minute, Span(60, None, carried))
        records.append(Record((minute - now) % HOUR, (minute + 1) * MINUTE_MS, None, report, []))
    hours = (records[first : first + HOUR] for first in range(0, len(records), HOUR))
    return b"".join(build_batch(hour, compression=Codec.ZSTD) for hour in hours)


def give(data_dir: Path, reports: bytes, now: int) -> None:
    """Stores the reports atomically, because the broker is running. Raises `OSError`."""
    path = data_dir / file_name((now - DAYS * _DAY) * MINUTE_MS)
    path.parent.mkdir(exist_ok=True)
    draft = path.with_suffix(".draft")
    draft.write_bytes(reports)
    draft.rename(path)
