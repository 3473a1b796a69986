"""Settings of client telemetry (KIP-714): the broker's limit, and subscriptions to the metrics of clients.

A subscription is a CLIENT_METRICS resource. DescribeConfigs shows its settings; IncrementalAlterConfigs checks them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from sprawl.base.config.definitions import (
    INT,
    LIST,
    MIB,
    Allowed,
    Definition,
    InvalidValueError,
    at_least,
    compile_pattern,
    setting,
)
from sprawl_protocol.errors import ApiError, ErrorCode

METRICS: Final = "metrics"
INTERVAL_MS: Final = "interval.ms"
MATCH: Final = "match"
ALL_METRICS: Final = "*"
CLIENT_ATTRIBUTES: Final = (
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
)
"""Attributes of clients that `match` can select by."""


@dataclass(frozen=True, kw_only=True)
class TelemetryConfig:
    telemetry_max_bytes: int = setting(
        INT,
        MIB,
        "Maximum size, in bytes, of a client's metrics push, both before and after decompression.",
        at_least(1),
    )


CLIENT_METRICS_DEFINITIONS: Final[Mapping[str, Definition]] = {
    each.name: each
    for each in (
        Definition(
            INTERVAL_MS,
            INT,
            300_000,
            "Interval, in ms, at which each matching client pushes its metrics.",
            Allowed("from 100 to 3600000", lambda ms: 100 <= ms <= 3_600_000),
        ),
        Definition(
            MATCH,
            LIST,
            (),
            "Clients that the subscription applies to, as `attribute=pattern` conditions separated by commas, all of "
            "which must match. Each pattern is a regular expression for the whole value. The attributes are "
            f"{', '.join(CLIENT_ATTRIBUTES)}. Empty matches all clients.",
        ),
        Definition(
            METRICS,
            LIST,
            (),
            f"Name prefixes of the metrics that clients push, separated by commas, or `{ALL_METRICS}` for all metrics.",
        ),
    )
}


def check_client_metrics_config(name: str, value: str) -> None:
    """Validates a client metrics setting. Raises `ApiError`, with Kafka's error codes."""
    definition = CLIENT_METRICS_DEFINITIONS.get(name)
    if definition is None:
        known = ", ".join(CLIENT_METRICS_DEFINITIONS)
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Unknown client metrics configuration: {name}. Available: {known}.")
    try:
        if definition.type is LIST:
            _check_items(value)
        parsed = definition.parse(value)
        if name == MATCH:
            assert isinstance(parsed, tuple)
            client_patterns(parsed)
    except (InvalidValueError, ValueError) as problem:
        out_of_range = name == INTERVAL_MS and value.strip().removeprefix("-").isdecimal()
        code = ErrorCode.INVALID_REQUEST if out_of_range else ErrorCode.INVALID_CONFIG
        raise ApiError(code, f"Invalid value {value} for configuration {name}: {problem}.") from None


def client_patterns(items: Iterable[str]) -> dict[str, Any]:
    """Returns the compiled pattern for each attribute that `match` names. Raises `ValueError`."""
    patterns = {}
    for item in items:
        attribute, _, pattern = (part.strip() for part in item.partition("="))
        if attribute not in CLIENT_ATTRIBUTES or not pattern or "=" in pattern:
            raise ValueError(f"{item!r} must be attribute=pattern, with one of {', '.join(CLIENT_ATTRIBUTES)}")
        patterns[attribute] = compile_pattern(pattern)
    return patterns


def _check_items(text: str) -> None:
    """Rejects empty and repeated items, which other lists ignore. Raises `ValueError`."""
    items = [item.strip() for item in text.split(",")] if text.strip() else []
    if "" in items:
        raise ValueError("an item is empty")
    if len(set(items)) < len(items):
        raise ValueError("an item occurs twice")
