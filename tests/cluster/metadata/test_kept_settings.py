"""Cluster-wide rules use the settings that each broker has registered."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller.topic_rules import tiered
from sprawl.cluster.controller.topic_rules.gate import admit
from sprawl.cluster.controller.topic_rules.outcome import Actor, CandidateTopic
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import BrokerImage, ConfigKind, ListenerImage, MetadataImage
from sprawl.cluster.metadata.kept_settings import (
    KEPT_LABEL,
    UNCONFIRMED,
    InheritedDefaults,
    cluster_defaults,
    differing_settings,
    kept_label,
)
from sprawl.cluster.metadata.own_settings import OwnTopicSettings, setting_records
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code

TIER = {"remote.log.storage.system.enable": "true", "sprawl.tier.url": "s3://a/b"}


def image_of(*starts, dynamic=None):
    """None stands for a node of an older version."""
    brokers = {
        node: BrokerImage(
            id=node,
            rack=None,
            epoch=0,
            fenced=False,
            incarnation=UUID(int=node),
            listeners=() if start is None else (ListenerImage(KEPT_LABEL, kept_label(BrokerConfig.of(start)), 0, 0),),
        )
        for node, start in enumerate(starts, 1)
    }
    return apply(MetadataImage("c", brokers=brokers), setting_records(ConfigKind.BROKER, "", dynamic or {}), offset=1)


def topic_in(image, settings, name="orders"):
    return CandidateTopic.new(image, BrokerConfig.of(TIER), name, 1, 1, OwnTopicSettings.parse(settings))


@pytest.mark.parametrize(
    ("starts", "dynamic", "inherited"),
    [
        ([{}, {"log.retention.hours": "168"}], {}, {}),
        ([{}, {"log.retention.hours": "-1"}], {}, {"log.retention.ms": "-1"}),
        ([{"log.retention.hours": "1"}], {"log.retention.minutes": "2"}, {"log.retention.ms": "120000"}),
        ([{"log.cleanup.policy": "compact"}, {}], {}, {"log.cleanup.policy": ""}),
        ([{"log.cleaner.enable": "false"}], {}, {UNCONFIRMED: "true"}),
        ([{}, None], {}, {UNCONFIRMED: "true"}),
    ],
)
def test_inherited_defaults_retain_as_much_data_as_any_broker_did(starts, dynamic, inherited):
    assert InheritedDefaults.of(cluster_defaults(image_of(*starts, dynamic=dynamic))).changes == inherited


def test_config_drift_is_detected_from_effective_values():
    starts = {"log.retention.ms": "5"}, {"log.retention.minutes": "1"}
    assert differing_settings(image_of(*starts)) == {"log.retention.ms": {1: "5", 2: "60000"}}
    assert not differing_settings(image_of(*starts, dynamic={"log.retention.ms": "9"}))


@pytest.mark.parametrize(
    ("other", "facts"),
    [({}, ["Broker 2", "--bucket"]), (TIER | {"log.retention.ms": "5"}, ["local.retention.ms", "retention.ms (5)"])],
)
def test_topic_validation_checks_the_settings_of_every_broker(other, facts):
    settings = {"remote.storage.enable": "true", "local.retention.ms": "1000"}
    admit(None, topic_in(image_of(TIER, TIER), settings), Actor.CLIENT)
    with raises_code(ErrorCode.INVALID_CONFIG, *facts):
        admit(None, topic_in(image_of(TIER, other), settings), Actor.CLIENT)


def test_new_topics_are_tiered_by_default_once_all_brokers_have_the_tier():
    bucket = TIER | {"sprawl.tier.by.default": "true"}
    assert tiered.initial_settings(topic_in(image_of(TIER, bucket), {})) == {"remote.storage.enable": "true"}
    assert not tiered.initial_settings(topic_in(image_of(bucket, {}), {}))
    assert not tiered.initial_settings(topic_in(image_of(bucket), {}, "_schemas"))
