"""Stores verification results in the metadata, so that they survive a restart or a controller failover.

They comprise each partition's first differing record, the progress of an unfinished comparison, the end of the last
complete one, and the issues that operators have accepted.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Final
from uuid import UUID

import msgspec

from sprawl.base.contract.link_findings import FindingKind, LinkFinding
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.features.links.changes import mark_stale
from sprawl.features.links.facts import fact_record, forget_facts, read_fact, read_facts
from sprawl.features.links.verify.ranges import RecordMismatch

_DIFFERENCE: Final = "difference "
_PROGRESS: Final = "progress "
_COMPLETE: Final = "all compared"
_ACCEPTED: Final = "accepted "
_PARTITIONS_PER_FACT: Final = 1000
_MAX_RESUME_AGE_MS: Final = 7 * 86_400_000
"""The maximum age at which the progress of an interrupted comparison is resumed."""


class RecordDifference(msgspec.Struct, frozen=True):
    topic_id: UUID
    partition: int
    offset: int
    mismatch: RecordMismatch


class _ComparisonProgress(msgspec.Struct, frozen=True):
    topic_id: UUID
    equal_until: dict[int, int]
    """Offsets by partition."""
    at_ms: int


def differences_of(image: MetadataImage, link: str) -> list[RecordDifference]:
    stored = read_facts(image, link, _DIFFERENCE, RecordDifference).values()
    return [difference for difference in stored if difference.topic_id in image.topics_by_id]


def change_differences(
    image: MetadataImage, link: str, found: Iterable[RecordDifference], gone: Iterable[RecordDifference]
) -> list[MetadataRecord]:
    """Stores the first difference that was found in each partition, and removes those that are `gone`."""
    before = read_facts(image, link, _DIFFERENCE, RecordDifference)
    ended = set(gone)
    kept = {name: difference for name, difference in before.items() if difference not in ended}
    after = {f"{_DIFFERENCE}{new.topic_id} {new.partition}": new for new in found} | kept
    changed = [name for name in sorted(before.keys() | after.keys()) if before.get(name) != after.get(name)]
    records: list[MetadataRecord] = [fact_record(link, name, after.get(name)) for name in changed]
    return records + (forget_facts(image, link, (_COMPLETE,)) if after else [])


def mark_differing(image: MetadataImage, link: str) -> list[MetadataRecord]:
    """Marks differing mirrors as stale, so that the difference is still known if a new link resumes them."""
    topics = sorted({image.topics_by_id[difference.topic_id].name for difference in differences_of(image, link)})
    return [record for topic in topics for record in mark_stale(image, topic, "its records differ from the source's")]


def progress_of(image: MetadataImage, link: str, now_ms: int) -> dict[TopicIdPartition, int]:
    """Returns the offsets below which an unfinished comparison has found all records equal."""
    return {
        (progress.topic_id, index): offset
        for progress in read_facts(image, link, _PROGRESS, _ComparisonProgress).values()
        if now_ms - progress.at_ms < _MAX_RESUME_AGE_MS
        for index, offset in progress.equal_until.items()
    }


def remember_progress(
    image: MetadataImage, link: str, reached: Mapping[TopicIdPartition, int], now_ms: int
) -> list[MetadataRecord]:
    by_fact = defaultdict[tuple[UUID, int], dict[int, int]](dict)
    for (topic_id, index), offset in reached.items():
        by_fact[topic_id, index // _PARTITIONS_PER_FACT][index] = offset
    records: list[MetadataRecord] = []
    for (topic_id, part), offsets in by_fact.items():
        name = f"{_PROGRESS}{topic_id} {part}"
        earlier = read_fact(image, link, name, _ComparisonProgress)
        kept = earlier.equal_until if earlier is not None and now_ms - earlier.at_ms < _MAX_RESUME_AGE_MS else {}
        records.append(fact_record(link, name, _ComparisonProgress(topic_id, kept | offsets, now_ms)))
    return records


def end_comparison(image: MetadataImage, link: str, topic_ids: Iterable[UUID]) -> list[MetadataRecord]:
    """Deletes the stored progress of these topics, so that their next comparison starts from the beginning."""
    return forget_facts(image, link, tuple(f"{_PROGRESS}{topic_id}" for topic_id in topic_ids))


def all_compared_ms(image: MetadataImage, link: str) -> int | None:
    return read_fact(image, link, _COMPLETE, int)


def remember_all_compared(image: MetadataImage, link: str, now_ms: int) -> list[MetadataRecord]:
    return [] if differences_of(image, link) else [fact_record(link, _COMPLETE, now_ms)]


def forget_results(image: MetadataImage, link: str, topics: Iterable[str]) -> list[MetadataRecord]:
    """Deletes the results for topics that are copied again, because the new copies have the same ids."""
    prefixes = [f"{kind}{image.topics[topic].id}" for topic in topics for kind in (_DIFFERENCE, _PROGRESS)]
    return forget_facts(image, link, (*prefixes, _COMPLETE))


def accepted_of(image: MetadataImage, link: str) -> set[str]:
    return set(read_facts(image, link, _ACCEPTED, object))


def accept(link: str, findings: Iterable[LinkFinding]) -> list[MetadataRecord]:
    return [fact_record(link, _acceptance(finding), finding.subject) for finding in findings]


def with_acceptance(finding: LinkFinding, accepted: set[str]) -> LinkFinding:
    """Returns a note in place of a finding that an operator has accepted."""
    if finding.choice is None or _acceptance(finding) not in accepted:
        return finding
    return LinkFinding.of(
        FindingKind.NOTE, finding.subject, finding.cause, "an operator has accepted it", finding.topics
    )


def _acceptance(finding: LinkFinding) -> str:
    assert finding.choice is not None, "only such findings can be accepted"
    facts = "\0".join((finding.kind, finding.subject, finding.choice.facts))
    return _ACCEPTED + blake2b(facts.encode(errors="surrogateescape"), digest_size=16).hexdigest()
