"""Keeps `__sprawl_tier` short by replacing old records with a snapshot once most of them are obsolete.

The leader of each partition appends the snapshot, and deletes the earlier records once it is committed. The amount that
a broker reads at startup is therefore proportional to the current size of the tier.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from typing import Final

from sprawl.base.runtime import Runtime
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.owned_partitions import OwnedPartition, OwnedPartitions
from sprawl.tiers.catalog.snapshot import KEY, split
from sprawl.tiers.catalog.topic import TierTopic
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

MIN_RECORDS: Final = 2000
"""A partition with fewer records needs no snapshot."""
_RECORDS_PER_ENTRY: Final = 3
"""Records allowed per catalog entry, in addition to `MIN_RECORDS`, before a snapshot is due. An upload writes two. A
snapshot is also due once most entries of the last one have moved to pages."""
_TIMEOUT: Final = 60.0


class CatalogSnapshotter:
    def __init__(
        self,
        owned_partitions: OwnedPartitions,
        topic: TierTopic,
        catalogs: Catalogs,
        records: KeyedLog,
        runtime: Runtime,
        interval: float,
    ) -> None:
        """Checks the topic every `interval` seconds, and writes to it as its leader through `records`."""
        self._owned_partitions = owned_partitions
        self._topic = topic
        self._catalogs = catalogs
        self._records = records
        self._runtime = runtime
        self._interval = interval

    async def run(self) -> None:
        """Writes snapshots when they are due, until the broker stops."""
        while True:
            await sleep(self._interval * (0.5 + self._runtime.rng.random()))
            for owned in self._owned_partitions.now():
                if not self._is_due(owned):
                    continue
                try:
                    async with asyncio.timeout(_TIMEOUT):
                        await self._write_snapshot(owned)
                except (ApiError, TimeoutError) as problem:
                    log.info(
                        "__sprawl_tier-%d: cannot write a snapshot, retrying: %s",
                        owned.index,
                        str(problem) or repr(problem),
                    )

    def _is_due(self, owned: OwnedPartition) -> bool:
        count = sum(len(self._catalogs[key]) for key in owned.keys)
        return self._topic.length(owned.index) > MIN_RECORDS + _RECORDS_PER_ENTRY * count

    async def _write_snapshot(self, owned: OwnedPartition) -> None:
        """Replaces a partition's records with a snapshot. Raises `ApiError` if the leadership has moved."""
        as_of, length = self._topic.position(owned.index), self._topic.length(owned.index)
        # `owned.keys` lacks partitions that got their first record during the last snapshot.
        keys = [key for key in self._catalogs.keys() if self._topic.index_of(*key) == owned.index]  # noqa: SIM118
        parts = self._catalogs.parts_of(keys)  # in the same event loop iteration, so that it matches the position
        token = self._runtime.token_bytes(16).hex()
        packed = await self._runtime.in_thread(lambda: [(KEY, part.pack()) for part in split(token, as_of, parts)])
        await self._records.append(owned.index, packed, owned.leader_epoch)
        await self._records.trim(owned.index, as_of)
        log.info(
            "__sprawl_tier-%d: replaced %d records with a snapshot of %d records", owned.index, length, len(packed)
        )
