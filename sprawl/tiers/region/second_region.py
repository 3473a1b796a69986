"""Builds and runs the second region, a replica of the bucket from which the cluster can be restored at any time.

Each broker copies the segments of the partitions that it owns, then writes the backup sections that reference them, and
delays deletions. It also reports the replication lag. Errors in the second region are logged and retried, and do not
affect the first.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.runtime import Runtime
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.owned_partitions import OwnedPartitions
from sprawl.tiers.cleanup.orphaned_objects import OrphanedObjects
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.region.mirror import Mirror, RegionLag
from sprawl.tiers.region.mirroring import Mirroring
from sprawl.tiers.upload.backups import Backups
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_OWNERSHIP_POLL_SECONDS: Final = 5.0
_ERRORS: Final = (StoreError, ApiError, TimeoutError)


class SecondRegion:
    def __init__(self, config: BrokerConfig, runtime: Runtime, catalogs: Catalogs, owned: OwnedPartitions) -> None:
        self._config = config
        self._runtime = runtime
        self._owned_partitions = owned
        self.counters = TierCounters()
        self._mirror = Mirror(catalogs)
        self._second: ObjectStore | None = None

    def open(
        self,
        first: ObjectStore,
        second: TierBucket,
        backups: Callable[[TierBucket, Mirror], Backups],
    ) -> None:
        """Sets up the second region. Call it before `run`. Raises `ConfigError` if both stores are the same."""
        config = self._config
        self._second = second.store
        self.fence = second.fence
        if first.url == second.store.url:
            raise ConfigError(
                "sprawl.tier.replica.url", config.sprawl_tier_replica_url, "must differ from sprawl.tier.url."
            )
        self._mirroring = Mirroring(first, second, self._mirror, config.sprawl_tier_replica_bytes_per_second)
        self._backups = backups(second, self._mirror)
        self._orphaned_objects = OrphanedObjects(second, config.sprawl_tier_orphan_grace_ms)

    @property
    def usable(self) -> bool:
        return self._second is not None and self.fence.usable

    @property
    def store(self) -> ObjectStore:
        assert self._second is not None, "opened"
        return self._second

    @property
    def lag(self) -> RegionLag:
        """Returns the replication lag of this broker's partitions.

        All segments count until the second bucket is listed.
        """
        return self._mirror.lag(self._runtime.clock.wall_ms())

    async def run(self) -> None:
        """Runs until the first region's work stops."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_ownership())
            await self.fence.run(self._work)

    async def close(self) -> None:
        if self._second is not None:
            await self._second.close()

    async def _follow_ownership(self) -> None:
        while True:
            self._mirror.set_owned(key for owned in self._owned_partitions.now() for key in owned.keys)
            await sleep(_OWNERSHIP_POLL_SECONDS)

    async def _work(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._mirroring.run())
            tasks.create_task(self._backups.run())
            tasks.create_task(self._check_regularly())

    async def _check_regularly(self) -> None:
        """Periodically checks the second bucket for lost objects, and deletes its orphans."""
        while True:
            await sleep(self._config.sprawl_tier_orphan_grace_ms / 1000)
            try:
                await self._mirroring.check(self._orphaned_objects.skipped_pages)
                await self._orphaned_objects.clean_up()
            except _ERRORS as problem:
                log.warning("second region: check failed, retrying: %s", str(problem) or repr(problem))
