"""Permits one host at a time to stop. It takes an image and the time in seconds, and returns records.

    waiting --first in line, and no other grant--> granted --started again, unregistered, or time over--> ended

`stops.py` only sees a stop once the host is down, so the grant covers the time before that. It is stored in the
metadata, and a new controller honors it for the full duration again. Fencing does not end it, because the host may
rejoin and then stop.
"""

from __future__ import annotations

from typing import Final

from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord

GRANTS: Final = MetadataMap("granted stop", key_type=int, value_type=str)
"""The incarnation of each broker that may stop."""
STOP_SECONDS: Final = 60.0
"""Minimum time that a host has to stop after each grant."""
GRANT_SECONDS: Final = 2 * STOP_SECONDS
_QUEUE_TIMEOUT_SECONDS: Final = 15.0
"""A host loses its place in the queue after this time without a request."""


def grant_holders(image: MetadataImage) -> frozenset[int]:
    return frozenset(
        broker
        for broker, incarnation in GRANTS.read(image).items()
        if broker in image.brokers and str(image.brokers[broker].incarnation) == incarnation
    )


def grant_obstacle(image: MetadataImage, host: frozenset[int]) -> str | None:
    others = grant_holders(image) - host
    return f"the host of broker {min(others)} must stop first" if others else None


class StopGrants:
    """The stop grants of one controller term. Hosts queue, so that none can keep the grant by repeating its request."""

    def __init__(self, epoch: int, now: float) -> None:
        self.epoch = epoch
        self._granted_at = now
        self._queue: dict[frozenset[int], float] = {}
        """The time of each host's last request, in the order of the first requests."""

    def request(self, image: MetadataImage, host: frozenset[int], now: float) -> tuple[str, list[MetadataRecord]]:
        """Returns a reason to wait, or else the records to commit. Call it only for a host whose stop does no harm."""
        is_repeated = grant_holders(image) == host and now - self._granted_at <= GRANT_SECONDS - STOP_SECONDS
        if not is_repeated:
            self._queue = {
                other: requested_at
                for other, requested_at in self._queue.items()
                if now - requested_at < _QUEUE_TIMEOUT_SECONDS
            }
            self._queue[host] = now
            if obstacle := grant_obstacle(image, host):
                return obstacle, []
            if (first := next(iter(self._queue))) != host:
                return f"the host of broker {min(first)} requested a stop first", []
            del self._queue[host]
            self._granted_at = now
        # A repeated grant is written too, because only a commit proves that this controller has no successor.
        grants = [GRANTS.put(broker, str(image.brokers[broker].incarnation)) for broker in sorted(host)]
        return "", [*GRANTS.clear(image), *grants]

    def end(self, image: MetadataImage, now: float) -> list[MetadataRecord]:
        is_over = now - self._granted_at >= GRANT_SECONDS or not grant_holders(image)
        return GRANTS.clear(image) if is_over else []
