"""Features: which levels a cluster may agree on."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.base.config.definitions import ConfigError
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.features import (
    INITIAL,
    SUPPORTED,
    TRANSACTION_VERSION,
    FeatureChange,
    initial_levels,
    update_features,
)
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code


def cluster(*features: dict[str, tuple[int, int]]) -> MetadataImage:
    """A cluster that was made before transactions, with one broker for each of `features`."""
    brokers = {
        id_: BrokerImage(id_, (), None, id_, fenced=False, incarnation=UUID(int=id_), features=known)
        for id_, known in enumerate(features, 1)
    }
    return MetadataImage("cluster", offset=10, features={"metadata.version": 33}, brokers=brokers)


def change(image: MetadataImage, name: str, level: int, *, downgrade: bool = False) -> MetadataImage:
    records = update_features(image, [FeatureChange(name, level, downgrade)])
    return apply(image, records, offset=image.offset + len(records))


OLD = {"metadata.version": (25, 33), "kraft.version": (1, 1)}


def test_new_clusters_begin_with_version_2_of_transactions() -> None:
    assert INITIAL[TRANSACTION_VERSION] == 2


@pytest.mark.parametrize(
    ("release", "levels"),
    [  # as `kafka-features.sh version-mapping` tells: metadata, transaction, group, share, streams
        ("3.3", (7, 0, 0, 0, 0)),
        ("3.7-IV2", (17, 0, 0, 0, 0)),
        ("3.7", (19, 0, 0, 0, 0)),
        ("3.9.1", (21, 0, 0, 0, 0)),
        ("4.0-IV0", (22, 0, 1, 0, 0)),
        ("4.0", (25, 2, 1, 0, 0)),
        ("4.2-IV0", (28, 2, 1, 1, 0)),
        ("4.3", (30, 2, 1, 1, 1)),
        ("4.4", (33, 2, 1, 2, 1)),
    ],
)
def test_a_new_cluster_can_begin_with_the_levels_of_an_older_release(release: str, levels: tuple[int, ...]) -> None:
    names = [f"{each}.version" for each in ("metadata", "transaction", "group", "share", "streams")]
    assert initial_levels(release, {}) == dict(zip(names, levels, strict=True))


def test_levels_of_single_features_have_priority_over_the_release() -> None:
    later = initial_levels("3.9", {"group.version": 1, "kraft.version": 1})
    assert later == {**initial_levels("3.9", {}), "group.version": 1}
    assert initial_levels("", {"metadata.version": 21}) == initial_levels("3.9", {})
    assert initial_levels("", {"group.version": 0}) == {**INITIAL, "group.version": 0}


@pytest.mark.parametrize(
    ("release", "given", "reason"),
    [
        ("3.2", {}, "must be one of 3.3-IV3, 3.4-IV0"),
        ("4", {}, "must be one of"),
        ("4.0", {"metadata.version": 25}, "this level is determined by release 4.0"),
        ("", {"metadata.version": 6}, "metadata.version from 7 to 33"),
        ("", {"group.version": 2}, "group.version from 0 to 1"),
        ("", {"no.such.feature": 0}, "unknown"),
    ],
)
def test_unknown_release_feature_or_level_is_a_config_error(release: str, given: dict[str, int], reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        initial_levels(release, given)


def test_an_older_cluster_gets_version_2_of_transactions_once_all_nodes_know_it() -> None:
    mixed = cluster(dict(SUPPORTED), OLD)
    with raises_code(ErrorCode.INVALID_UPDATE_VERSION, "broker 2") as refusal:
        change(mixed, TRANSACTION_VERSION, 2)
    assert refusal.value.code is ErrorCode.INVALID_UPDATE_VERSION
    assert change(cluster(dict(SUPPORTED), dict(SUPPORTED)), TRANSACTION_VERSION, 2).features[TRANSACTION_VERSION] == 2


def test_the_epoch_of_features_grows_with_each_change() -> None:
    before = cluster(dict(SUPPORTED))
    raised = change(before, TRANSACTION_VERSION, 2)
    lowered = change(raised, TRANSACTION_VERSION, 0, downgrade=True)
    assert before.offset < raised.offset < lowered.offset, "ApiVersions sends the offset as the epoch"
    assert lowered.features == before.features


@pytest.mark.parametrize(
    ("name", "level", "downgrade", "fact"),
    [
        ("transaction.version", 3, False, "0 to 2"),
        ("metadata.version", 32, True, "below 33"),
        ("metadata.version", 29, False, "below 33"),
        ("kraft.version", 0, True, "always at level 1"),
        ("eligible.leader.replicas.version", 0, True, "always at level 1"),
        ("transaction.version", 1, True, "an upgrade"),
        ("no.such.feature", 1, False, "unknown"),
    ],
)
def test_unsupported_feature_level_returns_invalid_update_version(
    name: str, level: int, downgrade: bool, fact: str
) -> None:
    with raises_code(ErrorCode.INVALID_UPDATE_VERSION, name, fact):
        change(cluster(dict(SUPPORTED)), name, level, downgrade=downgrade)


def test_metadata_version_downgrade_stops_at_a_record_format_change() -> None:
    cluster_at_4_2 = MetadataImage("cluster", offset=10, features=initial_levels("4.2", {}))
    assert change(cluster_at_4_2, "metadata.version", 23, downgrade=True).features["metadata.version"] == 23
    with raises_code(ErrorCode.INVALID_UPDATE_VERSION, "23"):
        change(cluster_at_4_2, "metadata.version", 22, downgrade=True)


def test_feature_updates_are_atomic() -> None:
    wanted = [FeatureChange(TRANSACTION_VERSION, 2, False), FeatureChange("metadata.version", 99, False)]
    with pytest.raises(ApiError):
        update_features(cluster(dict(SUPPORTED)), wanted)
    assert update_features(cluster(dict(SUPPORTED)), [FeatureChange("metadata.version", 33, False)]) == []
