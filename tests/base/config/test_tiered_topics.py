"""Topics that may use the tier, with their settings and the allowed changes."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import TopicConfig
from sprawl.server.options import load_start
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.judged import judge

TIERED = {"remote.storage.enable": "true", "retention.ms": "500", "local.retention.bytes": "7"}
WITH_TIER = BrokerConfig.of({"remote.log.storage.system.enable": "true"})


def told(words: str) -> dict[str, str]:
    return dict(each.split("=") for each in ["remote.storage.enable=true", *words.split()])


def test_a_topic_may_be_tiered_where_there_is_a_tier() -> None:
    judge(TIERED, WITH_TIER)
    judge({}, BrokerConfig.of({}))


@pytest.mark.parametrize(("broker", "internal"), [(BrokerConfig.of({}), False), (WITH_TIER, True)])
def test_remote_storage_is_refused_without_tier_and_for_internal_topics(broker: BrokerConfig, internal: bool) -> None:
    with pytest.raises(ApiError) as refused:
        judge(TIERED, broker, name="__consumer_offsets" if internal else "orders")
    assert refused.value.code is ErrorCode.INVALID_CONFIG


def test_local_retention_is_total_retention_unless_it_is_set() -> None:
    config = TopicConfig.of(TIERED)
    assert (config.local_ms, config.local_bytes) == (500, 7)


@pytest.mark.parametrize(
    "words",
    [
        "local.retention.ms=900 retention.ms=900",
        "local.retention.ms=-2 retention.ms=500",
        "local.retention.ms=900 retention.ms=-1",
        "local.retention.bytes=0 retention.bytes=500",
        "local.retention.ms=900 retention.ms=500 cleanup.policy=compact",
        "remote.copy.lag.ms=500 local.retention.ms=900",
        "remote.copy.lag.ms=-1 remote.copy.lag.bytes=-1",
        "remote.copy.lag.bytes=500 local.retention.ms=900",
    ],
)
def test_the_disk_may_keep_what_the_topic_has(words: str) -> None:
    judge(told(words), WITH_TIER)


@pytest.mark.parametrize(
    "words",
    [
        "local.retention.ms=900 retention.ms=500",
        "local.retention.ms=-1 retention.ms=500",
        "local.retention.bytes=900 retention.bytes=500",
        "local.retention.bytes=-1 retention.bytes=500",
        "remote.copy.lag.ms=100 local.retention.ms=50",
        "remote.copy.lag.bytes=500 retention.bytes=400",
    ],
)
def test_the_disk_cannot_keep_more_than_the_topic_or_less_than_waits_for_its_upload(words: str) -> None:
    name, value = words.split()[0].split("=")
    with raises_code(ErrorCode.INVALID_CONFIG, f"{name} ({value}", "exceed"):
        judge(told(words), WITH_TIER)


def test_disabling_remote_storage_requires_a_choice_for_tiered_data() -> None:
    with raises_code(ErrorCode.INVALID_CONFIG, "remote.log.copy.disable=true", "remote.log.delete.on.disable=true"):
        judge({}, WITH_TIER, before=TIERED)
    judge({"remote.log.delete.on.disable": "true"}, WITH_TIER, before=TIERED)
    judge({}, WITH_TIER, before={})


def test_one_option_turns_on_the_tier_for_new_topics():
    config = load_start(None, [], {"bucket": "s3://a/b"}).config
    assert (config.remote_log_storage_system_enable, config.sprawl_tier_by_default) == (True, True)
    assert config.sprawl_tier_url == "s3://a/b"
