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
        INT, 400, "Time between two heartbeats of a node to the controller. (Kafka: 2000.)", at_least(10)
    )
    broker_session_timeout_ms: int = setting(
        INT,
        9000,
        "Time without heartbeats after which other nodes lead a node's partitions. If its process is dead, this "
        "happens sooner.",
        at_least(100),
    )
    sprawl_quorum_voters_max: int = setting(
        INT, 3, "Largest number of metadata voters: 1, 3 or 5. With fewer nodes there are fewer voters.", between(1, 5)
    )
    sprawl_quorum_voter_grace_ms: int = setting(
        LONG, 60_000, "Time after which another node replaces a missing voter.", at_least(1000)
    )
    sprawl_weight: float = setting(
        DOUBLE,
        1.0,
        "Share of the partitions that a node gets, relative to other nodes. 0: all partitions move to other nodes.",
        between(0, 1000),
        dynamic=True,
    )
    sprawl_weight_ramp: int = setting(
        INT,
        100,
        "Percentage of its weight that applies to a new node at present. The controller raises it in steps.",
        between(1, 100),
        dynamic=True,
    )
    sprawl_weight_ramp_step_ms: int = setting(
        LONG, 60_000, "Shortest time between two steps that raise a new node's weight.", at_least(1)
    )
    sprawl_rebuild_grace_ms: int = setting(
        LONG, 600_000, "Time after which the replicas of a missing node are rebuilt on other nodes.", at_least(1)
    )
    sprawl_rebuild_partitions_max: int = setting(
        INT, 20, "Number of partitions that the cluster moves automatically at the same time; 0: none.", at_least(0)
    )
    sprawl_rebuild_bytes_per_second: int = setting(
        LONG,
        64 * MIB,
        "Bytes per second with which a node copies replicas that are not in sync yet, for all topics together.",
        at_least(1),
    )
    sprawl_slow_disk_ms: int = setting(
        INT,
        100,
        "Time of a sync from which a node steps aside, if most other machines sync eight times as fast; 0: never.",
        at_least(0),
        dynamic=True,
    )
    follower_replication_throttled_rate: int = setting(
        LONG,
        FOREVER,
        "Bytes per second with which a node copies throttled replicas that are not in sync yet.",
        at_least(0),
        dynamic=True,
        internal=True,
    )
    leader_replication_throttled_rate: int = setting(
        LONG,
        FOREVER,
        "Bytes per second that a node sends to throttled replicas that are not in sync yet.",
        at_least(0),
        dynamic=True,
        internal=True,
    )
    auto_leader_rebalance_enable: bool = setting(
        BOOLEAN, True, "Elects the preferred leader of a partition (its first replica) again when it is in sync."
    )
    leader_imbalance_check_interval_seconds: int = setting(
        LONG, 300, "Time between two checks for partitions without their preferred leader.", at_least(1)
    )
    replica_selector_class: ReplicaSelector = setting(
        STRING,
        ReplicaSelector.LEADER,
        "Replica from which consumers read: the leader, or an in-sync replica in their rack (`client.rack`). With "
        "`sprawl.routing=any`, the connected node always serves the records that it has as an in-sync follower.",
        enum=ReplicaSelector,
    )
    replica_fetch_wait_max_ms: int = setting(
        INT, 500, "Longest time for which a leader waits for records before it answers a follower.", at_least(0)
    )
    replica_fetch_min_bytes: int = setting(
        INT, 1, "Smallest response for which a leader stops waiting and answers a follower.", at_least(0)
    )
    replica_fetch_max_bytes: int = setting(
        INT,
        MIB,
        "Largest response to a follower for one partition. A larger single batch is sent completely.",
        at_least(0),
    )
    replica_fetch_response_max_bytes: int = setting(
        INT, 10 * MIB, "Largest response of a leader to a follower.", at_least(0)
    )
    replica_fetch_backoff_ms: int = setting(
        INT, 200, "Time for which a follower waits after a failed fetch. (Kafka: 1000.)", at_least(1)
    )
    controlled_shutdown_enable: bool = setting(
        BOOLEAN,
        True,
        "Lets a stopping node hand over its leaderships first, so that clients do not have to wait for a new leader.",
    )
    replica_lag_time_max_ms: int = setting(
        LONG, 10_000, "Time after which a replica that has not caught up is out of sync. (Kafka: 30000.)", at_least(100)
    )
