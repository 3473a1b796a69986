"""Computes what becomes unavailable if a set of brokers fails, from voters, replicas and `min.insync.replicas`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.topics import MIN_IN_SYNC
from sprawl.cluster.controller.stops import ReplicaDemand, StopHarm, keeps_majority
from sprawl.operations.layout import Placed

DISKLESS: Final = "diskless.enable"
TIERED: Final = "remote.storage.enable"


def needed_in_sync(partition: Placed, settings: Mapping[str, str]) -> int:
    return min(int(settings.get(MIN_IN_SYNC) or 1), len(partition.replicas))


@dataclass(frozen=True, slots=True)
class Outage:
    controller: bool
    """True if no majority of voters is left. No partition can get a new leader then."""
    offline: tuple[Placed, ...]
    """Partitions without any replica left."""
    read_only: tuple[Placed, ...]
    """Partitions with fewer replicas left than `min.insync.replicas`."""

    def __bool__(self) -> bool:
        return self.controller or bool(self.offline or self.read_only)


class Outages:
    """Computes outages. It groups partitions with the same requirements, because it runs for each host and rack."""

    def __init__(
        self,
        placed: Iterable[Placed],
        settings: Mapping[str, Mapping[str, str]],
        brokers: Collection[int],
        voters: Collection[int],
        *,
        only_in_sync: bool,
    ) -> None:
        """Without `only_in_sync`, all replicas count."""
        self._voters = frozenset(voters)
        self._partitions: dict[ReplicaDemand, list[Placed]] = defaultdict(list)
        anywhere = ReplicaDemand(frozenset(brokers), 1)
        for partition in placed:
            own = settings.get(partition.topic, {})
            holders = frozenset(partition.in_sync if only_in_sync else partition.replicas)
            needed = needed_in_sync(partition, own)
            self._partitions[anywhere if own.get(DISKLESS) == "true" else ReplicaDemand(holders, needed)].append(
                partition
            )

    def without(self, gone: Set[int], gone_voters: Set[int] = frozenset()) -> Outage:
        """Returns the outage that losing the brokers in `gone` would cause.

        `gone_voters` are further brokers that do not count as voters.
        """
        offline: list[Placed] = []
        read_only: list[Placed] = []
        for demand, partitions in self._partitions.items():
            if harm := demand.harm(gone):
                (offline if harm is StopHarm.OFFLINE else read_only).extend(partitions)
        return Outage(not keeps_majority(self._voters, gone | gone_voters), tuple(offline), tuple(read_only))
