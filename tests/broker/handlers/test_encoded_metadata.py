"""Cached Metadata responses are byte-identical, and a topic is encoded again only after it changes."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from unittest.mock import Mock
from uuid import UUID

import pytest

from sprawl.base.security.access import EVERYWHERE, NO_OPERATIONS_ASKED, NameSet, Scope
from sprawl.broker.handlers.encoded_metadata import EncodedTopics
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl.operations.http.visible_topics import VisibleTopics
from sprawl_protocol.messages import (
    MetadataRequest,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from tests.broker.handlers.wired import versions_of


class Shown:
    def __init__(self) -> None:
        self.topics: list[str] = []
        self.partitions = 0

    def topic(self, found: TopicImage) -> MetadataResponseTopic:
        self.topics.append(found.name)
        return MetadataResponseTopic(name=found.name, topic_id=found.id)

    def partition(self, topic: TopicImage, found: PartitionImage) -> MetadataResponsePartition:
        self.partitions += 1
        return MetadataResponsePartition(partition_index=found.index, replica_nodes=[1, 2], isr_nodes=[1])


def topic(number: int, partitions: int = 1) -> TopicImage:
    homes = tuple(PartitionImage(index, 1, 0, 0, (1, 2), (1,)) for index in range(partitions))
    return TopicImage(f"topic-{number}", UUID(int=number + 1), homes, False)


def image(offset: int, *topics: TopicImage) -> MetadataImage:
    return MetadataImage("cluster", offset=offset, topics={each.name: each for each in topics})


@pytest.mark.parametrize("version", versions_of(MetadataRequest))
def test_cached_metadata_encoding_equals_plain_encoding(version: int) -> None:
    async def run() -> None:
        encodings = EncodedTopics(version)
        topics = [topic(0, 0), topic(1, 450), *(topic(number) for number in range(2, 140))]
        together, count = await encodings.all(Shown(), image(1, *topics), NO_OPERATIONS_ASKED)
        head = MetadataResponse(brokers=[MetadataResponseBroker(node_id=1, host="host", port=1)], controller_id=1)
        encoded = encodings.layout.answer(head, [together], count)
        plain = encoded.plain()
        assert [(each.name, len(each.partitions)) for each in plain.topics] == [
            (each.name, len(each.partitions)) for each in topics
        ]
        assert plain.topics[1].partitions[449].partition_index == 449
        assert plain.encode(version) == encoded.encode(version)
        assert b"".join(plain.framed(version, 7)) == b"".join(encoded.framed(version, 7))
        assert plain.brokers == head.brokers

    asyncio.run(run())


def test_concurrent_requests_share_one_encoding_and_only_changed_topics_are_reencoded() -> None:
    async def run() -> None:
        encodings, shown = EncodedTopics(12), Shown()
        first = image(1, *(topic(number, 150) for number in range(20)))
        answers = await asyncio.gather(*(encodings.all(shown, first, NO_OPERATIONS_ASKED) for _ in range(50)))
        assert len({id(together) for together, _ in answers}) == 1
        assert (len(shown.topics), shown.partitions) == (20, 3000)
        changed = replace(first, offset=2, topics={**first.topics, "topic-7": topic(7, 151)})
        shown.topics.clear()
        together, _ = await encodings.all(shown, changed, NO_OPERATIONS_ASKED)
        assert shown.topics == ["topic-7"]
        assert await encodings.all(shown, first, NO_OPERATIONS_ASKED) == (together, 20), "nobody is told older things"

    asyncio.run(run())


def test_clients_with_the_same_acls_share_a_cached_topic_list() -> None:
    async def run() -> None:
        encodings, shown = EncodedTopics(12), Shown()
        topics = image(1, *(topic(number) for number in range(20)))
        scope = Scope(NameSet(frozenset({"topic-3"}), ("topic-1",)), forbidden=NameSet(frozenset({"topic-12"})))
        some, count = await encodings.all(shown, topics, NO_OPERATIONS_ASKED, scope)
        assert shown.topics == ["topic-1", "topic-3", *(f"topic-{number}" for number in (10, 11, *range(13, 20)))]
        assert (await encodings.all(shown, topics, NO_OPERATIONS_ASKED, replace(scope)))[0] is some
        assert count == len(shown.topics)
        assert (await encodings.all(shown, topics, NO_OPERATIONS_ASKED, EVERYWHERE))[1] == 20

    asyncio.run(run())


async def test_deleted_topics_are_evicted_from_the_metadata_cache():
    encodings, visible = EncodedTopics(12), VisibleTopics(lambda: present, Mock())
    for number in range(5000):
        present = image(number, only := topic(number))
        encodings.forget_former(present)
        await encodings.topic(Shown(), only, NO_OPERATIONS_ASKED)
        visible.one(None, only.name)
    assert len(encodings._known) < 2500
    assert len(visible._healths) <= 3
