"""Counts the tier's operations since startup, for metrics."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class TierCounters:
    copied_bytes: int = 0
    copied_segments: int = 0
    copy_errors: int = 0
    copies_refused: int = 0
    """Uploads that the catalog rejected because the leadership had moved."""
    deleted_segments: int = 0
    orphans_deleted: int = 0
    """Objects that were deleted because no catalog referenced them."""
    fetched_bytes: int = 0
    fetch_requests: int = 0
    fetch_errors: int = 0
    damaged_chunks: int = 0
    """Responses with a wrong checksum, which were not served."""
    scrubbed_bytes: int = 0
    """Bytes that the auditor's full reads have checked."""
    repaired_segments: int = 0
    """Segments that were damaged in the store, and uploaded again."""
    backups: int = 0
    """Backup sections that were written."""
    backup_errors: int = 0
    last_backup: float = -1.0
    """Monotonic time at which the backup was last up to date; -1 if it never was."""
    cache_hits: int = 0
    cache_misses: int = 0
    placed_segments: int = 0
    """Hot segments that were fetched to this broker's disk as a whole."""
    released_segments: int = 0
    """Hot segments that cooled down and were released."""

    def backup_age(self, now: float) -> float:
        """Returns the seconds since `last_backup`; -1 if there was none."""
        return self.last_backup if self.last_backup < 0 else now - self.last_backup
