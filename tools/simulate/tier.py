"""The cloud tier of a simulated cluster: a shared bucket, its faults, and the settings of nodes and topics.

Closed segments soon leave the disks, so the final check reads from the bucket what was uploaded during the faults.
"""

from __future__ import annotations

import random
from typing import Final

from sprawl.base.runtime import Runtime
from sprawl.tiers.objects.contract import Backend
from sprawl.tiers.objects.store import ObjectStore, Policy
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults

SETTINGS: Final = {
    "remote.log.storage.system.enable": "true",
    "sprawl.tier.url": "s3://shared/prefix",
    "sprawl.tier.backup.age.ms": "3000",
    "sprawl.tier.delete.grace.ms": "3000",
    "sprawl.tier.orphan.grace.ms": "10000",
    "sprawl.tier.page.segments": "2",
    "sprawl.tier.upload.timeout.ms": "30000",
    "remote.log.manager.task.interval.ms": "200",
    "diskless.storage.system.enable": "true",
    "diskless.append.commit.interval.ms": "100",
}
TOPIC_SETTINGS: Final = {
    "remote.storage.enable": "true",
    "internal.segment.bytes": "2000",
    "local.retention.bytes": "2000",
    "file.delete.delay.ms": "1000",
    "retention.ms": "-1",
}
DISKLESS_TOPIC_SETTINGS: Final = {
    "diskless.enable": "true",
    "diskless.segment.ms": "5000",
    "internal.segment.bytes": "4000",
    "file.delete.delay.ms": "1000",
    "retention.ms": "-1",
}
_POLICY: Final = Policy(deadline=10.0, attempt=3.0)


class SimulatedTier:
    def __init__(self) -> None:
        self.bucket = Bucket()
        self._faults = StoreFaults()
        self._outages = 0
        """The number of active outages of the store."""

    async def open(self, url: str, runtime: Runtime) -> ObjectStore:
        return ObjectStore(self.backend(runtime), runtime, _POLICY)

    def backend(self, runtime: Runtime) -> Backend:
        return self.faulty(self.bucket, runtime)

    def faulty(self, bucket: Bucket, runtime: Runtime) -> Backend:
        return Faulty(InMemory(bucket, runtime), self._faults, runtime)

    def begin_outage(self) -> None:
        self._outages += 1
        self._faults.down = True

    def end_outage(self) -> None:
        self._outages -= 1
        self._faults.down = self._outages > 0

    def cut_off(self, node: str) -> None:
        """Makes the store unreachable for one node."""
        self._faults.cut_off = node

    def fail_intermittently(self, rng: random.Random) -> None:
        """Injects every kind of failure of a store."""
        faults, share = self._faults, rng.choice([0.02, 0.1, 0.3])
        faults.unavailable = faults.lost_answers = faults.late = share / 2
        faults.late_seconds = rng.choice([5.0, 60.0])
        faults.truncated = faults.flipped = faults.lost_deletes = faults.stale_lists = faults.slow = share

    def end_transient_faults(self) -> None:
        """Ends all faults except outages."""
        self._faults.heal()
        self._faults.down = self._outages > 0

    def heal(self) -> None:
        self._outages = 0
        self._faults.heal()
