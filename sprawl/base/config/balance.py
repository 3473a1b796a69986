"""Broker settings for load forecasts, the balancer, and scaling advice."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from shlex import split
from typing import Final

from sprawl.base.config.definitions import BOOLEAN, INT, LONG, STRING, Allowed, at_least, parses, setting

BALANCER_MODE: Final = "sprawl.balancer.mode"


class BalancerMode(Enum):
    OFF = "off"
    ADVISE = "advise"
    """Proposes moves, and executes those that an operator approves."""
    LEADERS = "leaders"
    """Moves leaders automatically to relieve overload. Replica copies and pinned topics wait for approval."""
    AUTO = "auto"
    """Executes every plan, including replica copies."""


def _can_be_split(command: str) -> bool:
    return parses(split, command)


@dataclass(frozen=True, kw_only=True)
class BalanceConfig:
    sprawl_balancer_mode: BalancerMode = setting(
        STRING,
        BalancerMode.ADVISE,
        "Which moves the balancer makes without approval: none with `advise`, leader moves that relieve an overload "
        "with `leaders`, and all moves, including replica copies, with `auto`. `off` plans only on request. "
        "A new cluster uses `leaders`, so the default shown here applies only to restored and older clusters.",
        enum=BalancerMode,
        dynamic=True,
    )
    sprawl_balancer_paused: bool = setting(
        BOOLEAN, False, "Pauses the balancer in any mode, so that it makes no automatic moves.", dynamic=True
    )
    sprawl_balancer_interval_ms: int = setting(
        LONG,
        300_000,
        "Interval, in ms, between regular balancer plans. An overload or a new forecast triggers an additional plan.",
        at_least(100),
    )
    sprawl_autoscale_command: str = setting(
        STRING,
        "",
        "Command that scales the cluster. The active controller runs it without a shell, replacing `{nodes}` with "
        "the recommended number of brokers. If empty, the number is only a recommendation.",
        Allowed("a command with balanced quotes", lambda value: not value or _can_be_split(value)),
    )
    sprawl_autoscale_timeout_ms: int = setting(
        LONG,
        120_000,
        "Time, in ms, after which `sprawl.autoscale.command` is killed if it is still running.",
        at_least(1),
    )
    sprawl_autoscale_nodes_min: int = setting(
        INT, 1, "Minimum number of brokers that the controller recommends.", at_least(1), dynamic=True
    )
    sprawl_autoscale_nodes_max: int = setting(
        INT, 100, "Maximum number of brokers that the controller recommends.", at_least(1), dynamic=True
    )
    sprawl_autoscale_calm_ms: int = setting(
        LONG,
        3_600_000,
        "Delay, in ms, before the cluster scales in. During this time, the load must stay low enough for one broker "
        "fewer.",
        at_least(0),
        dynamic=True,
    )
    sprawl_capacity_latency_ms: int = setting(
        LONG,
        100,
        "End-to-end latency (p50, in ms, excluding `linger.ms`) at which a broker counts as fully loaded. The "
        "overload alert, the balancer and the recommended number of brokers all depend on it.",
        at_least(10),
        dynamic=True,
    )
    sprawl_capacity_network_bytes: int = setting(
        LONG,
        0,
        "Network capacity of a broker in bytes/s, inbound and outbound combined. 0 means unknown, in which case the "
        "balancer ignores network load.",
        at_least(0),
        dynamic=True,
    )


@dataclass(frozen=True, kw_only=True)
class ForecastConfig:
    sprawl_forecast_enable: bool = setting(
        BOOLEAN,
        True,
        "Enables load forecasting, which the balancer requires: brokers report the load of their partitions, and the "
        "controller forecasts it.",
    )
    sprawl_forecast_note: str = setting(
        STRING,
        "",
        "Text that commands and screens display next to hotspots, for example to point out that the history comes "
        "from a load test.",
        dynamic=True,
    )
    sprawl_forecast_memory_bytes: int = setting(
        LONG,
        1_073_741_824,
        "Memory, in bytes, for the controller's forecaster process. It determines how many of the busiest partitions "
        "are forecast (about 2,600 by default). The load of the others is assumed to stay constant.",
        at_least(536_870_912),
    )
