"""Broker settings for cluster membership: heartbeats, voters, weights and replication."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from sprawl.base.config.definitions import BOOLEAN, DOUBLE, INT, LONG, MIB, STRING, at_least, between, setting
from sprawl.base.config.topics import FOREVER


class ReplicaSelector(Enum):
    """Selects the replica for consumers (KIP-392). The values are the names of Kafka's classes."""

    LEADER = "org.apache.kafka.common.replica.LeaderSelector"
    RACK_AWARE = "org.apache.kafka.common.replica.RackAwareReplicaSelector"


@dataclass(frozen=True, kw_only=True)
class ClusterConfig:
    broker_heartbeat_interval_ms: int = setting(
        INT,
        400,
        "Interval, in ms, between a broker's heartbeats to the controller. Kafka's default is 2000.",
        at_least(10),
    )
    broker_session_timeout_ms: int = setting(
        INT,
        9000,
        "Time without heartbeats, in ms, after which a broker's partitions fail over. Failover is faster if the "
        "broker's process has died.",
        at_least(100),
    )
    sprawl_quorum_voters_max: int = setting(
        INT,
        3,
        "Maximum number of voters in the metadata quorum: 1, 3 or 5. A cluster with fewer brokers has fewer voters.",
        between(1, 5),
    )
    sprawl_quorum_voter_grace_ms: int = setting(
        LONG,
        60_000,
        "How long a voter may be offline, in ms, before another broker replaces it in the metadata quorum.",
        at_least(1000),
    )
    sprawl_weight: float = setting(
        DOUBLE,
        1.0,
        "Share of the partitions that this broker receives, relative to the weights of other brokers. 0 drains the "
        "broker.",
        between(0, 1000),
        dynamic=True,
    )
    sprawl_weight_ramp: int = setting(
        INT,
        100,
        "Percentage of `sprawl.weight` that currently applies to a new broker. The controller raises it in steps.",
        between(1, 100),
        dynamic=True,
    )
    sprawl_weight_ramp_step_ms: int = setting(
        LONG, 60_000, "Minimum interval, in ms, between increases of a new broker's `sprawl.weight.ramp`.", at_least(1)
    )
    sprawl_rebuild_grace_ms: int = setting(
        LONG,
        600_000,
        "How long a broker may be offline, in ms, before its replicas are rebuilt on other brokers.",
        at_least(1),
    )
    sprawl_rebuild_partitions_max: int = setting(
        INT, 20, "Maximum number of concurrent automatic partition reassignments. 0 disables them.", at_least(0)
    )
    sprawl_rebuild_bytes_per_second: int = setting(
        LONG,
        64 * MIB,
        "Maximum rate, in bytes/s across all topics, at which a broker copies replicas that are not in sync yet.",
        at_least(1),
    )
    sprawl_slow_disk_ms: int = setting(
        INT,
        100,
        "Fsync latency, in ms, above which a disk counts as slow and its broker hands over leadership. The disk must "
        "also be eight times slower than those of most other hosts. 0 disables the check.",
        at_least(0),
        dynamic=True,
    )
    sprawl_network_demotion_enable: bool = setting(
        BOOLEAN,
        True,
        "Lets the host with the most unstable network links hand over leadership, and the controller resign for a "
        "voter that reaches more hosts. Impaired links are reported in either case.",
        dynamic=True,
    )
    follower_replication_throttled_rate: int = setting(
        LONG,
        FOREVER,
        "Maximum rate, in bytes/s, at which a broker fetches for throttled replicas that are not in sync yet.",
        at_least(0),
        dynamic=True,
        internal=True,
    )
    leader_replication_throttled_rate: int = setting(
        LONG,
        FOREVER,
        "Maximum rate, in bytes/s, at which a broker sends to throttled replicas that are not in sync yet.",
        at_least(0),
        dynamic=True,
        internal=True,
    )
    auto_leader_rebalance_enable: bool = setting(
        BOOLEAN,
        True,
        "Moves leadership back to a partition's preferred leader (its first replica) once that replica is in sync.",
    )
    leader_imbalance_check_interval_seconds: int = setting(
        LONG,
        300,
        "Interval, in seconds, between checks for partitions that are not led by their preferred leader.",
        at_least(1),
    )
    replica_selector_class: ReplicaSelector = setting(
        STRING,
        ReplicaSelector.LEADER,
        "Replica that consumers fetch from: the leader, or an in-sync replica in their rack (`client.rack`). With "
        "`sprawl.routing=any`, the connected broker always serves the records that it holds as an in-sync follower.",
        enum=ReplicaSelector,
    )
    replica_fetch_wait_max_ms: int = setting(
        INT,
        500,
        "Maximum time, in ms, that a leader waits for new records before it responds to a follower's fetch.",
        at_least(0),
    )
    replica_fetch_min_bytes: int = setting(
        INT,
        1,
        "Bytes that must be available for a leader to respond to a follower before `replica.fetch.wait.max.ms` has "
        "elapsed.",
        at_least(0),
    )
    replica_fetch_max_bytes: int = setting(
        INT,
        MIB,
        "Maximum bytes per partition in a fetch response to a follower. A single larger batch is still sent whole.",
        at_least(0),
    )
    replica_fetch_response_max_bytes: int = setting(
        INT, 10 * MIB, "Maximum total size, in bytes, of a fetch response to a follower.", at_least(0)
    )
    replica_fetch_backoff_ms: int = setting(
        INT,
        200,
        "How long a follower waits before it retries a failed fetch, in ms. Kafka's default is 1000.",
        at_least(1),
    )
    controlled_shutdown_enable: bool = setting(
        BOOLEAN,
        True,
        "Transfers partition leadership before the broker stops, so that clients do not have to wait for a failover.",
    )
    replica_lag_time_max_ms: int = setting(
        LONG,
        10_000,
        "Time, in ms, after which a follower that has not caught up is removed from the ISR. Kafka's default is 30000.",
        at_least(100),
    )
