"""Links and mirrors in the metadata."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller import config_changes
from sprawl.cluster.controller.config_changes import ConfigTarget
from sprawl.cluster.controller.topic_changes import (
    NewPartitions,
    WantedTopic,
    create_partitions,
    create_topic,
)
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.features import LINKS, UNIQUE_PRODUCERS_SINCE
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.link_settings import LinkSettings, is_reserved_by_link
from sprawl.cluster.metadata.mirrors import EPOCHS, LINK, PROMOTED, STOPPED, LinkedTopic, MirrorState
from sprawl.cluster.metadata.records import ConfigRecord, FeatureLevelRecord, ProducerIdsRecord
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot, read_snapshot, write_snapshot
from sprawl.features.links import changes, facts
from sprawl.features.links.producer_ids import first_producer_id, has_older_ids
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import VotersRecord
from tests.api_errors import raises_code
from tests.features.links.following_cluster import BROKER, ORDERS, SETTINGS, Cluster


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def test_a_mirror_has_the_id_the_partitions_and_the_settings_of_its_source(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    assert cluster.image.topics["orders"].id == ORDERS.id
    assert cluster.settings() == {"cleanup.policy": "compact", LINK: "old"}, "retention is this cluster's own"
    assert all(here >= there for here, there in zip(cluster.epochs(), ORDERS.epochs, strict=True))


def test_new_partitions_and_settings_follow(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.follow(replace(ORDERS, epochs=(0, 4, 30), settings={"compression.type": "lz4"}))
    assert cluster.settings() == {"compression.type": "lz4", LINK: "old"}
    assert len(cluster.epochs()) == 3
    assert cluster.epochs()[2] >= 30


def test_a_look_without_news_changes_nothing(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    before = cluster.image.offset
    cluster.follow(ORDERS)
    assert cluster.image.offset == before


def test_an_existing_topic_is_not_followed(cluster: Cluster) -> None:
    cluster.change(lambda context: create_topic(context, WantedTopic("orders", 1, 1), UUID(int=9)))
    with raises_code(ErrorCode.TOPIC_ALREADY_EXISTS):
        cluster.follow(ORDERS)


def test_only_the_first_promotion_notes_the_earlier_topics(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.follow(replace(ORDERS, name="bills", id=UUID(int=8)))
    cluster.change(lambda context: create_topic(context, WantedTopic("before", 1, 1), UUID(int=9)))
    cluster.change(lambda context: changes.promote_topic(context, "orders", [7, 8], {}).records)
    cluster.change(lambda context: create_topic(context, WantedTopic("after", 1, 1), UUID(int=10)))
    cluster.change(lambda context: changes.promote_topic(context, "bills", [7, 8], {}).records)
    assert facts.earlier_topics(cluster.image, "old") == {UUID(int=9)}
    cluster.change(lambda context: facts.forget_facts(context.image, "old"))
    assert not facts.earlier_topics(cluster.image, "old")


def test_a_delay_topic_is_not_followed_because_its_copy_would_deliver_nothing(cluster: Cluster) -> None:
    with raises_code(ErrorCode.TOPIC_ALREADY_EXISTS, "invoices"):
        cluster.follow(replace(ORDERS, settings={"sprawl.deliver.to": "invoices"}))


def test_a_topic_without_an_id_is_not_followed(cluster: Cluster) -> None:
    """Kafka before 2.8 has none."""
    with raises_code(ErrorCode.TOPIC_ALREADY_EXISTS, "topic ID", "Kafka 2.8"):
        cluster.follow(replace(ORDERS, id=UUID(int=0)))


def test_a_recreated_topic_stops_its_mirror(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.follow(replace(ORDERS, id=UUID(int=8)))
    assert "created again" in cluster.settings()[STOPPED]
    assert cluster.image.topics["orders"].id == ORDERS.id


def test_a_topic_that_is_not_seen_for_a_while_goes_on_later(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    everything = LinkSettings.of(SETTINGS)
    cluster.change(lambda context: changes.stop_unfollowed_mirrors(context.image, "old", everything, []))
    assert "deleted at the source" in cluster.settings()[STOPPED]
    cluster.follow(ORDERS)
    assert STOPPED not in cluster.settings()
    cluster.change(lambda context: changes.stop_unfollowed_mirrors(context.image, "old", everything, ["orders"]))
    assert STOPPED not in cluster.settings()


def test_a_topic_that_is_excluded_later_stops_until_it_is_included_again(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    others = LinkSettings.of({**SETTINGS, "topics.exclude": "orders"})
    cluster.change(lambda context: changes.stop_unfollowed_mirrors(context.image, "old", others, ["orders"]))
    assert changes.linked_topic(cluster.image, "orders").state is MirrorState.EXCLUDED
    cluster.follow(ORDERS)
    assert STOPPED not in cluster.settings()


@pytest.mark.parametrize(
    ("sentence", "state", "goes_on"),
    [
        ("the link's settings exclude it", MirrorState.EXCLUDED, True),
        (
            "the topic was deleted at the source, or the link is no longer authorized to describe it",
            MirrorState.SOURCE_GONE,
            True,
        ),
        ("the topic was deleted and created again at the source", MirrorState.RECREATED, False),
        ("the source has lost records from offset 7 onward", MirrorState.DIVERGED, False),
    ],
)
def test_stops_that_version_0_1_stored_are_understood(
    cluster: Cluster, sentence: str, state: MirrorState, goes_on: bool
) -> None:
    cluster.follow(ORDERS)
    stop = ConfigRecord(resource_type=ConfigKind.TOPIC, resource_name="orders", name=STOPPED, value=sentence)
    cluster.change(lambda _: [stop])
    assert LinkedTopic.of(cluster.settings()) == LinkedTopic(state, "old", sentence)
    cluster.follow(ORDERS)
    assert (STOPPED not in cluster.settings()) is goes_on


def test_a_stop_is_stored_as_a_code_that_its_reason_cannot_change(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    reason = "the link's settings exclude it"
    cluster.change(lambda context: changes.stop_mirror(context.image, "orders", MirrorState.DIVERGED, reason))
    cluster.follow(ORDERS)
    assert cluster.settings()[STOPPED] == f"diverged: {reason}"
    assert changes.mirrors_of(cluster.image, "old") == {"orders": reason}


def test_a_stale_mirror_is_still_stale_after_a_stop(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.change(lambda context: changes.mark_stale(context.image, "orders", "too late"))
    cluster.change(lambda context: changes.stop_mirror(context.image, "orders", MirrorState.EXCLUDED))
    cluster.follow(ORDERS)
    assert LinkedTopic.of(cluster.settings()) == LinkedTopic(MirrorState.FOLLOWING, "old", stale="too late")


def test_a_stopped_mirror_is_not_promoted_and_a_promoted_topic_is_not_stopped(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.change(lambda context: changes.stop_mirror(context.image, "orders", MirrorState.SOURCE_GONE))
    with raises_code(ErrorCode.POLICY_VIOLATION, "'orders'", "changed", "retry"):
        changes.promote_topic(cluster.context(), "orders", [7, 8], {})
    cluster.follow(ORDERS)
    cluster.change(lambda context: changes.promote_topic(context, "orders", [7, 8], {}).records)
    assert changes.stop_mirror(cluster.image, "orders", MirrorState.DIVERGED) == []


def test_the_next_link_goes_on_with_the_copies_of_a_deleted_one(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.change(lambda context: changes.delete_link(context.image, "old"))
    assert changes.mirrors_of(cluster.image, "old") == {"orders": ""}
    cluster.change(lambda context: changes.create_link(context.image, "new", SETTINGS))
    cluster.follow(ORDERS, "new")
    assert changes.mirrors_of(cluster.image, "new") == {"orders": ""}


def test_two_links_do_not_share_a_topic(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.change(lambda context: changes.create_link(context.image, "new", SETTINGS))
    with raises_code(ErrorCode.TOPIC_ALREADY_EXISTS, "'old'"):
        cluster.follow(ORDERS, "new")


def test_users_change_only_the_settings_that_do_not_follow(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.alter("retention.ms", "-1")
    for name, value, code in (
        ("cleanup.policy", "delete", ErrorCode.POLICY_VIOLATION),
        (LINK, "other", ErrorCode.INVALID_CONFIG),
    ):
        with pytest.raises(ApiError) as refusal:
            cluster.alter(name, value)
        assert refusal.value.code is code


def test_a_topic_cannot_be_created_as_a_mirror(cluster: Cluster) -> None:
    with raises_code(ErrorCode.INVALID_CONFIG, "sprawl.link", "sprawl-admin link"):
        cluster.change(
            lambda context: create_topic(context, WantedTopic("x", 1, 1, configs={LINK: "old"}), UUID(int=9))
        )


def test_leader_epochs_are_raised_only_where_they_are_too_low(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    before = cluster.epochs()
    key = (ORDERS.id, 1)
    cluster.change(lambda context: changes.raise_epochs(context.image, {(ORDERS.id, 0): 3, key: before[1] + 1}))
    assert cluster.epochs()[0] == before[0]
    assert cluster.epochs()[1] > before[1]
    assert cluster.image.topics["orders"].partitions[1].leader == 1


def test_a_promoted_topic_is_an_ordinary_one_in_a_new_epoch(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    before = cluster.epochs()
    cluster.change(lambda context: changes.promote_topic(context, "orders", [7, 8], {"retention.ms": "5"}).records)
    assert cluster.settings() == {"cleanup.policy": "compact", "retention.ms": "5", PROMOTED: "old:7,8"}
    assert all(now > then for now, then in zip(cluster.epochs(), before, strict=True))
    assert changes.mirrors_of(cluster.image, "old") == {}
    with raises_code(ErrorCode.TOPIC_ALREADY_EXISTS, "promoted"):
        cluster.follow(ORDERS)
    target = ConfigTarget(ConfigKind.TOPIC, "orders")
    cluster.change(lambda context: config_changes.replace_all(context.image, BrokerConfig(), target, {}))
    assert LinkedTopic.of(cluster.settings()) == LinkedTopic(MirrorState.PROMOTED, "old", ends=(7, 8))
    cluster.change(lambda context: changes.delete_link(context.image, "old"))
    assert cluster.settings() == {}


def test_a_returned_topic_follows_again_in_new_epochs(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.change(lambda context: changes.promote_topic(context, "orders", [7, 8], {"retention.ms": "5"}).records)
    before = cluster.epochs()
    cluster.change(lambda context: changes.return_topic(context, "orders", "old", [0, 50]))
    assert cluster.epochs() == [before[0] + 1, 50]
    assert PROMOTED not in cluster.settings()
    assert cluster.settings()[LINK] == "old"
    assert cluster.settings()[EPOCHS] == f"{before[0] + 1}:0,50:50"
    cluster.follow(ORDERS)
    assert STOPPED not in cluster.settings()
    with raises_code(ErrorCode.POLICY_VIOLATION, "'orders'", "changed", "retry"):
        changes.return_topic(cluster.context(), "orders", "old", [0, 50])


def test_a_topic_that_changed_meanwhile_is_not_promoted(cluster: Cluster) -> None:
    for ends in ([7, 8], [7]):
        with raises_code(ErrorCode.POLICY_VIOLATION, "'orders'", "changed", "retry"):
            changes.promote_topic(cluster.context(), "orders", ends, {})
        cluster.follow(ORDERS)


def test_a_topic_that_has_failed_over_is_marked_so(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.follow(replace(ORDERS, id=UUID(int=8)))
    cluster.change(lambda context: changes.promote_topic(context, "orders", [7, 8], {}, lost=True).records)
    assert cluster.settings() == {"cleanup.policy": "compact", PROMOTED: "old:7,8:lost"}
    assert LinkedTopic.of(cluster.settings()) == LinkedTopic(MirrorState.FAILED_OVER, "old", ends=(7, 8))


def test_a_promoted_topic_keeps_a_retention_of_its_own(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    cluster.alter("retention.ms", "9")
    cluster.change(lambda context: changes.promote_topic(context, "orders", [7, 8], {"retention.ms": "5"}).records)
    assert cluster.settings()["retention.ms"] == "9"


def test_producers_have_other_ids_than_those_of_the_source(cluster: Cluster) -> None:
    assert cluster.image.features[LINKS] == UNIQUE_PRODUCERS_SINCE
    assert 2**32 <= cluster.image.next_producer_id < 2**53
    assert first_producer_id("here") != first_producer_id("there")


def test_a_cluster_that_had_producers_jumps_to_its_range_and_remembers_the_older_ids() -> None:
    image = MetadataImage("here", brokers={1: BROKER}, next_producer_id=1_000)
    image = apply(image, changes.create_link(image, "old", SETTINGS), offset=2)
    assert has_older_ids(image)
    assert image.next_producer_id == first_producer_id("here")


def test_a_snapshot_has_links_and_mirrors(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    at = MetadataSnapshotId(cluster.image.offset + 1, cluster.image.epoch)
    found = read_snapshot(write_snapshot(Snapshot(cluster.image, VotersRecord()), 0), at, "here").image
    assert found.configs == cluster.image.configs
    assert found.topics == cluster.image.topics


@pytest.mark.parametrize(
    "settings",
    [{}, {"bootstrap.servers": "kafka"}, {**SETTINGS, "topics.include": "("}, {**SETTINGS, "topic": "x"}],
)
def test_a_link_with_wrong_settings_is_refused(settings: dict[str, str]) -> None:
    with pytest.raises(ApiError) as refusal:
        changes.create_link(MetadataImage("here"), "old", settings)
    assert refusal.value.code is ErrorCode.INVALID_CONFIG


def test_no_question_of_a_client_creates_a_topic_that_a_link_follows(cluster: Cluster) -> None:
    assert is_reserved_by_link(cluster.image, "payments")
    cluster.change(lambda context: changes.alter_link(context.image, "old", {"topics.include": "orders.*"}))
    assert not is_reserved_by_link(cluster.image, "payments")


def test_the_progress_of_tables_is_no_group_to_exchange() -> None:
    assert LinkSettings.of(SETTINGS).follows_group("billing")
    assert not LinkSettings.of(SETTINGS).follows_group("sprawl-table-orders")


def test_users_add_partitions_at_the_source_only(cluster: Cluster) -> None:
    cluster.follow(ORDERS)
    with raises_code(ErrorCode.POLICY_VIOLATION, "orders", "'old'", "partitions"):
        create_partitions(cluster.context(), NewPartitions("orders", 3))


def test_a_restored_cluster_keeps_its_unique_producer_ids() -> None:
    image = MetadataImage("here", offset=0, brokers={1: BROKER}, next_producer_id=first_producer_id("here") + 5)
    records = changes.create_link(image, "old", SETTINGS)
    assert [each.feature_level for each in records if isinstance(each, FeatureLevelRecord)] == [UNIQUE_PRODUCERS_SINCE]
    assert not any(isinstance(each, ProducerIdsRecord) for each in records)
