"""Alerts about load."""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.diagnosis import THIS_NODE, DoctorCheck, Level
from sprawl.base.contract.loads import WaitCause
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.reporting.load_causes import load_diagnosis
from sprawl.base.reporting.node_load import BUSY_SECONDS, OVERLOADED, RELIEVED
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_LATE_LOOP_SECONDS: Final = 0.25
_CHECK_LOAD: Final = "sprawl-admin broker load"
_STALL_FIXES: Final[dict[WaitCause, tuple[str, str | None]]] = {
    WaitCause.PRODUCE_WINDOW: (
        "turn the produce window off, and report a bug",
        "sprawl-admin config alter broker '' --set sprawl.produce.window.enable=false",
    ),
    WaitCause.PRODUCE_TURN: ("reduce the broker's load", "sprawl-admin hotspots"),
    WaitCause.REQUEST_MEMORY: (
        "check the broker's log for clients that stopped in the middle of a request. Otherwise, throttle the largest "
        "producers, or restart the broker with a higher queued.max.request.bytes",
        None,
    ),
    WaitCause.DISK: ("check the broker's disk with dmesg and iostat, and its connection to the controller", None),
    WaitCause.REPLICATION: ("look for a broker that does not respond or has a slow disk", "sprawl-admin broker list"),
    WaitCause.REMOTE_STORE: ("check the broker's log for errors from the object store or the mirror's link", None),
    WaitCause.LEADER: ("look for a broker that is overloaded or does not respond", _CHECK_LOAD),
    WaitCause.READ: ("check the brokers' disks and the object store", None),
    WaitCause.OTHER: (
        "resolve other alerts first, and restart the broker if the stall persists",
        "sprawl-admin alert list",
    ),
}


@AlertKind(
    "SprawlNodeOverloaded",
    Level.WARNING,
    headline="Load is too high",
    expr="(sprawl_node_full_ratio >= 1 or (sprawl_loop_busy_ratio >= 0.9 unless sprawl_node_full_ratio)) and on "
    "(instance) changes(sprawl_starting[1m]) == 0",
    summary="$instance is overloaded, so latency is high. `sprawl-admin hotspots` lists the causes and fixes.",
    check=DoctorCheck.LOAD,
)
class NodeOverloaded:
    """The broker is [overloaded](monitoring.md#load) for one of three reasons: its latency exceeds
    `sprawl.capacity.latency.ms`; its disk is saturated; or it is 90% busy, and larger batches cannot reduce its load.
    The alert resolves when the load drops below 80%.

    The alert lists every cause, largest first, with a fix such as a quota or a value for `linger.ms`. [Causes and
    fixes](hotspots.md#causes-and-fixes) explains them. To see the partitions, keys and clients behind the load, run:

    ```sh
    sprawl-admin hotspots
    ```
    """

    def __init__(self) -> None:
        self._serving_since: float | None = None
        self._holds = False

    def __call__(self, watch: WatchedNode) -> Conditions:
        load, now = watch.load.latest, watch.services.runtime.clock.monotonic()
        if load.full is None:
            return
        if self._serving_since is None:
            self._serving_since = now
        has_started = now - self._serving_since >= BUSY_SECONDS
        self._holds = has_started and load.full >= (RELIEVED if self._holds else OVERLOADED)
        if self._holds:
            diagnosis = load_diagnosis(watch.services.identity.node_id, load)
            yield ActiveCondition(THIS_NODE, load.full, diagnosis.cause, diagnosis.step, diagnosis.command)


@AlertKind(
    "SprawlLoopLate",
    Level.WARNING,
    headline="Requests are read late",
    after=60,
    expr=f"histogram_quantile(0.99, rate(sprawl_loop_lag_seconds_bucket[1m])) > {_LATE_LOOP_SECONDS}",
    summary="The event loop of $instance is running late, which delays clients. Add brokers, or elect the "
    "preferred leaders.",
)
def loop_late(watch: WatchedNode) -> Conditions:
    """The broker reads requests more than 250 ms late. Usually it is [overloaded](#sprawlnodeoverloaded). Otherwise,
    the broker is blocked on disk I/O, or its host is swapping."""
    late = watch.loop_use().longest_lag
    if late is not None and late > _LATE_LOOP_SECONDS:
        cause = f"the event loop runs {late * 1000:.0f} ms late"
        yield ActiveCondition(
            THIS_NODE,
            late,
            cause,
            "check the broker's load, and whether its host is swapping",
            _CHECK_LOAD,
        )


@AlertKind("SprawlRequestStalled", Level.CRITICAL, headline="Requests are stalled")
def request_stalled(watch: WatchedNode) -> Conditions:
    """A Kafka request has waited for 20 seconds, so clients are about to time out. The alert reports the client, what
    the request waits for, and the [fix for that cause](monitoring.md#waiting-requests). It resolves once no request has
    been that old for 30 seconds. Long polls, rebalances, paused groups and quotas never raise it."""
    request = watch.services.listeners.waits.recent_stall(watch.services.runtime.clock.monotonic())
    if request is not None:
        step, command = _STALL_FIXES[request.waits_for]
        yield ActiveCondition(THIS_NODE, request.seconds, f"the oldest {request}", step, command)
