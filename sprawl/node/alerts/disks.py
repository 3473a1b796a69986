"""Alerts about disks."""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.diagnosis import THIS_NODE, DoctorCheck, Level, Subject, some_names
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.reporting.slow_disk import sync_time_text
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_MIN_FREE_PART: Final = 0.05
_FILLING_DAYS: Final = 3
_SOON_HOURS: Final = 6
_SLOW_SYNC_SECONDS: Final = 0.25


def _retention_note(watch: WatchedNode) -> str:
    if watch.services.runtime.clock.in_doubt:
        return ". Retention by age is suspended until the broker's clock is confirmed (see its log)"
    return ""


def _stray_advice(watch: WatchedNode) -> str:
    if not watch.stray_directories:
        return ""
    paths = some_names(watch.stray_directories)
    return f". You can also move {paths} to another disk: set-aside records may have no other copy"


@AlertKind(
    "SprawlDiskFull",
    Level.CRITICAL,
    headline="Disk is full",
    expr="sprawl_disk_full > 0",
    summary="The disk of $instance is full, and writes are rejected. Trim topics, shorten their retention, or "
    "enlarge the disk.",
    check=DoctorCheck.DISK,
)
def disk_full(watch: WatchedNode) -> Conditions:
    """The disk is full, and the broker rejects writes. [Free up space](operations.md#a-disk-is-full)."""
    if watch.services.logs.full:
        step = "trim topics, shorten their retention, or enlarge the disk" + _stray_advice(watch)
        cause = "writes are rejected until there is free space" + _retention_note(watch)
        yield ActiveCondition(THIS_NODE, watch.free_bytes() or 0, cause, step)


@AlertKind(
    "SprawlDiskNearlyFull",
    Level.WARNING,
    headline="Disk is nearly full",
    after=60,
    expr=f"sprawl_disk_free_bytes < {_MIN_FREE_PART} * sprawl_disk_total_bytes",
    summary="{{ $value | humanize1024 }}B are free on the disk of $instance. Free up or add disk space before "
    "writes are rejected.",
    check=DoctorCheck.DISK,
)
def disk_nearly_full(watch: WatchedNode) -> Conditions:
    """Less than 5% of the disk is free. [Free up space](operations.md#a-disk-is-full) before the broker rejects
    writes."""
    free, total = watch.free_bytes(), watch.total_bytes()
    if free is not None and total and free < _MIN_FREE_PART * total:
        step = "free up or add disk space before writes are rejected" + _stray_advice(watch)
        cause = f"only {free / total:.1%} of the disk is free" + _retention_note(watch)
        yield ActiveCondition(THIS_NODE, free / total, cause, step)


@AlertKind(
    "SprawlDiskFilling",
    Level.WARNING,
    headline="Disk is filling up",
    after=300,
    expr=f"sprawl_disk_full_in_seconds < {_SOON_HOURS} * 3600 or (sprawl_disk_full_in_seconds < {_FILLING_DAYS} * 86400"
    f" and predict_linear(sprawl_disk_free_bytes[1h], {_FILLING_DAYS} * 86400) < 0 and sprawl_disk_free_bytes offset"
    " 1h)",
    summary="At its recent rate, the disk of $instance will be full in {{ $value | humanizeDuration }}. Shorten "
    "retention, or add disk space.",
)
def disk_filling(watch: WatchedNode) -> Conditions:
    """The disk will be full within six hours at the rate of the last ten minutes, or within three days at a rate
    that has lasted for an hour. The prediction allows for retention: a log stops growing once retention deletes as
    much as the log receives. [Free up space](operations.md#a-disk-is-full)."""
    days = watch.filling.days_left()
    if days is None or days >= _FILLING_DAYS:
        return
    if days * 24 < _SOON_HOURS or watch.filling.has_shrunk_for_an_hour(_FILLING_DAYS):
        left = f"{days:.1f} days" if days >= 1 else f"{days * 24:.1f} hours"
        cause = f"at the recent rate, the disk will be full in {left}"
        yield ActiveCondition(THIS_NODE, days, cause, "shorten retention, or free or add disk space")


@AlertKind(
    "SprawlDiskSlow",
    Level.WARNING,
    headline="Disk of broker {name} is slow",
    expr="sprawl_disk_slow > 0",
    summary="The disk of broker $broker is far slower than the others. Check it, and replace it if it stays slow.",
    check=DoctorCheck.DISK,
)
def disk_slow(watch: WatchedNode) -> Conditions:
    """One broker's disk hangs, or its fsync latency is far above that of the others; the alert shows the figures.
    The broker has [left its ISRs](cluster.md#failures), so its partitions have one in-sync replica fewer. Check the
    disk with `dmesg` and `iostat -x`, and look for other programs that use it. If it stays slow, [replace
    it](operations.md#a-disk-is-lost). The broker rejoins after 30 s of normal latency, or after up to 5 minutes if
    the problem has recurred."""
    for disk in watch.services.disks.slow_disks():
        if disk.stepped_aside_ms is None:
            state = "The broker is still in its ISRs, because leaving them requires a metadata quorum"
        else:
            state = (
                f"The broker left its ISRs when fsync latency reached {sync_time_text(disk.stepped_aside_ms)}, and "
                "rejoins once the disk recovers"
            )
        seconds = (disk.sync_ms or disk.stepped_aside_ms or 0) / 1000
        step = f"check the disk of broker {disk.node}, and replace it if it stays slow"
        yield ActiveCondition(Subject.broker(disk.node), seconds, f"{disk.times_text()}. {state}", step)


@AlertKind(
    "SprawlSyncsSlow",
    Level.WARNING,
    headline="Disk latency is high",
    after=60,
    expr=f"sprawl_disk_sync_seconds >= {_SLOW_SYNC_SECONDS}",
    summary="fsync on the disk of $instance is slow, and delays producers. Check the disk and its load.",
)
def syncs_slow(watch: WatchedNode) -> Conditions:
    """Each fsync on the broker takes 250 ms or more, which delays producers. The broker cannot hand over its
    partitions, because it is the only broker or most other disks are slow too. Check the disk, and its IOPS and
    throughput limits."""
    sync_ms = watch.services.disks.sync_ms
    if sync_ms is not None and sync_ms >= 1000 * _SLOW_SYNC_SECONDS and not watch.services.disks.is_slow:
        cause = f"each fsync takes {sync_time_text(sync_ms)}, which delays producers"
        yield ActiveCondition(THIS_NODE, sync_ms / 1000, cause, "check the disk and its load, or use a faster one")
