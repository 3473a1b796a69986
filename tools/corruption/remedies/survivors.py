"""Finds the committed records that survive on disks and in the bucket, and compares them with what consumers get.

It does no I/O, and uses none of the broker's code for recovery or repair.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import Final

from sprawl.storage.salvage import LogLoss
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import BatchHeader, check_crc, read_header
from tools.corruption.client import Records, records_in
from tools.corruption.ledger import PartitionLedger

BUCKET: Final = 0
"""Takes the place of a broker's ID."""
Copies = Mapping[int, Iterable[bytes]]
"""The contents of a partition's segment files, by broker or `BUCKET`."""

_MAGIC: Final = re.compile(b"\x02")
_MAGIC_POSITION: Final = 16


def intact_batches(data: bytes) -> Iterator[tuple[int, BatchHeader]]:
    """Yields each batch with a valid checksum, at any position."""
    end = 0
    for magic in _MAGIC.finditer(data):
        position = magic.start() - _MAGIC_POSITION
        if position < end:
            continue
        try:
            header = read_header(data, position)
        except ProtocolError:
            continue
        if check_crc(data, position, header):
            end = position + header.size
            yield position, header


def ranges_text(offsets: Iterable[int]) -> str:
    """Abbreviates offsets, as in `0-5, 9`."""
    runs = ([offset for _, offset in run] for _, run in groupby(enumerate(sorted(offsets)), lambda at: at[1] - at[0]))
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


@dataclass(slots=True)
class _SurvivingCopy:
    records: set[int] = field(default_factory=set)
    """Offsets of committed records and transaction markers."""
    covered: set[int] = field(default_factory=set)
    """Offsets of all intact batches, including aborted and empty ones."""


class PartitionSurvivors:
    """Create it from the undamaged files. Then call `scan` after the damage, and before each remedy."""

    def __init__(self, ledger: PartitionLedger, start: int, undamaged: Copies, *, is_cleaned: bool) -> None:
        """`start` is the log start offset, and `is_cleaned` is True if the log cleaner runs on the partition."""
        self._ledger = replace(ledger, committed=dict(ledger.committed), retained_from=max(ledger.retained_from, start))
        self._start = start
        self._is_cleaned = is_cleaned
        self._copies: dict[int, _SurvivingCopy] = defaultdict(_SurvivingCopy)
        self._versions: list[_SurvivingCopy] = []
        """Each copy as each scan has found it. A replica that is fetched again is another copy."""
        self._epochs: dict[int, set[int]] = {}
        """The leader epochs of the undamaged batches, by base offset. No checksum covers either."""
        self._previews: list[LogLoss] = []
        self._had_unclean_election = False
        self._stored: set[int] = set()
        """Offsets of the records in all files that were read, which excludes those that compaction has removed."""
        self._end = 0
        self._producers: dict[int, int] = {}
        """Producer IDs by the offsets of transactional records."""
        self._markers: dict[int, int] = {}
        """Producer IDs by the offsets of transaction markers."""
        self._marker_keys: dict[int, bytes] = {}
        """Tell a commit from the abort that `accept-loss` may write at the same offset."""

        for data in (data for files in undamaged.values() for data in files):
            for position, header in intact_batches(data):
                records = records_in(data, position)
                offsets = records.keys()
                self._stored |= offsets
                self._epochs.setdefault(header.base_offset, set()).add(header.partition_leader_epoch)
                self._end = max(self._end, header.next_offset)
                self._is_cleaned |= header.record_count <= header.last_offset_delta
                if header.is_transactional:
                    by_offset = self._markers if header.is_control else self._producers
                    by_offset |= dict.fromkeys(offsets, header.producer_id)
                if header.is_control:
                    self._marker_keys |= {offset: key for offset, (key, _) in records.items()}

    def scan(self, copies: Copies) -> None:
        for source, files in copies.items():
            self._copies[source].records |= self._add_version(files).records

    def scan_former(self, files: Iterable[bytes]) -> None:
        """Reads the former segments of a replica that is being fetched again, which may be the most complete copy."""
        if self._is_cleaned:
            self._add_version(files)

    def _add_version(self, files: Iterable[bytes]) -> _SurvivingCopy:
        version = _SurvivingCopy()
        self._read(files, version)
        self._versions.append(version)
        self._stored |= version.records
        return version

    def _read(self, files: Iterable[bytes], copy: _SurvivingCopy) -> None:
        for data in files:
            for position, header in intact_batches(data):
                epochs = self._epochs.get(header.base_offset, ())
                if header.partition_leader_epoch not in epochs and (epochs or not self._is_cleaned):
                    continue  # its header is damaged, or it is a new batch that the cleaner has not written
                if header.is_transactional and not header.is_control:  # a stale file has records that were compacted
                    for offset in range(header.base_offset, header.next_offset):
                        self._producers.setdefault(offset, header.producer_id)
                copy.covered.update(range(max(header.base_offset, self._start), min(header.next_offset, self._end)))
                copy.records.update(
                    offset
                    for offset, record in records_in(data, position).items()
                    if self._ledger.committed.get(offset) == record
                    or (
                        header.is_control
                        and self._markers.get(offset) == header.producer_id
                        and self._marker_keys[offset] == record[0]
                    )
                )

    def preview_faults(self, preview: LogLoss) -> list[str]:
        """Checks that `accept-loss` lists no offset that survives, apart from the copies that it reports as unread."""
        if self._is_cleaned:
            return []
        unread = {*(preview.unasked or ()), *([BUCKET] if preview.is_bucket_unread else ())}
        surviving = {offset for source, copy in self._copies.items() if source not in unread for offset in copy.records}
        listed = [offset for offset in surviving if offset >= self._ledger.retained_from and _lists(preview, offset)]
        return self._fault("accept-loss lists the surviving offsets {} as lost", listed)

    def accept(self, preview: LogLoss | None) -> None:
        """Records that the operator has accepted a previewed loss, or has run an unclean election if there is none."""
        if preview is None:
            self._had_unclean_election = True
        else:
            self._previews.append(preview)

    def lost(self, consumed: Records) -> Records:
        """Returns the committed records that a consumer does not get."""
        committed = self._ledger.committed
        replaced = [offset for offset, record in consumed.items() if committed.get(offset, record) != record]
        return {offset: committed[offset] for offset in (*self._ledger.missing_in(consumed), *replaced)}

    def given_up(self) -> Records:
        """Returns the records that an accepted preview has listed, even if a new one has replaced their key since."""
        gaps = [gap for preview in self._previews for gap in preview.lost]
        return {
            offset: record for offset, record in self._ledger.committed.items() if any(offset in gap for gap in gaps)
        }

    def faults(self, consumed: Records, start: int, *, has_other_writers: bool) -> list[str]:
        """Checks what a `read_committed` consumer gets after the remedy, from a log that begins at `start`."""
        lost = self.lost(consumed).keys()
        dropped = min(
            ([offset for offset in lost & held if not self._is_in_doubt(offset, held)] for held in self._bases()),
            key=len,
        )
        aborted = set(filter(self._is_listed_in_doubt, dropped))
        unannounced = [offset for offset in self._current(lost) - {*dropped} if not self._is_announced(offset)]

        committed = self._ledger.committed
        unknown = [offset for offset, record in consumed.items() if committed.get(offset) != record]
        if has_other_writers:  # brokers may append, and may reuse the offsets of a lost end
            kept_end = max(consumed.keys() - {*unknown}, default=-1)
            unknown = [offset for offset in unknown if offset < kept_end and offset in committed]

        # An unclean election may choose a replica that has missed a DeleteRecords request.
        resurrected = set[int]() if self._had_unclean_election else consumed.keys() & range(start, self._start)
        if not has_other_writers:
            resurrected |= consumed.keys() - self._stored - {*unknown}

        return [
            *self._fault("the surviving offsets {} are not readable", {*dropped} - aborted),
            *self._fault("the offsets {} are aborted as in doubt, although their commit marker survives", aborted),
            *self._fault("the offsets {} are lost, although no command has listed them", unannounced),
            *self._fault("the offsets {} have aborted, changed or moved records", unknown),
            *self._fault("the deleted offsets {} are readable again", resurrected),
        ]

    def destruction_faults(self, consumed: Records, remaining: Copies) -> list[str]:
        """Checks that a file still has each surviving record that consumers do not get, so that it can be imported."""
        kept = _SurvivingCopy()
        for files in remaining.values():
            self._read(files, kept)
        surviving = set().union(*(copy.records for copy in self._copies.values()))
        destroyed = (self._current(self.lost(consumed)) & surviving) - kept.records
        if self._is_cleaned:  # the cleaner removes aborted records
            destroyed = {offset for offset in destroyed if not self._is_listed_in_doubt(offset)}
        return self._fault("the surviving offsets {} were removed, and not set aside", destroyed)

    def _current(self, offsets: Iterable[int]) -> set[int]:
        """Omits the records that compaction may have removed before the damage, in favor of a later one."""
        if not self._is_cleaned:
            return set(offsets)
        latest = {key: offset for offset, (key, _) in sorted(self._ledger.committed.items())}
        return set(latest.values()).intersection(offsets)

    def _bases(self) -> list[set[int]]:
        """Returns the sets of offsets of which at least one must be readable.

        Compacted logs cannot be spliced, so each of the most complete replicas is an alternative.
        """
        if not self._is_cleaned:
            return [set().union(*(copy.records for copy in self._versions))]
        most = max(len(copy.covered) for copy in self._versions)
        return [copy.records for copy in self._versions if len(copy.covered) == most]

    def _is_in_doubt(self, offset: int, held: Collection[int]) -> bool:
        """Returns True for a listed record whose marker is lost, or follows lost offsets that may have had another."""
        producer = self._producers.get(offset)
        marker = min((at for at, owner in self._markers.items() if owner == producer and at > offset), default=None)
        gaps = (gap for preview in self._previews for gap in preview.lost)
        is_separated = marker is not None and any(offset < gap.start < marker for gap in gaps)
        return (marker not in held or is_separated) and self._is_listed_in_doubt(offset)

    def _is_listed_in_doubt(self, offset: int) -> bool:
        return any(
            span.producer_id == self._producers.get(offset) and offset in span.offsets
            for preview in self._previews
            for span in preview.in_doubt
        )

    def _is_announced(self, offset: int) -> bool:
        is_listed = any(_lists(preview, offset) for preview in self._previews)
        return self._had_unclean_election or is_listed or self._is_listed_in_doubt(offset)

    def _fault(self, template: str, offsets: Collection[int]) -> list[str]:
        return [f"{self._ledger.name}: {template.format(ranges_text(offsets))}"] if offsets else []


def _lists(preview: LogLoss, offset: int) -> bool:
    return any(offset in lost for lost in preview.lost) or (preview.may_lack_end and offset >= preview.end_offset)
