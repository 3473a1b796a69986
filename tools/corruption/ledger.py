"""Records what a partition has acknowledged, and compares it with what consumers, disks and the bucket have."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import check_crc, headers
from tools.corruption.cases import Listing
from tools.corruption.client import NotHealedError, Records, WrongDataError, records_in


@dataclass(slots=True)
class PartitionLedger:
    name: str
    is_compacted: bool
    committed: Records = field(default_factory=dict)
    retained_from: int = 0
    """Retention or DeleteRecords may have removed the records before this offset."""
    abandoned: Records = field(default_factory=dict)
    """Lost records of a compacted log, which a replica that has compacted less may still have."""

    def abandon(self, lost: Records, offsets: range) -> None:
        """Accepts the loss of records. The log now has these `offsets`, and may reuse later ones."""
        self.committed = {at: record for at, record in self.committed.items() if at < offsets.stop and at not in lost}
        self.retained_from = min(max(self.retained_from, offsets.start), offsets.stop)
        if self.is_compacted:
            self.abandoned |= lost

    def missing_in(self, records: Records) -> list[int]:
        """Returns the offsets of committed records that are absent or changed, unless compaction explains it."""
        latest = {key: offset for offset, (key, _) in sorted(records.items())} if self.is_compacted else {}
        return [
            offset
            for offset, record in sorted(self.committed.items())
            if offset >= self.retained_from and records.get(offset) != record and latest.get(record[0], -1) <= offset
        ]

    def check_consumed(self, records: Records, *, has_other_writers: bool) -> None:
        if missing := self.missing_in(records):
            raise WrongDataError(f"{self.name} has lost the committed offsets {missing}")

        if has_other_writers:
            self.committed = records | self.committed
        for offset, record in records.items():
            if record not in (self.committed.get(offset), self.abandoned.get(offset)):
                raise WrongDataError(f"{self.name} serves the uncommitted {record[1][:16]!r} at offset {offset}")


def segments_in(listing: Listing, folder: str) -> list[str]:
    return sorted(path for path in listing if path.endswith(".log") and path.rpartition("/")[0] == folder)


def stored_records(listing: Listing, paths: Iterable[str]) -> Records:
    """Returns the records of segment files, including aborted ones. Raises `NotHealedError` if a file is corrupt."""
    records: Records = {}
    for path in paths:
        data = listing[path]
        end = 0
        try:
            for position, header in headers(data):
                if not check_crc(data, position, header):
                    break
                records |= records_in(data, position)
                end = position + header.size
        except ProtocolError as error:
            raise NotHealedError(f"{path} is still corrupt at byte {end}: {error}") from error
        if end < len(data):
            raise NotHealedError(f"{path} is still corrupt at byte {end}")
    return records
