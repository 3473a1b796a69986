"""The records that a damaged replica still lacks after it has collected all surviving copies."""

from __future__ import annotations

from msgspec import Struct


class AcceptedLoss(Struct, frozen=True, array_like=True, gc=False):
    """Where `sprawl accept-loss` has changed a log. Leader epochs do not show it, because later records keep theirs."""

    leader_epoch: int
    """The partition's epoch at the latest such change."""
    offset: int
    """The lowest offset that any of them has changed."""


class ReplicaLoss(Struct, frozen=True):
    lost: tuple[tuple[int, int], ...]
    """Start and exclusive end of each range of offsets that no copy has, apart from those of `unasked` replicas."""
    uncertain_from: int | None = None
    """Offset from which further records may be lost, or None if the log's end is known."""
    unasked: tuple[int, ...] = ()
    """The brokers whose replicas could not be read, and may have lost records."""
    is_bucket_unread: bool = False
    """True if the cloud tier lists lost records, but they could not be downloaded."""
