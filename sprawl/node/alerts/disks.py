"""Alerts about disks."""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.diagnosis import THIS_NODE, DoctorCheck, Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.reporting.slow_disk import sync_time_text
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_LEAST_FREE_PART: Final = 0.05
_FILLING_DAYS: Final = 3
_SOON_HOURS: Final = 6
_SLOW_SYNC_SECONDS: Final = 0.25


@AlertKind(
    "SprawlDiskFull",
    Level.CRITICAL,
    expr="sprawl_disk_full > 0",
    summary="the disk of $instance is full, and writes are refused: trim topics, shorten their retention, or enlarge "
    "the disk",
    check=DoctorCheck.DISK,
)
def disk_full(watch: WatchedNode) -> Conditions:
    """The disk is full, and the node refuses writes. [Make room](operations.md#a-disk-is-full)."""
    if watch.services.logs.full:
        step = "trim topics, shorten their retention, or enlarge the disk"
        yield ActiveCondition(THIS_NODE, watch.free_bytes() or 0, "the disk is full, and writes are refused", step)


@AlertKind(
    "SprawlDiskNearlyFull",
    Level.WARNING,
    after=60,
    expr=f"sprawl_disk_free_bytes < {_LEAST_FREE_PART} * sprawl_disk_total_bytes",
    summary="{{ $value | humanize1024 }}B are free on the disk of $instance: free or add disk space before writes are "
    "refused",
    check=DoctorCheck.DISK,
)
def disk_nearly_full(watch: WatchedNode) -> Conditions:
    """Less than 5 % of the disk is free. [Make room](operations.md#a-disk-is-full) before the node refuses writes."""
    free, total = watch.free_bytes(), watch.total_bytes()
    if free is not None and total and free < _LEAST_FREE_PART * total:
        step = "free or add disk space before writes are refused"
        yield ActiveCondition(THIS_NODE, free / total, f"{free / total:.1%} of the disk is free", step)


@AlertKind(
    "SprawlDiskFilling",
    Level.WARNING,
    after=300,
    expr=f"sprawl_disk_full_in_seconds < {_SOON_HOURS} * 3600 or (sprawl_disk_full_in_seconds < {_FILLING_DAYS} * 86400"
    f" and predict_linear(sprawl_disk_free_bytes[1h], {_FILLING_DAYS} * 86400) < 0 and sprawl_disk_free_bytes offset"
    " 1h)",
    summary="the disk of $instance will be full in {{ $value | humanizeDuration }} at its recent rate: shorten "
    "retention, or free or add disk space",
)
def disk_filling(watch: WatchedNode) -> Conditions:
    """At the rate of the last ten minutes, the disk will be full within six hours. If the rate has lasted for an hour,
    the alert fires three days ahead. A log counts only until its retention deletes as much as arrives. [Make
    room](operations.md#a-disk-is-full)."""
    days = watch.filling.days_left()
    if days is None or days >= _FILLING_DAYS:
        return
    if days * 24 < _SOON_HOURS or watch.filling.has_shrunk_for_an_hour(_FILLING_DAYS):
        left = f"{days:.1f} days" if days >= 1 else f"{days * 24:.1f} hours"
        cause = f"disk full in {left} at its recent rate"
        yield ActiveCondition(THIS_NODE, days, cause, "shorten retention, or free or add disk space")


@AlertKind(
    "SprawlDiskSlow",
    Level.WARNING,
    expr="sprawl_disk_slow > 0",
    summary="the disk of broker $broker is far slower than the others: check it, and replace it if it stays slow",
    check=DoctorCheck.DISK,
)
def disk_slow(watch: WatchedNode) -> Conditions:
    """One broker's disk hangs, or syncs far more slowly than the others. The text has the times of all. The broker
    has [stepped aside](cluster.md#failures), so its partitions have one replica less in sync. Check the disk with
    `dmesg` and `iostat -x`, and look for other programs that use it. If it stays slow, [replace
    it](operations.md#a-disk-is-lost). The alert ends when the broker returns: after 30 s with a good disk, or up to
    5 min after relapses."""
    for disk in watch.services.disks.slow_disks():
        if disk.stepped_aside_ms is None:
            state = "The broker has not stepped aside, which needs a working quorum and no brokers before version 0.3.0"
        else:
            state = f"The broker stepped aside at {sync_time_text(disk.stepped_aside_ms)}, and returns when it is well"
        seconds = (disk.sync_ms or disk.stepped_aside_ms or 0) / 1000
        step = f"check the disk of broker {disk.node}, and replace it if it stays slow"
        yield ActiveCondition(Subject.broker(disk.node), seconds, f"{disk.times_text()}. {state}", step)


@AlertKind(
    "SprawlSyncsSlow",
    Level.WARNING,
    after=60,
    expr=f"sprawl_disk_sync_seconds >= {_SLOW_SYNC_SECONDS}",
    summary="syncs on the disk of $instance are slow, and producers wait for them: check the disk and its load",
)
def syncs_slow(watch: WatchedNode) -> Conditions:
    """Syncs on this node take 250 ms or more, and producers wait for them. The node cannot step aside, because it is
    alone or most other disks are slow too. Check the disk and its limits on IOPS and throughput."""
    sync_ms = watch.services.disks.sync_ms
    if sync_ms is not None and sync_ms >= 1000 * _SLOW_SYNC_SECONDS and not watch.services.disks.is_slow:
        cause = f"syncs on this node's disk take {sync_time_text(sync_ms)}, and producers wait for them"
        yield ActiveCondition(THIS_NODE, sync_ms / 1000, cause, "check the disk and its load, or use a faster one")
