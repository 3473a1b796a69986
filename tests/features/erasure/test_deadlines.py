"""The announced end of a value is no earlier than that of the last place from which consumers read it."""

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.features.erasure.operations import _delays_ms

TIERED = {"remote.storage.enable": "true"}


@pytest.mark.parametrize(
    ("settings", "partition_ms", "tier_ms"),
    [({}, 330_000, None), (TIERED, 360_000, 360_000), (TIERED | {"remote.log.copy.disable": "true"}, None, None)],
)
def test_a_partition_has_its_values_as_long_as_its_tier(settings, partition_ms, tier_ms):
    delays_ms = _delays_ms(TopicConfig.of({"cleanup.policy": "compact", "max.compaction.lag.ms": "30000"} | settings))
    assert (delays_ms.get("partition"), delays_ms.get("tier")) == (partition_ms, tier_ms)
