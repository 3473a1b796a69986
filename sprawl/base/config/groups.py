"""Settings of consumer, share and streams groups.

DescribeConfigs lists them for GROUP resources, and IncrementalAlterConfigs validates them, raising `ApiError` with
INVALID_CONFIG. Settings without an effect are described, but cannot be set.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from sprawl.base.config.definitions import (
    BOOLEAN,
    INT,
    LIST,
    LONG,
    STRING,
    Allowed,
    Definition,
    InvalidValueError,
    at_least,
    one_of,
)
from sprawl.base.config.streams_groups import NO_WARM_UP, STICKY, WARM_UP_REPLICAS
from sprawl_protocol.errors import ApiError, ErrorCode

MAX_DELAY: Final = "sprawl.max.delay.ms"
_NOT_OFFLOADED: Final = "assignments of share groups are made on the event loop"


def _is_offset_reset(text: str) -> bool:
    age_ms = duration_ms(text.removeprefix("by_duration:")) if text.startswith("by_duration:") else None
    return text in ("latest", "earliest") or (age_ms is not None and age_ms >= 0)


_OFFSET_RESETS: Final = Allowed("latest, earliest or by_duration:<ISO 8601 duration>", _is_offset_reset)
_ISOLATION_LEVELS: Final = one_of("read_uncommitted", "read_committed")
_KEY_ORDERS: Final = one_of("off", "strict", "batch")
_BACKOFFS: Final = one_of("off", "fixed", "exponential")
_HEARTBEAT: Final = "Time between two heartbeats of a member."
_SESSION: Final = "Time without a heartbeat after which a member is removed."
_INTERVAL: Final = "Shortest time between assignments."

_DEFINITIONS: Final = (
    Definition("consumer.assignment.interval.ms", INT, 1000, _INTERVAL, at_least(0)),
    Definition("consumer.heartbeat.interval.ms", INT, 5000, _HEARTBEAT, at_least(1)),
    Definition("consumer.session.timeout.ms", INT, 45_000, _SESSION, at_least(1)),
    Definition(
        "errors.deadletterqueue.copy.record.enable",
        BOOLEAN,
        False,
        "Copies the key and value of the record to the dead letter.",
    ),
    Definition("errors.deadletterqueue.topic.name", STRING, "", "Topic for dead letters of archived records."),
    Definition("share.assignment.interval.ms", INT, 1000, _INTERVAL, at_least(0)),
    Definition(
        "share.auto.offset.reset",
        STRING,
        "latest",
        "Offset at which the group starts to read a new topic.",
        _OFFSET_RESETS,
    ),
    Definition("share.delivery.count.limit", INT, 5, "Deliveries before a record is archived.", at_least(2)),
    Definition("share.heartbeat.interval.ms", INT, 5000, _HEARTBEAT, at_least(1)),
    Definition(
        "share.isolation.level",
        STRING,
        "read_uncommitted",
        "Decides if members get records of open and aborted transactions.",
        _ISOLATION_LEVELS,
    ),
    Definition(
        "share.key.order.mode",
        STRING,
        "off",
        "Order by key: members have one record of a key at a time (`strict`), or one member has several (`batch`).",
        _KEY_ORDERS,
    ),
    Definition(
        "share.partition.max.record.locks", INT, 2000, "Largest number of records being delivered.", at_least(100)
    ),
    Definition("share.record.lock.duration.ms", INT, 30_000, "Time to acknowledge a record.", at_least(1000)),
    Definition(
        "share.release.backoff.max.ms", INT, 60_000, "Longest pause before a record is delivered again.", at_least(1)
    ),
    Definition(
        "share.release.backoff.mode",
        STRING,
        "off",
        "Pause of a record after a delivery that failed. With `exponential`, each further delivery doubles it.",
        _BACKOFFS,
    ),
    Definition("share.release.backoff.ms", INT, 2000, "Pause after the first delivery that failed.", at_least(1)),
    Definition("share.renew.acknowledge.enable", BOOLEAN, True, "Members may renew their locks."),
    Definition("share.session.timeout.ms", INT, 45_000, _SESSION, at_least(1)),
    Definition(
        MAX_DELAY,
        LONG,
        900_000,
        "Time that the oldest unread record may wait without a warning; -1: any time.",
        at_least(-1),
    ),
    Definition("streams.assignment.interval.ms", INT, 1000, _INTERVAL, at_least(0)),
    Definition("streams.assignor.name", STRING, None, "Assignor that gives tasks to members.", one_of(STICKY)),
    Definition("streams.heartbeat.interval.ms", INT, 5000, _HEARTBEAT, at_least(1)),
    Definition(
        "streams.initial.rebalance.delay.ms", INT, 3000, "Time that a new group waits for members.", at_least(0)
    ),
    Definition("streams.num.standby.replicas", INT, 0, "Number of standby copies of each task.", at_least(0)),
    Definition("streams.rack.aware.assignment.tags", LIST, (), "Client tags that each member must have."),
    Definition("streams.session.timeout.ms", INT, 45_000, _SESSION, at_least(1)),
)
_INTERNAL: Final = (
    Definition("consumer.assignor.offload.enable", BOOLEAN, True, "Make large assignments in a thread."),
    Definition("share.assignor.offload.enable", BOOLEAN, True, "Assign off the main thread.", inert=_NOT_OFFLOADED),
    Definition("streams.acceptable.recovery.lag", LONG, 10_000, "Lag at which a task is caught up.", at_least(0)),
    Definition("streams.assignor.offload.enable", BOOLEAN, True, "Make large assignments in a thread."),
    Definition(WARM_UP_REPLICAS, INT, 2, "Extra copies while tasks move.", at_least(0), inert=NO_WARM_UP),
    Definition(
        "streams.task.offset.interval.ms", INT, 60_000, "Time between two reports of task offsets.", at_least(1)
    ),
)

GROUP_DEFINITIONS: Final[Mapping[str, Definition]] = {
    **{definition.name: definition for definition in _DEFINITIONS},
    **{definition.name: replace(definition, internal=True) for definition in _INTERNAL},
}


def validate_group_config(name: str, value: str) -> None:
    """Raises `ApiError`."""
    definition = GROUP_DEFINITIONS.get(name)
    if definition is None:
        raise ApiError(ErrorCode.INVALID_CONFIG, f"Unknown group config name: {name}.")
    try:
        definition.parse(value)
    except InvalidValueError as problem:
        raise ApiError(
            ErrorCode.INVALID_CONFIG, f"Invalid value {value} for configuration {name}: {problem}."
        ) from None


_NUMBER: Final = r"([+-]?\d+)"
_DURATION: Final = re.compile(
    rf"([+-]?)P(?:{_NUMBER}D)?(T(?:{_NUMBER}H)?(?:{_NUMBER}M)?(?:([+-]?\d+(?:[.,]\d{{1,9}})?)S)?)?", re.IGNORECASE
)
_MILLISECONDS: Final = (86_400_000, 3_600_000, 60_000, 1_000)


def duration_ms(text: str) -> int | None:
    """Parses an ISO 8601 duration such as `PT1H30M` or `P2D`, as Java's `Duration` does. None if it is none."""
    matched = _DURATION.fullmatch(text)
    if matched is None:
        return None
    sign, days, times, hours, minutes, seconds = matched.groups()
    parts = (days, hours, minutes, seconds and seconds.replace(",", "."))
    if not any(parts) or (times is not None and not any(parts[1:])):
        return None
    total = sum(float(part) * factor for part, factor in zip(parts, _MILLISECONDS, strict=True) if part)
    return int(-total if sign == "-" else total)
