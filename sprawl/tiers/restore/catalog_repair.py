"""Updates a survivor's catalog to match the bucket, for `recover-quorum`. It does no I/O.

The lost brokers may have uploaded, replaced or deleted segments, and started other journals. The survivor may also be
ahead of the backup, which is written later.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import takewhile

from sprawl.tiers.backup.backup import BackedSegment
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.diskless.tails import LeftRecords
from sprawl.tiers.restore.restore import newest_section


def chain_of(catalog: Catalog) -> list[BackedSegment]:
    return [BackedSegment(entry.segment, entry.end_offset) for entry in catalog.chain]


def better_chain(
    own: Sequence[BackedSegment], backed: Sequence[BackedSegment], exists: Callable[[BackedSegment], bool]
) -> list[BackedSegment]:
    """Returns the chain with the higher leader epoch, or else the longer one, without its missing segments."""

    def rank(chain: Sequence[BackedSegment]) -> tuple[int, int, bool]:
        last = next(filter(exists, reversed(chain)), None)
        return (-1, -1, False) if last is None else (last.last_epoch, last.end_offset, all(map(exists, chain)))

    return list(filter(exists, max(own, backed, key=rank)))


def chain_records(
    catalog: Catalog, chain: Sequence[BackedSegment], record: Callable[..., TierRecord]
) -> Iterator[TierRecord]:
    """Yields the records that give the catalog this chain. Other segments are dropped, but their objects remain."""
    own = chain_of(catalog)
    if own == chain:
        return
    common_prefix = [entry for entry, _ in takewhile(lambda pair: pair[0] == pair[1], zip(own, chain, strict=False))]
    yield record(RecordKind.CUT, offset=common_prefix[-1].end_offset if common_prefix else 0)
    for entry in (*catalog.chain[len(common_prefix) :], *catalog.unfinished):
        yield record(RecordKind.DELETE_STARTED, segment_id=entry.segment.id)
        yield record(RecordKind.DELETE_FINISHED, segment_id=entry.segment.id)
    for backed in chain[len(common_prefix) :]:
        yield record(RecordKind.COPY_STARTED, segment=backed.segment)
        yield record(RecordKind.COPY_FINISHED, segment=backed.segment)
        if backed.end_offset < backed.segment.end_offset:
            yield record(RecordKind.CUT, offset=backed.end_offset)


def journal_records(
    catalog: Catalog, sections: Sequence[LeftRecords], log_start: int, record: Callable[..., TierRecord]
) -> Iterator[TierRecord]:
    """Yields the records that point a diskless partition's repaired catalog at its last leader's journal section."""
    tail = catalog.tail
    if log_start > tail.log_start:
        yield record(RecordKind.START, offset=log_start)
    own_first = sorted(sections, key=lambda left: left.section != tail.section)
    newest = newest_section(own_first, chain_of(catalog))
    if newest is not None and newest.base_offset > max(tail.log_end, log_start):
        yield record(RecordKind.JOURNAL_RESTORED, section=newest.section, offset=newest.until)  # accepts the gap
    elif newest is not None and newest.section != tail.section:
        yield record(RecordKind.JOURNAL, section=newest.section, replaces=tail.section)
        yield record(RecordKind.JOURNAL_LEFT, section=newest.section, offset=newest.until)
    elif newest is None and any(left.section == tail.section for left in sections):
        yield record(RecordKind.JOURNAL, section="", replaces=tail.section)
