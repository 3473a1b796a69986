"""Replication throttling on leaders and followers."""

from __future__ import annotations

from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import TopicConfig
from sprawl.broker.partitions.insync import InSync
from sprawl.broker.partitions.throttle import UNLIMITED, LeaderThrottle, ReplicationThrottle


@dataclass
class Copied:
    """A partition, as far as a throttle looks at it."""

    replicas: str
    index: int = 3
    in_isr: bool = False
    config: TopicConfig = field(init=False)
    replica: SimpleNamespace = field(init=False)

    def __post_init__(self) -> None:
        given = {"follower.replication.throttled.replicas": self.replicas} if self.replicas else {}
        self.config = TopicConfig.of(given, BrokerConfig.of({}))
        self.replica = SimpleNamespace(in_isr=self.in_isr, has_caught_up=False)


class World:
    def __init__(self, rate: int) -> None:
        self.now = 100.0
        self.rate = rate
        self.throttle = ReplicationThrottle(1, lambda: self.rate, lambda: self.now)

    def waits(self, partition: Copied, size: int) -> float:
        """Seconds until it may be fetched again."""
        self.throttle.record_fetched(partition, size)  # type: ignore[arg-type]
        start = self.now
        while self.throttle.is_throttled(partition):  # type: ignore[arg-type]
            self.now += 0.25
        return self.now - start


@pytest.mark.parametrize("replicas", ["*", "3:1", "0:1,3:1,3:2"])
def test_follower_pauses_after_exceeding_replication_throttle(replicas: str) -> None:
    assert World(rate=1000).waits(Copied(replicas), 5000) == 4.0


@pytest.mark.parametrize(
    "partition", [Copied(""), Copied("3:2"), Copied("1:1"), Copied("*", in_isr=True)], ids=lambda one: one.replicas
)
def test_unthrottled_replicas_are_not_delayed(partition: Copied) -> None:
    assert World(rate=1000).waits(partition, 5000) == 0.0


def test_fetch_within_the_throttle_rate_is_not_delayed() -> None:
    assert World(rate=1000).waits(Copied("*"), 999) == 0.0


def test_unlimited_rate_does_not_throttle() -> None:
    assert World(rate=UNLIMITED).waits(Copied("*"), 5000) == 0.0


def test_follower_continues_once_throttle_is_removed() -> None:
    world = World(rate=1)
    world.throttle.record_fetched(Copied("*"), 5000)  # type: ignore[arg-type]
    world.rate = UNLIMITED
    assert not world.throttle.is_throttled(Copied("*"))  # type: ignore[arg-type]


def test_raising_the_rate_shortens_the_current_throttle_delay() -> None:
    world = World(rate=10)
    world.throttle.record_fetched(Copied("*"), 900_000)  # type: ignore[arg-type]
    world.now += 4
    assert world.throttle.is_throttled(Copied("*"))  # type: ignore[arg-type]
    world.rate = 100_000
    assert world.waits(Copied("*"), 0) <= 4.0


def test_throttled_replicas_share_one_rate() -> None:
    world = World(rate=1000)
    world.throttle.record_fetched(Copied("*", index=1), 2000)  # type: ignore[arg-type]
    assert world.waits(Copied("*", index=2), 1000) == 2.0


@dataclass
class Led:
    """A partition that this node leads, as far as a throttle looks at it: node 2 is in sync, node 3 is not."""

    replicas: str
    index: int = 3
    config: TopicConfig = field(init=False)
    replica: SimpleNamespace = field(init=False)

    def __post_init__(self) -> None:
        given = {"leader.replication.throttled.replicas": self.replicas} if self.replicas else {}
        self.config = TopicConfig.of(given, BrokerConfig.of({}))
        self.replica = SimpleNamespace(insync=InSync(1, (1, 2, 3), (1, 2), 0, 0.0), high_watermark=100)


class Giving:
    def __init__(self, rate: int) -> None:
        self.now = 100.0
        self.rate = rate
        self.throttle = LeaderThrottle(1, lambda: self.rate, lambda: self.now)

    def waits(self, partition: Led, follower: int, size: int) -> float:
        """Seconds until the follower is given more."""
        self.throttle.record_sent(partition, follower, size)  # type: ignore[arg-type]
        start = self.now
        while not self.throttle.room(partition, follower):  # type: ignore[arg-type]
            self.now += 0.25
        return self.now - start


@pytest.mark.parametrize("replicas", ["*", "3:1", "0:2,3:1"])
def test_leader_delays_throttled_follower_after_exceeding_rate(replicas: str) -> None:
    assert Giving(rate=1000).waits(Led(replicas), 3, 5000) == 4.0


@pytest.mark.parametrize("replicas", ["", "3:3", "1:1"])
def test_leader_throttles_only_listed_replicas(replicas: str) -> None:
    assert Giving(rate=1000).waits(Led(replicas), 3, 5000) == 0.0


def test_replication_throttle_ignores_in_sync_followers() -> None:
    world = Giving(rate=1000)
    assert world.waits(Led("*"), 2, 50_000) == 0.0
    assert world.waits(Led("*"), 3, 900) == 0.0
    world.throttle.record_sent(Led("*"), 3, 50_000)  # type: ignore[arg-type]
    assert world.waits(Led("*"), 2, 0) == 0.0


def test_leader_sends_at_full_rate_once_throttle_is_removed() -> None:
    world = Giving(rate=1)
    world.throttle.record_sent(Led("*"), 3, 5000)  # type: ignore[arg-type]
    world.rate = UNLIMITED
    assert world.throttle.room(Led("*"), 3) == UNLIMITED  # type: ignore[arg-type]


def test_leader_sends_at_most_one_second_of_throttled_rate_at_once() -> None:
    assert Giving(rate=1000).throttle.room(Led("*"), 3) == 1000  # type: ignore[arg-type]
    assert Giving(rate=1000).throttle.room(Led("*"), 2) == UNLIMITED  # type: ignore[arg-type]
    assert Giving(rate=0).throttle.room(Led("*"), 3) == 1  # type: ignore[arg-type]


def test_leader_does_not_throttle_a_follower_that_commits_wait_for() -> None:
    partition = Led("*")
    partition.replica.insync.followers[3].fetched(offset=100, leader_end=100, now=100.0)
    assert Giving(rate=1000).waits(partition, 3, 5000) == 0.0
