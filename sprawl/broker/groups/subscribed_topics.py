"""Resolves the topics that members subscribe to by name or regular expression, and detects changes to them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache, partial
from hashlib import blake2b
from typing import Any
from uuid import UUID

from sprawl.base.config.definitions import compile_pattern
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode


def topic_ids_of(topics: Iterable[str], image: MetadataImage) -> frozenset[UUID]:
    """Returns the IDs of the existing topics among `topics`."""
    return frozenset(image.topics[name].id for name in topics if name in image.topics)


def cached_topic_ids(image: MetadataImage) -> Callable[[frozenset[str]], frozenset[UUID]]:
    """Returns a cached `topic_ids_of`, because most members of a group subscribe to the same topics."""
    return cache(partial(topic_ids_of, image=image))


def metadata_hash_of(topics: Iterable[str], image: MetadataImage) -> int:
    """Returns a hash that changes if a topic is created, deleted or expanded. It is stored, so it must be stable."""
    existing = ((name, image.topics[name]) for name in sorted(topics) if name in image.topics)
    text = "\n".join(f"{name} {topic.id} {len(topic.partitions)}" for name, topic in existing)
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), signed=True) if text else 0


def match_topics(regexes: Iterable[str], names: Iterable[str]) -> dict[str, frozenset[str]]:
    """Returns the names that each expression matches as a whole. Raises `ApiError`."""
    existing = tuple(names)
    return {regex: frozenset(filter(compile_regex(regex).fullmatch, existing)) for regex in regexes}


def compile_regex(regex: str) -> Any:
    """Returns a compiled expression in RE2's syntax, as Kafka takes it. Raises `ApiError`.

    RE2 takes linear time whatever the expression is, so a member cannot stop the broker with one.
    """
    try:
        return compile_pattern(regex)
    except ValueError as reason:
        raise ApiError(
            ErrorCode.INVALID_REGULAR_EXPRESSION, f"{regex!r} is not a valid RE2 regular expression: {reason}"
        ) from None
