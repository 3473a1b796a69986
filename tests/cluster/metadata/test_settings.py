"""Conflicting settings must not stop a node from working."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, MetadataImage
from sprawl.cluster.metadata.records import ConfigRecord
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code

EMPTY = MetadataImage("cluster")


def stored(kind: ConfigKind, name: str, **values: str) -> list[ConfigRecord]:
    return [
        ConfigRecord(resource_type=kind, resource_name=name, name=key.replace("_", "."), value=value)
        for key, value in values.items()
    ]


def test_conflicting_cluster_defaults_return_invalid_config() -> None:
    keys = {"log.cleaner.min.compaction.lag.ms": "100", "log.cleaner.max.compaction.lag.ms": "50"}
    changes = [ConfigChange(key, ConfigOperation.SET, value) for key, value in keys.items()]
    with raises_code(ErrorCode.INVALID_CONFIG, "log.cleaner.max.compaction.lag.ms") as refusal:
        alter(EMPTY, BrokerConfig.of({}), ConfigTarget(ConfigKind.BROKER, CLUSTER_WIDE), changes)
    assert refusal.value.code is ErrorCode.INVALID_CONFIG


def test_a_topic_keeps_its_settings_where_later_defaults_contradict_them() -> None:
    records = [
        *stored(ConfigKind.TOPIC, "orders", max_compaction_lag_ms="50", no_such="1", segment_ms="0"),
        *stored(ConfigKind.BROKER, CLUSTER_WIDE, log_cleaner_min_compaction_lag_ms="100"),
    ]
    config = ClusterSettings(BrokerConfig.of({}), 1).topic(apply(EMPTY, records, offset=1), "orders")
    assert (config.min_compaction_lag_ms, config.max_compaction_lag_ms) == (100, 50)
    assert config.segment_ms == 604_800_000, "this version does not allow the value"


@pytest.mark.parametrize(("own", "later"), [("max", "min"), ("min", "max")])
def test_dynamic_config_that_conflicts_with_static_config_is_ignored(
    own: str, later: str, caplog: pytest.LogCaptureFixture
) -> None:
    values = {"min": "100", "max": "50"}
    static = BrokerConfig.of({f"log.cleaner.{own}.compaction.lag.ms": values[own]})
    changes = {f"log_cleaner_{later}_compaction_lag_ms": values[later], "log_cleaner_backoff_ms": "7"}
    image = apply(EMPTY, stored(ConfigKind.BROKER, CLUSTER_WIDE, **changes), offset=1)
    broker = ClusterSettings(static, 1).broker(image)
    assert broker.log_cleaner_backoff_ms == 7
    assert broker.log_cleaner_min_compaction_lag_ms <= broker.log_cleaner_max_compaction_lag_ms
    assert f"log.cleaner.{later}.compaction.lag.ms is invalid for this broker" in caplog.text
