"""A broker's settings for streams groups (KIP-1071), by Kafka's names."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

from sprawl.base.config.consumer_groups import GroupSettingChecks, highest, lowest
from sprawl.base.config.definitions import BOOLEAN, INT, LIST, LONG, Allowed, at_least, setting

SESSION_TIMEOUT: Final = "streams.session.timeout.ms"
HEARTBEAT_INTERVAL: Final = "streams.heartbeat.interval.ms"
ASSIGNMENT_INTERVAL: Final = "streams.assignment.interval.ms"
ASSIGNOR_OFFLOAD: Final = "streams.assignor.offload.enable"
INITIAL_DELAY: Final = "streams.initial.rebalance.delay.ms"
STANDBY_REPLICAS: Final = "streams.num.standby.replicas"
WARM_UP_REPLICAS: Final = "streams.num.warmup.replicas"
RACK_TAGS: Final = "streams.rack.aware.assignment.tags"
TASK_OFFSET_INTERVAL: Final = "streams.task.offset.interval.ms"
RECOVERY_LAG: Final = "streams.acceptable.recovery.lag"
"""Settings that a group can override. The broker-level keys have the prefix `group.`."""
STICKY: Final = "sticky"
NO_WARM_UP: Final = "streams groups have no warm-up tasks, as in Apache Kafka 4.4"


@dataclass(frozen=True, kw_only=True)
class StreamsGroupConfig(GroupSettingChecks):
    group_streams_session_timeout_ms: int = setting(
        INT,
        45_000,
        "Time without a heartbeat, in ms, after which a member is removed from its streams group.",
        at_least(1),
    )
    group_streams_min_session_timeout_ms: int = lowest(45_000, SESSION_TIMEOUT)
    group_streams_max_session_timeout_ms: int = highest(60_000, SESSION_TIMEOUT)
    group_streams_heartbeat_interval_ms: int = setting(
        INT, 5_000, "Heartbeat interval, in ms, for members of streams groups.", at_least(1)
    )
    group_streams_min_heartbeat_interval_ms: int = lowest(5_000, HEARTBEAT_INTERVAL)
    group_streams_max_heartbeat_interval_ms: int = highest(15_000, HEARTBEAT_INTERVAL)
    group_streams_max_size: int = setting(INT, 2**31 - 1, "Maximum number of members in a streams group.", at_least(1))
    group_streams_assignors: tuple[str, ...] = setting(
        LIST,
        (STICKY,),
        "Task assignors that streams groups may use.",
        Allowed(f"{STICKY}, the only supported assignor", lambda value: value == (STICKY,)),
    )
    group_streams_assignment_interval_ms: int = setting(
        INT,
        1_000,
        "Minimum interval, in ms, between assignment computations for a streams group.",
        at_least(0),
        dynamic=True,
    )
    group_streams_min_assignment_interval_ms: int = lowest(0, ASSIGNMENT_INTERVAL, at_least(0))
    group_streams_max_assignment_interval_ms: int = highest(15_000, ASSIGNMENT_INTERVAL, at_least(0))
    group_streams_initial_rebalance_delay_ms: int = setting(
        INT,
        3_000,
        "How long a new streams group waits for more members before its first assignment, in ms.",
        at_least(0),
    )
    group_streams_num_standby_replicas: int = setting(
        INT, 0, "Number of standby replicas of each task's state in a streams group.", at_least(0)
    )
    group_streams_max_standby_replicas: int = highest(2, STANDBY_REPLICAS, at_least(0))
    group_streams_num_warmup_replicas: int = setting(
        INT,
        2,
        "Number of warm-up replicas for tasks that move between members.",
        at_least(0),
        inert=NO_WARM_UP,
        internal=True,
    )
    group_streams_max_warmup_replicas: int = setting(
        INT, 20, f"Upper limit for `group.{WARM_UP_REPLICAS}`.", at_least(0), inert=NO_WARM_UP, internal=True
    )
    group_streams_rack_aware_assignment_tags: tuple[str, ...] = setting(
        LIST, (), "Client tags (`client.tag.*`) that each member of a streams group must have."
    )
    group_streams_assignor_offload_enable: bool = setting(
        BOOLEAN,
        True,
        "Computes large assignments of streams groups in a thread instead of on the event loop.",
        internal=True,
        dynamic=True,
    )
    group_streams_task_offset_interval_ms: int = setting(
        INT,
        60_000,
        "Interval, in ms, at which members of streams groups report their changelog offsets.",
        at_least(1),
        internal=True,
    )
    group_streams_min_task_offset_interval_ms: int = lowest(15_000, TASK_OFFSET_INTERVAL, internal=True)
    group_streams_acceptable_recovery_lag: int = setting(
        LONG,
        10_000,
        "Maximum changelog lag, in records, at which members of streams groups treat a task as caught up.",
        at_least(0),
        internal=True,
    )

    def streams_group_problem(self, own: Mapping[str, str] = MappingProxyType({})) -> tuple[str, str] | None:
        """Returns the first setting outside of its limits, and the reason.

        `own` are the settings of one group, by their names without `group.`.
        """
        bounded = SESSION_TIMEOUT, HEARTBEAT_INTERVAL, ASSIGNMENT_INTERVAL, STANDBY_REPLICAS, WARM_UP_REPLICAS
        return self._out_of_limits(own, *bounded, TASK_OFFSET_INTERVAL) or self._rare_heartbeats(own, "streams")
