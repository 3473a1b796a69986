"""Broker settings for load forecasts, the balancer, and scaling advice."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from shlex import split

from sprawl.base.config.definitions import BOOLEAN, INT, LONG, STRING, Allowed, at_least, parses, setting


class BalancerMode(Enum):
    OFF = "off"
    ADVISE = "advise"
    """Plans moves, and carries out those that an operator approves."""
    AUTO = "auto"
    """Moves what it has planned."""


def _can_be_split(command: str) -> bool:
    return parses(split, command)


@dataclass(frozen=True, kw_only=True)
class BalanceConfig:
    sprawl_balancer_mode: BalancerMode = setting(
        STRING,
        BalancerMode.ADVISE,
        "`auto`: the balancer moves leaders and replicas before nodes are overloaded; `advise`: it proposes "
        "moves, and makes them after your approval; `off`: the balancer does not run.",
        enum=BalancerMode,
        dynamic=True,
    )
    sprawl_balancer_paused: bool = setting(
        BOOLEAN, False, "Pauses the balancer in every mode, so that it moves nothing by itself.", dynamic=True
    )
    sprawl_balancer_interval_ms: int = setting(
        LONG,
        300_000,
        "Time between two plans of the balancer. Each moves at most two leaders and one replica.",
        at_least(100),
    )
    sprawl_autoscale_command: str = setting(
        STRING,
        "",
        "Command that starts and stops nodes. The active controller runs it without a shell, and replaces "
        "`{nodes}` by the recommended number of nodes. Empty: the number is only a recommendation.",
        Allowed("a command whose quotes match", lambda value: not value or _can_be_split(value)),
    )
    sprawl_autoscale_timeout_ms: int = setting(
        LONG, 120_000, "Longest run time of this command. Then the node kills it.", at_least(1)
    )
    sprawl_autoscale_nodes_min: int = setting(
        INT, 1, "Smallest number of nodes that the controller recommends.", at_least(1), dynamic=True
    )
    sprawl_autoscale_nodes_max: int = setting(
        INT, 100, "Largest number of nodes that the controller recommends.", at_least(1), dynamic=True
    )
    sprawl_autoscale_calm_ms: int = setting(
        LONG,
        3_600_000,
        "Time for which one node fewer must have been enough before a node is stopped.",
        at_least(0),
        dynamic=True,
    )
    sprawl_capacity_latency_ms: int = setting(
        LONG,
        100,
        "Median time from a producer to its consumers at which a node counts as full, without `linger.ms`. "
        "The overload alert, the balancer and the recommended number of nodes follow it.",
        at_least(10),
        dynamic=True,
    )
    sprawl_capacity_network_bytes: int = setting(
        LONG,
        0,
        "Network capacity of a node in bytes per second, in and out together. 0: unknown, so that the balancer "
        "ignores the network's load.",
        at_least(0),
        dynamic=True,
    )


@dataclass(frozen=True, kw_only=True)
class ForecastConfig:
    sprawl_forecast_enable: bool = setting(
        BOOLEAN,
        True,
        "Lets nodes report the load of their partitions, and the controller forecast it. The balancer needs both.",
    )
    sprawl_forecast_note: str = setting(
        STRING,
        "",
        "Text that commands and screens show beside hotspots, for example to say that the history is a load test.",
        dynamic=True,
    )
    sprawl_forecast_memory_bytes: int = setting(
        LONG,
        1_073_741_824,
        "Memory for the controller's forecaster process. It makes forecasts for the busiest partitions, about "
        "2,600 with the default. The load of other partitions is expected to stay the same.",
        at_least(536_870_912),
    )
