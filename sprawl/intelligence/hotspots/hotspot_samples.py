"""Samples the clients and keys of hot partitions on their leader, only while a user is requesting hotspots.

Only brokers may call it. The broker that responds to the user applies ACLs and masks
(`intelligence/hotspot_routes.py`).
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable
from typing import Final

from sprawl.base.contract.hotspots import MAX_HOTSPOTS, PartitionSample, SamplesQuery
from sprawl.base.runtime import Runtime
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.broker.partitions.client_tally import PartitionClientCounters
from sprawl.broker.partitions.key_sample import frequent_keys
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.errors import ApiError, ProtocolError

log = logging.getLogger(__name__)

_SAMPLE_SECONDS: Final = 3.0
_CACHE_SECONDS: Final = 30.0


class HotspotSampler:
    def __init__(self, find: Callable[[str, int], Partition | None], runtime: Runtime, authorizer: Authorizer) -> None:
        self._find = find
        self._runtime = runtime
        self._authorizer = authorizer
        self._sampling = asyncio.Lock()
        self._cache: dict[Partition, PartitionSample] = {}

    async def samples(self, requester: Requester, query: SamplesQuery) -> list[PartitionSample | None]:
        """Samples each partition.

        Returns None for one that this broker does not lead, or cannot read. Raises `ApiError`.
        """
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        async with self._sampling:
            return await asyncio.gather(*(self._sample(self._find(*name)) for name in query.partitions[:MAX_HOTSPOTS]))

    async def _sample(self, partition: Partition | None) -> PartitionSample | None:
        if partition is None or not partition.leading:
            return None
        if partition in self._cache:
            return self._cache[partition]
        started_at, records = self._runtime.clock.monotonic(), partition.records_in
        counters = partition.tally = PartitionClientCounters()
        try:
            await sleep(_SAMPLE_SECONDS)
        finally:
            partition.tally = None
        seconds = self._runtime.clock.monotonic() - started_at
        try:
            keys = await frequent_keys(partition, self._runtime.in_thread, partition.records_in - records)
        except (ApiError, ProtocolError) as problem:
            log.debug("%s: keys not sampled, retrying with the next request: %s", partition, problem)
            return None
        sample = self._cache[partition] = PartitionSample(
            seconds, counters.largest(), counters.written, counters.read, keys
        )
        asyncio.get_running_loop().call_later(_CACHE_SECONDS, self._cache.pop, partition, None)
        return sample
