"""Manual placement pins a topic, and the cluster's own reassignments do not."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller.elections import Reassignment, reassign
from sprawl.cluster.controller.topic_changes import (
    DecisionContext,
    NewPartitions,
    WantedTopic,
    create_partitions,
    create_topic,
    delete_topic,
)
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.metadata_map import all_map_entries
from sprawl.cluster.metadata.pinned_topics import pinned_topics
from tests.cluster.controller.placed import rules, then
from tests.cluster.controller.world import Spread
from tests.cluster.metadata.pinned_images import IMAGE


def context(image: MetadataImage = IMAGE) -> DecisionContext:
    return DecisionContext(image, BrokerConfig(), Spread())


@pytest.mark.parametrize(
    ("target", "is_manual", "pinned"),
    [([2, 1, 3], True, {"t"}), ([1, 2, 3], True, {"t"}), ([1, 2], True, set()), ([2, 1, 3], False, set())],
    ids=["new leader", "same order", "replication factor only", "by the cluster"],
)
def test_manual_reassignment_pins_the_topic(target: list[int], is_manual: bool, pinned: set[str]) -> None:
    records = reassign(IMAGE, Reassignment("t", 0, target, is_manual=is_manual), lambda _: rules())
    assert pinned_topics(then(IMAGE, records)) == pinned


@pytest.mark.parametrize(("assignments", "pinned"), [([[3, 2, 1]], {"t"}), (None, set())])
def test_partitions_with_an_assignment_pin_the_topic(assignments: list[list[int]] | None, pinned: set[str]) -> None:
    assert pinned_topics(then(IMAGE, create_partitions(context(), NewPartitions("t", 2, assignments)))) == pinned


def test_pins_of_deleted_topics_neither_accumulate_nor_pass_to_a_new_topic() -> None:
    image = IMAGE
    for topic_id in (UUID(int=number) for number in range(1000, 1003)):
        image = then(image, create_topic(context(image), WantedTopic("manual", assignments=[(0, [1])]), topic_id))
        assert pinned_topics(image) == {"manual"}
        image = then(image, delete_topic(context(image), topic_id))
    assert len(all_map_entries(image)["pinned topics"]) == 1
    assert not pinned_topics(then(image, create_topic(context(image), WantedTopic("manual", 1, 1), UUID(int=2000))))
