"""Alerts about load."""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.diagnosis import THIS_NODE, DoctorCheck, Level
from sprawl.base.contract.loads import NodeLoad
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.reporting.node_load import BUSY_SECONDS, OVERLOADED, SmallBatches
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_RELIEVED: Final = 0.8
"""Fullness below which an overload is over, so that the alert does not come and go."""
_STARVED_PART: Final = 0.5
"""A loop that computes for less of its busy time waits for a core or a disk."""
_LATE_LOOP_SECONDS: Final = 0.25


@AlertKind(
    "SprawlNodeOverloaded",
    Level.WARNING,
    headline="Load is too high",
    expr="(sprawl_node_full_ratio >= 1 or (sprawl_loop_busy_ratio >= 0.9 unless sprawl_node_full_ratio)) and on "
    "(instance) changes(sprawl_starting[1m]) == 0",
    summary="$instance is overloaded, so latency is high. Raise linger.ms of the producers with small batches "
    "(`sprawl-admin broker load --clients`), or add brokers.",
    check=DoctorCheck.LOAD,
)
class NodeOverloaded:
    """The broker is [overloaded](monitoring.md#load): its latency exceeds `sprawl.capacity.latency.ms`, or it is 90%
    busy with traffic that producers cannot combine into fewer batches. The alert ends when the load drops below 80%.
    `sprawl-admin broker load --clients` lists the most expensive producers.

    - If a client sends small batches, raise its `linger.ms`, for example to 100. Its records then wait up to that long
      for others of the same partition. Batches stay small if the application waits for each record, or has lowered
      `batch.size`.
    - If the broker gets only part of a core, raise its CPU limit, or move other work off its host. A disk that blocks
      writes, or a paused process, looks the same.
    - If the broker is not compiled, [install the compiled build](packaging.md#compiled-or-not).
    - If the broker leads more partitions than the others, run `sprawl-admin partition elect` to elect the preferred
      leaders. [The balancer](balancer.md) may also have a plan that awaits approval.
    - Otherwise, the cluster is at its capacity. [Add a broker](how-to/three-nodes.md#starting), or spread the load over
      more partitions.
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
        self._holds = has_started and load.full >= (_RELIEVED if self._holds else OVERLOADED)
        if self._holds:
            yield overload(load, watch.load.small_batches)


def overload(load: NodeLoad, small: SmallBatches | None) -> ActiveCondition:
    """Returns the causes of an overload, and the steps that help."""
    assert load.full is not None, "an overload is measured"
    assert load.busy is not None, "fullness needs the busy time"
    waits = "" if load.wait_ms is None else f", and requests are queued for {load.wait_ms:,.0f} ms"
    causes = [f"the load is {load.full:.0%}, the event loop is {load.busy:.0%} busy{waits}"]
    steps = []
    if small is not None:
        client = small.costliest
        others = f" (the costliest of {small.clients:,} such clients)" if small.clients > 1 else ""
        causes.append(
            f"Client {client.client_id!r} at {client.host} sends {client.batches_per_second:,.0f} batches/s "
            f"with only {client.batch_bytes:,.0f} bytes each{others}"
        )
        steps.append(f"raise linger.ms of client {client.client_id!r}, for example to 100")
    if load.cores is not None and load.cores < _STARVED_PART * load.busy:
        causes.append(f"The broker gets only {load.cores:.0%} of a core, was paused, or waits for its disk")
        steps.append("give the broker a whole core")
    if load.compiled is False:
        causes.append("The broker is not compiled, so each batch takes more CPU time")
        steps.append("reinstall Sprawl with a C compiler present")
    return ActiveCondition(THIS_NODE, load.full, ". ".join(causes), ", or ".join([*steps, "add brokers"]))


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
    its disk blocks or its host is swapping."""
    late = watch.loop_use().longest_lag
    if late is not None and late > _LATE_LOOP_SECONDS:
        cause = f"the event loop runs {late * 1000:.0f} ms late"
        yield ActiveCondition(
            THIS_NODE, late, cause, "check the broker's load, and its host for swapping", "sprawl-admin broker load"
        )
