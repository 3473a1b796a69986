"""The interface between a trial and its brokers, which are simulated or real."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Protocol

from sprawl.base.runtime import Runtime
from tools.corruption.cases import Listing

BROKERS: Final = (1, 2, 3)
VICTIM: Final = 1
SETTINGS: Final = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "remote.log.storage.system.enable": "true",
    "sprawl.forecast.enable": "false",
    # Background work that takes hours by default must happen within a round.
    "log.cleaner.backoff.ms": "1000",
    "log.retention.check.interval.ms": "1000",
    "log.roll.ms": "2000",
    "log.segment.delete.delay.ms": "0",
    "metadata.log.max.record.bytes.between.snapshots": "4000",
    "remote.log.manager.task.interval.ms": "500",
    "sprawl.scrub.interval.ms": "3000",
    "sprawl.tier.backup.interval.ms": "1500",
    "sprawl.tier.delete.grace.ms": "1000",
    "sprawl.tier.orphan.grace.ms": "10000",
    "sprawl.tier.trash.ms": "1000",
    "sprawl.tier.verify.interval.ms": "20000",
}


@dataclass(frozen=True, slots=True)
class ClusterShape:
    brokers: tuple[int, ...] = BROKERS
    replicas: tuple[int, ...] = BROKERS
    """The brokers of the workload's topics. Internal topics use all brokers."""
    min_in_sync: int = 2

    def __str__(self) -> str:
        return f"brokers={len(self.brokers)},replicas={len(self.replicas)},min.isr={self.min_in_sync}"

    @property
    def settings(self) -> dict[str, str]:
        return SETTINGS | {
            "default.replication.factor": str(len(self.brokers)),
            "min.insync.replicas": str(self.min_in_sync),
        }


REPLICATED: Final = ClusterShape()


class DamageSite(Protocol):
    """Methods act on the victim unless they get a `broker`. Paths are relative to the data directory."""

    shape: ClusterShape
    runtime: Runtime
    """The runtime of the clients."""

    def kafka_address(self, broker: int) -> tuple[str, int]: ...

    async def http(self, broker: int, method: str, path: str, body: object) -> object:
        """Sends a request, and returns the JSON of its response. Raises `OSError` unless it succeeds."""

    def start(self, broker: int) -> None: ...

    async def stop(self, broker: int) -> None: ...

    def kill(self) -> None: ...

    def reboot(self, broker: int) -> None:
        """Gives the host of a stopped broker a new boot ID."""

    def exit_message(self, broker: int) -> str | None:
        """Returns the error of a broker that has exited, or None while it runs."""

    def output(self) -> str:
        """Returns the victim's log since its last start."""

    def format(self) -> None:
        """Runs `sprawl format` with the victim's node ID, the cluster ID and the cluster's secret."""

    def vote(self) -> tuple[int, int]:
        """Returns the quorum epoch in `node.sqlite`, and the candidate that got the victim's vote in it, or -1."""

    def listing(self, broker: int) -> Listing: ...

    def bucket_listing(self) -> Listing: ...

    def overwrite(self, path: str, data: bytes, broker: int = VICTIM) -> None:
        """Changes a file in place, so that a running broker reads the new contents. Creates a missing file."""

    def delete(self, path: str, broker: int = VICTIM) -> None: ...

    def make_unreadable(self, path: str, position: int, broker: int = VICTIM) -> None: ...
