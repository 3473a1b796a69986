"""The settings of a broker with Kafka's defaults, of which tests change a few."""

from dataclasses import replace

from sprawl.base.config.broker import BrokerConfig
from sprawl.broker.groups.settings import GroupSettings

DEFAULTS = GroupSettings.of(BrokerConfig())
LIMITS = DEFAULTS.limits
AT_ONCE = replace(LIMITS, initial_rebalance_delay_ms=0)
