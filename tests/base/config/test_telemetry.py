"""Settings of client metrics subscriptions, with Kafka's verdicts."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.telemetry import check_client_metrics_config, client_patterns
from sprawl_protocol.errors import ApiError, ErrorCode


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("interval.ms", "100"),
        ("interval.ms", "3600000"),
        ("metrics", ""),
        ("metrics", "*"),
        ("metrics", "org.apache.kafka.producer., org.apache.kafka.consumer."),
        ("match", ""),
        ("match", "client_software_name=apache.*,client_source_port=[0-9]+"),
    ],
)
def test_valid_settings_of_subscriptions(name: str, value: str) -> None:
    check_client_metrics_config(name, value)


@pytest.mark.parametrize(
    ("name", "value", "code", "told"),
    [
        ("no.such", "1", ErrorCode.INVALID_REQUEST, "no.such"),
        ("interval.ms", "99", ErrorCode.INVALID_REQUEST, "from 100 to 3600000"),
        ("interval.ms", "-1", ErrorCode.INVALID_REQUEST, "from 100 to 3600000"),
        ("interval.ms", "3600001", ErrorCode.INVALID_REQUEST, "from 100 to 3600000"),
        ("interval.ms", "soon", ErrorCode.INVALID_CONFIG, "whole number"),
        ("metrics", "a,,b", ErrorCode.INVALID_CONFIG, "empty"),
        ("metrics", "a,b, a", ErrorCode.INVALID_CONFIG, "twice"),
        ("match", "client_id", ErrorCode.INVALID_CONFIG, "attribute=pattern"),
        ("match", "client_id=", ErrorCode.INVALID_CONFIG, "attribute=pattern"),
        ("match", "client_id=a=b", ErrorCode.INVALID_CONFIG, "attribute=pattern"),
        ("match", "client_colour=red", ErrorCode.INVALID_CONFIG, "client_source_port"),
        ("match", "client_id=(", ErrorCode.INVALID_CONFIG, "missing"),
    ],
)
def test_invalid_settings_of_subscriptions(name: str, value: str, code: ErrorCode, told: str) -> None:
    with pytest.raises(ApiError) as refused:
        check_client_metrics_config(name, value)
    assert refused.value.code == code
    assert told in str(refused.value)


def test_patterns_match_whole_values() -> None:
    pattern = client_patterns(["client_id = app-[0-9]"])["client_id"]
    assert pattern.fullmatch("app-1")
    assert not pattern.fullmatch("app-10")


def test_the_size_of_pushes_is_a_setting_of_the_broker() -> None:
    assert BrokerConfig.of({}).telemetry_max_bytes == 1024 * 1024
    assert BrokerConfig.of({"telemetry.max.bytes": "5000"}).telemetry_max_bytes == 5000
