"""Stores a link's state: the source's identity, records that expired before they were copied, topics that predate a
migration, and the retention settings adopted at promotion. `verify/results.py` adds verification results.

Facts are JSON values in the metadata. They are separate from the link's settings, because version 0.1 rejects a link
with an unknown setting.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final
from uuid import UUID

import msgspec

from sprawl.base.contract.link_calls import MirrorGap
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.link_settings import has_link, link_settings
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.records import MetadataRecord

_SOURCE: Final = "source"
_GAP: Final = "gap "
_EARLIER_TOPICS: Final = "earlier topics "
_RETENTION: Final = "retention "
_IDS_PER_FACT: Final = 500
"""Keeps a fact below 32,767 bytes, the longest string of the protocol."""


class SourceIdentity(msgspec.Struct, frozen=True):
    bootstrap_servers: tuple[str, ...]
    """The link's setting at that time. Other addresses may lead to another cluster on purpose."""
    cluster_id: str
    brokers: tuple[tuple[str, int], ...]
    """Addresses that stay valid after the bootstrap name was pointed to this cluster."""


def source_identity(image: MetadataImage, link: str) -> SourceIdentity | None:
    """Returns the stored identity, or None if the source has not yet responded at the link's current addresses."""
    identity = read_fact(image, link, _SOURCE, SourceIdentity)
    return identity if identity is not None and identity.bootstrap_servers == _bootstrap_servers(image, link) else None


def remember_source(image: MetadataImage, link: str, identity: SourceIdentity) -> list[MetadataRecord]:
    """Stores the source's identity, unless the link's addresses have changed meanwhile, or it was deleted."""
    return (
        [fact_record(link, _SOURCE, identity)] if identity.bootstrap_servers == _bootstrap_servers(image, link) else []
    )


def forget_source(image: MetadataImage, link: str) -> list[MetadataRecord]:
    return forget_facts(image, link, (_SOURCE,))


def gaps_of(image: MetadataImage, link: str) -> list[MirrorGap]:
    """Returns the gaps that no operator has accepted, in topics that still exist."""
    return [gap for gap in read_facts(image, link, _GAP, MirrorGap).values() if gap.topic_id in image.topics_by_id]


def remember_gap(image: MetadataImage, link: str, gap: MirrorGap) -> list[MetadataRecord]:
    """Stores a gap, merged with an earlier gap of its partition."""
    name = f"{_GAP}{gap.topic_id} {gap.partition}"
    if earlier := read_fact(image, link, name, MirrorGap):
        gap = MirrorGap(gap.topic_id, gap.partition, min(earlier.first, gap.first), max(earlier.last, gap.last))
    return [fact_record(link, name, gap)]


def forget_gaps(image: MetadataImage, link: str, topics: Iterable[str] | None = None) -> list[MetadataRecord]:
    """Forgets the gaps of these topics, or of all topics."""
    prefixes = (_GAP,) if topics is None else tuple(f"{_GAP}{image.topics[topic].id}" for topic in topics)
    return forget_facts(image, link, prefixes)


def earlier_topics(image: MetadataImage, link: str) -> set[UUID]:
    """Returns the IDs of the unlinked topics that existed in this cluster before the link's first promotion."""
    return {topic_id for ids in read_facts(image, link, _EARLIER_TOPICS, list[UUID]).values() for topic_id in ids}


def remember_earlier_topics(image: MetadataImage, link: str, topic_ids: Sequence[UUID]) -> list[MetadataRecord]:
    """Replaces the stored IDs of the topics that predate the link's first promotion."""
    facts: dict[str, tuple[UUID, ...] | None] = dict.fromkeys(read_facts(image, link, _EARLIER_TOPICS, object))
    for first in range(0, len(topic_ids), _IDS_PER_FACT):
        facts[f"{_EARLIER_TOPICS}{first}"] = tuple(topic_ids[first : first + _IDS_PER_FACT])
    return [fact_record(link, name, ids) for name, ids in facts.items()]


def inherited_retention(image: MetadataImage, link: str, topic_id: UUID) -> dict[str, str]:
    """Returns the settings that a topic got from its source at the promotion."""
    return read_fact(image, link, f"{_RETENTION}{topic_id}", dict[str, str]) or {}


def remember_retention(link: str, topic_id: UUID, retention: Mapping[str, str] | None) -> MetadataRecord:
    return fact_record(link, f"{_RETENTION}{topic_id}", retention)


def read_fact[T](image: MetadataImage, link: str, name: str, kind: type[T]) -> T | None:
    return MetadataMap(link, str, kind).get(image, name)


def read_facts[T](image: MetadataImage, link: str, prefix: str, kind: type[T]) -> dict[str, T]:
    """Returns the facts whose names begin with `prefix`, by name."""
    facts = MetadataMap(link, str, kind, prefix).read(image)
    return {prefix + rest: facts[rest] for rest in sorted(facts)}


def forget_facts(image: MetadataImage, link: str, prefixes: tuple[str, ...] = ("",)) -> list[MetadataRecord]:
    return [
        fact_record(link, name, None) for name in MetadataMap(link, str, str).read(image) if name.startswith(prefixes)
    ]


def _bootstrap_servers(image: MetadataImage, link: str) -> tuple[str, ...]:
    return link_settings(image, link).bootstrap_servers if has_link(image, link) else ()


def fact_record(link: str, name: str, fact: object) -> MetadataRecord:
    """Returns the record that stores a fact, or that deletes it if the value is None."""
    return MetadataMap(link, str, object).put(name, fact)
