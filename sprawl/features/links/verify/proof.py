"""Compares the records of one link in requests of a few seconds each, and stores the results (`results.py`).

A *run* compares all records that one inventory listed. Its progress is stored until it finishes, so that an interrupted
run can resume.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.client.topic_client import BrokerRequests, Place
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.link_findings import (
    FindingKind,
    LinkAspect,
    LinkFinding,
    LinkOutcome,
    LinkVerification,
    RecordRange,
    outcomes_of,
    unchecked,
)
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.verify import results
from sprawl.features.links.verify.ranges import RangeComparison
from sprawl.features.links.verify.records import RecordReading, difference_finding
from sprawl.features.links.verify.results import RecordDifference
from sprawl.features.links.verify.topics import PartitionBounds

_REQUEST_SECONDS: Final = 4.0
_IDLE_SECONDS: Final = 60.0
"""Time without a request after which a run counts as interrupted."""


@dataclass(slots=True)
class _ComparisonRun:
    left: dict[Place, RecordRange]
    topics: set[str]
    is_whole: bool
    """True if the run has all records of the link."""
    asked_at: float = -math.inf

    def credit(self, comparisons: Iterable[RangeComparison]) -> dict[Place, int]:
        """Records the progress of comparisons, and returns the new offset of each partition that advanced without a
        gap.
        """
        advanced = {}
        for comparison in comparisons:
            place = comparison.offsets.topic, comparison.offsets.partition
            left = self.left.get(place)
            if left is None or comparison.offsets.start > left.start:
                continue
            if comparison.equal_until > left.start:
                advanced[place] = comparison.equal_until
                self.left[place] = RecordRange(*place, comparison.equal_until, left.end)
            if comparison.difference is not None or comparison.equal_until >= left.end:
                del self.left[place]
        return advanced


class RecordProof:
    def __init__(self, link: str, controller: Controller, nodes: BrokerRequests, clock: Clock) -> None:
        self._link = link
        self._controller = controller
        self._nodes = nodes
        self._clock = clock
        self._run: _ComparisonRun | None = None
        self._partial_comparisons: dict[RecordRange, RangeComparison] = {}
        """Comparisons that the last request has left unfinished, by the range that its response lists as unread."""
        self._equal_ends: dict[Place, int] = {}
        """Ends of ranges whose last record is known to be equal."""

    def differences(self) -> list[LinkFinding]:
        """Returns the stored differences. Raises `ApiError`."""
        image = self._controller.context().image
        return [difference_finding(image, difference) for difference in results.differences_of(image, self._link)]

    async def sample(
        self,
        source: SourceCluster,
        bounds: Mapping[Place, PartitionBounds],
        suspects: Sequence[RecordRange],
        last: Sequence[RecordRange],
    ) -> list[LinkFinding]:
        """Compares single records: earlier differences, the `suspects`, and as many of the `last` as time allows.

        Returns findings about those that were not compared. Raises `ApiError`.
        """
        image = self._controller.context().image
        again: list[RangeComparison] = []
        gone: list[RecordDifference] = []
        for difference in results.differences_of(image, self._link):
            place = image.topics_by_id[difference.topic_id].name, difference.partition
            offset = difference.offset
            if (known := bounds.get(place)) is None:
                continue
            if not known.source_start <= offset < min(known.end, known.written_back):
                gone.append(difference)
            elif offset >= known.start:
                again.append(RangeComparison(RecordRange(*place, offset, offset + 1), compacted=False))
        needed = [self._comparison(at) for at in suspects if self._equal_ends.get((at.topic, at.partition)) != at.end]
        optional = [self._comparison(at) async for at in cooperatively(last)]
        comparisons = [*again, *needed, *optional]
        reading, findings = await self._read(source, comparisons)
        await self._controller.commit(
            lambda context: self._difference_records(context.image, comparisons, reading, gone)
        )
        if late := sorted({comparison.offsets.topic for comparison in _unfinished(needed, reading)}):
            text = (
                "the source has records from after the promotion, and the quick check timed out before comparing them"
            )
            findings += [
                LinkFinding.of(
                    FindingKind.UNCHECKED,
                    "records",
                    text,
                    "use `link verify` without --quick",
                    tuple(late),
                    LinkAspect.RECORDS,
                )
            ]
        if left := len(_unfinished(optional, reading)):
            text = f"the quick check timed out before reading the last batches of {counted(left, 'partition')}"
            findings.append(
                LinkFinding.of(FindingKind.NOTE, "records", text, "to compare them, run `link verify` without --quick")
            )
        return findings

    async def prepare(self, inventory: LinkVerification, *, is_whole: bool) -> None:
        """Begins a run. Removes the progress of an interrupted one from `inventory.unread`. Raises `ApiError`."""
        image = self._controller.context().image
        progress = results.progress_of(image, self._link, self._clock.wall_ms())
        topics = {offsets.topic for offsets in inventory.unread}
        unread = []
        async for offsets in cooperatively(inventory.unread):
            topic = image.topics.get(offsets.topic)
            reached = 0 if topic is None else progress.get((topic.id, offsets.partition), 0)
            start = min(max(reached, offsets.start), offsets.end)
            inventory.resumed += start - offsets.start
            if start < offsets.end:
                unread.append(RecordRange(offsets.topic, offsets.partition, start, offsets.end))
        inventory.unread = unread
        if self._run is not None and self._clock.monotonic() - self._run.asked_at < _IDLE_SECONDS:
            return
        outcomes = outcomes_of(inventory.findings, LinkAspect)
        has_all = outcomes.topics is outcomes.records is LinkOutcome.EQUAL
        self._run = _ComparisonRun({(at.topic, at.partition): at for at in unread}, topics, is_whole and has_all)
        if not unread:
            await self._controller.commit(lambda context: self._progress_records(context.image, ()))

    async def compare(self, source: SourceCluster, ranges: Sequence[RecordRange]) -> LinkVerification:
        """Compares records for a few seconds. The result has the rest as `unread`. Raises `ApiError`."""
        if self._run is not None:
            self._run.asked_at = self._clock.monotonic()
        comparisons = [
            self._partial_comparisons.pop(at) if at in self._partial_comparisons else self._comparison(at)
            for at in ranges
        ]
        before = sum(comparison.equal for comparison in comparisons)
        reading, findings = await self._read(source, comparisons)
        await self._controller.commit(
            lambda context: (
                self._difference_records(context.image, comparisons, reading)
                + self._progress_records(context.image, comparisons)
            )
        )
        unread = {
            RecordRange(left.offsets.topic, left.offsets.partition, left.equal_until, left.offsets.end): left
            for left in _unfinished(comparisons, reading)
        }
        self._partial_comparisons = {offsets: left for offsets, left in unread.items() if left.has_unmatched}
        image = self._controller.context().image
        findings += [difference_finding(image, difference) for difference in _differences_in(image, comparisons)]
        return LinkVerification(findings, list(unread), sum(comparison.equal for comparison in comparisons) - before)

    def _comparison(self, offsets: RecordRange) -> RangeComparison:
        context = self._controller.context()
        compacted = topic_settings(context.image, offsets.topic).in_force(context.broker).compacts
        return RangeComparison(offsets, compacted=compacted)

    async def _read(
        self, source: SourceCluster, comparisons: Sequence[RangeComparison]
    ) -> tuple[RecordReading, list[LinkFinding]]:
        reading = RecordReading(self._controller.context().image, source, self._nodes, self._clock)
        try:
            await reading.run(comparisons, _REQUEST_SECONDS)
        except ClientError as problem:
            failure = unchecked(LinkAspect.RECORDS, "records", f"not compared: {problem}")
            reading.failures = dict.fromkeys(comparisons, failure)
        findings = list(dict.fromkeys(reading.failures.values()))
        if reading.is_throttled:
            text = (
                "a quota at the source slows the comparison: raise the quota of the link's user, or of client ID "
                f"sprawl-link-{self._link}"
            )
            findings.append(
                LinkFinding.of(FindingKind.NOTE, "records", text, "raise its consumer_byte_rate to save time")
            )
        for comparison in comparisons:
            if comparison.is_done and comparison.difference is None:
                self._equal_ends[comparison.offsets.topic, comparison.offsets.partition] = comparison.offsets.end
        return reading, findings

    def _difference_records(
        self,
        image: MetadataImage,
        comparisons: Sequence[RangeComparison],
        reading: RecordReading,
        gone: Iterable[RecordDifference] = (),
    ) -> list[MetadataRecord]:
        """Stores new differences. Forgets a stored one only if its record was compared, and is equal."""
        stored = {
            (image.topics_by_id[difference.topic_id].name, difference.partition): difference
            for difference in results.differences_of(image, self._link)
        }
        ended = list(gone)
        for comparison in comparisons:
            difference = stored.get((comparison.offsets.topic, comparison.offsets.partition))
            if difference is None or comparison in reading.deleted_here:
                continue
            if comparison.offsets.start <= difference.offset < comparison.equal_until:
                ended.append(difference)
        return results.change_differences(image, self._link, _differences_in(image, comparisons), ended)

    def _progress_records(self, image: MetadataImage, comparisons: Sequence[RangeComparison]) -> list[MetadataRecord]:
        """Stores the progress of the run, or its end."""
        run = self._run
        if run is None:
            return []
        now_ms = self._clock.wall_ms()
        advanced = run.credit(comparisons)
        if run.left:
            by_id = {(image.topics[at[0]].id, at[1]): end for at, end in advanced.items() if at[0] in image.topics}
            return results.remember_progress(image, self._link, by_id, now_ms)
        self._run = None
        records = results.end_comparison(
            image, self._link, (image.topics[name].id for name in run.topics & image.topics.keys())
        )
        if run.is_whole and not _differences_in(image, comparisons):
            records += results.remember_all_compared(image, self._link, now_ms)
        return records


def _unfinished(comparisons: Iterable[RangeComparison], reading: RecordReading) -> list[RangeComparison]:
    return [comparison for comparison in comparisons if not comparison.is_done and comparison not in reading.failures]


def _differences_in(image: MetadataImage, comparisons: Iterable[RangeComparison]) -> list[RecordDifference]:
    return [
        RecordDifference(
            image.topics[comparison.offsets.topic].id, comparison.offsets.partition, *comparison.difference
        )
        for comparison in comparisons
        if comparison.difference is not None and comparison.offsets.topic in image.topics
    ]
