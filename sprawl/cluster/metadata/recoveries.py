"""Records a cluster's recoveries and restores, and defines the counters that skip ahead at each.

A recovery starts from an old state, and has no information about what the cluster has assigned since. No counter
therefore continues from that state:

    counter                  skips                        because otherwise
    quorum's epoch, offset   100,000 and 100,000,000      a lost voter or broker would appear newer
    leader epochs            1,000                        a consumer would not detect that offsets were reused
    producer IDs             10 to 20 million             new records would be dropped as duplicates
    producer epochs          all, of former producer IDs  two instances of a transactional ID would share an epoch
    schema IDs               1 to 2 million               records would be decoded with the wrong schema

IDs skip by a random amount, because two recoveries from the same state may be independent. Producer epochs have only 15
bits, so each transactional ID gets a new producer ID instead (`first_producer_id`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord, ProducerIdsRecord

QUORUM_EPOCHS_SKIPPED: Final = 100_000
QUORUM_OFFSETS_SKIPPED: Final = 100_000_000
LEADER_EPOCHS_SKIPPED: Final = 1_000
_PRODUCER_IDS_SKIPPED: Final = 10_000_000
_SCHEMA_IDS_SKIPPED: Final = 1_000_000
_LARGEST_SCHEMA_ID: Final = 2**31 - 1


class ClusterRecovery(msgspec.Struct, frozen=True):
    """One run of `recover-quorum` or of `cluster restore`. The defaults are those of a restore."""

    id: str
    time_ms: int
    first_producer_id: int
    """Lower IDs predate the recovery. Their transactions are aborted, and their transactional producers fenced."""
    node_id: int = -1
    """The broker whose metadata the recovery started from."""
    position: tuple[int, int] = (-1, -1)
    """Epoch and offset of that metadata."""
    partitions_crc32c: int = 0
    """Checksum of the topic IDs and partition counts, for comparison with another broker's metadata."""
    directories: tuple[str, ...] = ()
    """The directory IDs of the brokers that formed the recovered cluster."""
    addresses: tuple[tuple[str, int], ...] = ()
    """The addresses of brokers on other hosts, where an operator may have run another recovery."""
    replaced: tuple[str, ...] = ()
    """Recoveries and clusters from which this one may take over a bucket."""

    def records(self, number: int) -> list[MetadataRecord]:
        """Returns the metadata records of this recovery. `number` is the count of earlier recoveries."""
        return [
            _RECOVERIES.put(number, self),
            ProducerIdsRecord(broker_id=-1, broker_epoch=-1, next_producer_id=self.first_producer_id),
        ]


_RECOVERIES: Final = MetadataMap("recoveries of the cluster", key_type=int, value_type=ClusterRecovery)


def recoveries_of(image: MetadataImage) -> list[ClusterRecovery]:
    """Returns the cluster's recoveries, oldest first."""
    return [recovery for _, recovery in sorted(_RECOVERIES.read(image).items())]


def last_recovery_id(image: MetadataImage) -> str:
    """Returns the ID of the last recovery, or an empty string if there was none."""
    return next((recovery.id for recovery in reversed(recoveries_of(image))), "")


def first_valid_producer_id(image: MetadataImage) -> int:
    return max((recovery.first_producer_id for recovery in recoveries_of(image)), default=0)


def new_recovery_id(token_bytes: Callable[[int], bytes]) -> str:
    return token_bytes(6).hex()


def producer_id_after_recovery(next_known: int, recovery_id: str) -> int:
    return next_known + _random_skip(_PRODUCER_IDS_SKIPPED, recovery_id)


def schema_id_after_recovery(highest_known: int, recovery_id: str = "0") -> int:
    """Returns a floor that also skips the ids of schemas which were registered after the highest known one."""
    floor = highest_known + _random_skip(_SCHEMA_IDS_SKIPPED, recovery_id)
    return min(floor, (highest_known + _LARGEST_SCHEMA_ID) // 2)


def _random_skip(minimum: int, recovery_id: str) -> int:
    return minimum + int(recovery_id, 16) % minimum
