"""The benchmark's workloads.

No replica is assigned by hand, because that would pin the topic. Instead, a scenario creates topics until enough of
them happen to have their busiest partition on the same broker. The other topics stay idle.
"""

from __future__ import annotations

import itertools
import zlib
from collections import Counter
from dataclasses import dataclass
from enum import Enum
from typing import Final

from tools.bench.balancer.clients import TopicWorkload, zipf_keys
from tools.bench.balancer.cluster import BROKERS, EqualBrokers

_RECORD_BYTES: Final = 1000
_NOMINAL_RECORDS_PER_SECOND: Final = 30.0
"""Total of all topics before calibration."""
_QUIET_RECORDS_PER_SECOND: Final = 3.0
"""A higher rate would be a significant load for a broker with a tenth of a core."""


class BalancerVariant(Enum):
    OFF = "off"
    REACTIVE = "reactive"
    """Default settings without a history, and so without a forecast."""
    DEFAULT = "default"


@dataclass(frozen=True, slots=True)
class BalancerScenario:
    title: str
    topics: int
    groups: int
    surge: float
    """Traffic during the overload, as a multiple of the reference rate (`trial.py`)."""
    window: tuple[float, float]
    """Seconds after the start of the surge between which latency is measured."""
    partitions: int = 1
    zipf_exponent: float = 0.0
    shares_leader: bool = True
    single_consumer: bool = False
    uses_aiokafka: bool = False
    recurs: bool = False
    min_load: float = 1.1
    """Load that the surge must cause on the busiest broker."""

    @property
    def variants(self) -> list[BalancerVariant]:
        return [variant for variant in BalancerVariant if self.recurs or variant is not BalancerVariant.REACTIVE]

    def create_topics(self, cluster: EqualBrokers) -> list[TopicWorkload]:
        # librdkafka's default partitioner uses CRC32.
        shares = Counter(zlib.crc32(key) % self.partitions for key in zipf_keys(self.zipf_exponent))
        ((busiest, _),) = shares.most_common(1)
        leaders = [BROKERS[-1 if self.shares_leader else index % len(BROKERS)] for index in range(self.topics)]
        names = (f"orders-{number}" for number in itertools.count(1))
        rate = _NOMINAL_RECORDS_PER_SECOND / self.topics
        topics = []
        for leader in leaders:
            name = next(name for name in names if cluster.create_topic(name, self.partitions)[busiest] == leader)
            topics.append(TopicWorkload(name, self.partitions, rate, _RECORD_BYTES, self.zipf_exponent))
        return topics

    def create_quiet_topic(self, cluster: EqualBrokers) -> TopicWorkload:
        """Creates a topic with little traffic, whose leader is the broker that the surge overloads."""
        names = (f"quiet-{number}" for number in itertools.count(1))
        name = next(name for name in names if cluster.create_topic(name, 1) == [BROKERS[-1]])
        return TopicWorkload(name, 1, _QUIET_RECORDS_PER_SECOND, _RECORD_BYTES)


SCENARIOS: Final = {
    "shared": BalancerScenario("twelve busy topics share a leader", topics=12, groups=16, surge=2.3, window=(80, 120)),
    "aiokafka": BalancerScenario(
        "twelve busy topics share a leader; aiokafka producers",
        topics=12,
        groups=16,
        surge=2.3,
        window=(80, 120),
        uses_aiokafka=True,
    ),
    "zipf": BalancerScenario(
        "Zipf keys; six hot partitions share a leader",
        topics=6,
        partitions=3,
        zipf_exponent=2.0,
        groups=12,
        surge=2.0,
        window=(80, 120),
    ),
    "peak": BalancerScenario("hourly peak, first minute", topics=12, groups=16, surge=2.3, window=(0, 60), recurs=True),
    "saturated": BalancerScenario(
        "all brokers overloaded",
        topics=6,
        groups=4,
        surge=8.0,
        window=(30, 70),
        shares_leader=False,
        single_consumer=True,
        min_load=1.0,  # with few connections, larger batches keep the load just above 100% at almost any rate
    ),
}
