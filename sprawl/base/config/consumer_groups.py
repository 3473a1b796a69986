"""A broker's settings for groups of the consumer protocol (KIP-848), by Kafka's names."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from math import inf
from types import MappingProxyType
from typing import Any, Final

from sprawl.base.config.definitions import (
    BOOLEAN,
    INT,
    LIST,
    LONG,
    STRING,
    Allowed,
    at_least,
    attribute,
    between,
    setting,
)

SESSION_TIMEOUT: Final = "consumer.session.timeout.ms"
HEARTBEAT_INTERVAL: Final = "consumer.heartbeat.interval.ms"
ASSIGNMENT_INTERVAL: Final = "consumer.assignment.interval.ms"
ASSIGNOR_OFFLOAD: Final = "consumer.assignor.offload.enable"
"""Settings that a group can override. The broker-level keys have the prefix `group.`."""

_JAVA_PACKAGE: Final = "org.apache.kafka.coordinator.group.assignor"
_ASSIGNORS: Final = {
    "uniform": "uniform",
    "range": "range",
    f"{_JAVA_PACKAGE}.UniformAssignor": "uniform",
    f"{_JAVA_PACKAGE}.RangeAssignor": "range",
}
"""Assignors by name, and by the name of Kafka's class. Kafka's default had class names up to version 3.9."""


_ONE: Final = at_least(1)


class MigrationPolicy(StrEnum):
    """The directions in which a group with members may change its protocol."""

    DISABLED = "disabled"
    UPGRADE = "upgrade"
    DOWNGRADE = "downgrade"
    BIDIRECTIONAL = "bidirectional"

    @property
    def upgrades(self) -> bool:
        return self in (MigrationPolicy.UPGRADE, MigrationPolicy.BIDIRECTIONAL)

    @property
    def downgrades(self) -> bool:
        return self in (MigrationPolicy.DOWNGRADE, MigrationPolicy.BIDIRECTIONAL)


class GroupSettingChecks:
    """Checks settings of groups. `own` are those of a single group, by their names without `group.`.

    Returns the setting that is wrong, and the reason.
    """

    def _of_group(self, own: Mapping[str, str], name: str) -> int:
        return int(own.get(name, getattr(self, attribute(f"group.{name}"))))

    def _out_of_limits(self, own: Mapping[str, str], *names: str) -> tuple[str, str] | None:
        """Checks values against their limits, with reasons that begin like Kafka's.

        Some settings have only one limit.
        """
        for name in names:
            kind, _, rest = name.replace(".num.", ".").partition(".")
            low, high, value = f"group.{kind}.min.{rest}", f"group.{kind}.max.{rest}", self._of_group(own, name)
            minimum, greatest = getattr(self, attribute(low), -inf), getattr(self, attribute(high), inf)
            if minimum <= value <= greatest:
                continue
            if minimum == -inf:
                return f"group.{name}", f"must be less than or equal to {greatest}. Limit: {high} ({greatest})."
            if greatest == inf:
                return f"group.{name}", f"must be greater than or equal to {minimum}. Limit: {low} ({minimum})."
            limits = f"{low} ({minimum}) and {high} ({greatest})"
            return f"group.{name}", f"must be in the range {minimum} to {greatest} inclusive. Limits: {limits}."
        return None

    def _rare_heartbeats(self, own: Mapping[str, str], kind: str) -> tuple[str, str] | None:
        interval = f"{kind}.heartbeat.interval.ms"
        session_timeout_ms = self._of_group(own, f"{kind}.session.timeout.ms")
        if self._of_group(own, interval) < session_timeout_ms:
            return None
        return (
            f"group.{kind}.session.timeout.ms",
            f"must be greater than {interval}, but the session timeout is {session_timeout_ms}.",
        )


def lowest(default: int, name: str, allowed: Allowed = _ONE, *, internal: bool = False) -> Any:
    """Declares the lower limit of a setting of groups."""
    return setting(INT, default, f"Lower limit for `group.{name}`.", allowed, internal=internal)


def highest(default: int, name: str, allowed: Allowed = _ONE) -> Any:
    return setting(INT, default, f"Upper limit for `group.{name}`.", allowed)


@dataclass(frozen=True, kw_only=True)
class ConsumerGroupConfig(GroupSettingChecks):
    group_consumer_session_timeout_ms: int = setting(
        INT,
        45_000,
        "Time without a heartbeat, in ms, after which a member is removed from a group that uses the consumer "
        "protocol.",
        at_least(1),
    )
    group_consumer_min_session_timeout_ms: int = lowest(45_000, SESSION_TIMEOUT)
    group_consumer_max_session_timeout_ms: int = highest(60_000, SESSION_TIMEOUT)
    group_consumer_heartbeat_interval_ms: int = setting(
        INT, 5_000, "Heartbeat interval, in ms, for members of groups that use the consumer protocol.", at_least(1)
    )
    group_consumer_min_heartbeat_interval_ms: int = lowest(5_000, HEARTBEAT_INTERVAL)
    group_consumer_max_heartbeat_interval_ms: int = highest(15_000, HEARTBEAT_INTERVAL)
    group_consumer_max_size: int = setting(
        INT, 2**31 - 1, "Maximum number of members in a group that uses the consumer protocol.", at_least(1)
    )
    group_consumer_assignors: tuple[str, ...] = setting(
        LIST,
        ("uniform", "range"),
        "Server-side assignors that members of consumer groups may request. The first is the default.",
        Allowed("a list of uniform, range", lambda value: all(name in _ASSIGNORS for name in value)),
    )
    group_consumer_assignment_interval_ms: int = setting(
        INT,
        1_000,
        "Minimum interval, in ms, between assignment computations for a consumer group.",
        between(0, 15_000),
        dynamic=True,
    )
    group_consumer_migration_policy: str = setting(
        STRING,
        "bidirectional",
        "Directions in which a non-empty group may migrate: from the classic to the consumer protocol (`upgrade`), "
        "back (`downgrade`), both (`bidirectional`) or neither (`disabled`).",
        Allowed(f"one of {', '.join(MigrationPolicy)}", lambda value: value.lower() in frozenset(MigrationPolicy)),
    )
    group_consumer_assignor_offload_enable: bool = setting(
        BOOLEAN,
        True,
        "Computes large assignments of consumer groups in a thread instead of on the event loop.",
        internal=True,
        dynamic=True,
    )
    group_consumer_regex_refresh_interval_ms: int = setting(
        INT,
        600_000,
        "Interval, in ms, at which regex subscriptions are matched against the cluster's topics again.",
        at_least(10_000),
        internal=True,
    )
    sprawl_group_max_delay_ms: int = setting(
        LONG,
        900_000,
        "Consumer lag that triggers a warning, measured as the age in ms of a group's oldest unread record. "
        "Recurring delays raise the limit, and a group's `sprawl.max.delay.ms` overrides it. -1 disables the "
        "warning.",
        at_least(-1),
    )

    @property
    def consumer_group_assignors(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(_ASSIGNORS[name] for name in self.group_consumer_assignors))

    @property
    def consumer_group_timeouts(self) -> tuple[int, int]:
        """Session timeout and heartbeat interval, which were validated at startup."""
        return self.group_consumer_session_timeout_ms, self.group_consumer_heartbeat_interval_ms

    def consumer_group_problem(self, own: Mapping[str, str] = MappingProxyType({})) -> tuple[str, str] | None:
        """Returns the first timeout outside of its limits, and the reason.

        `own` are the settings of one group, by their names without `group.`.
        """
        return self._out_of_limits(own, SESSION_TIMEOUT, HEARTBEAT_INTERVAL) or self._rare_heartbeats(own, "consumer")
