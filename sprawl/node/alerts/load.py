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
    # Nodes of version 0.3.0 or earlier report only their busy time.
    expr="(sprawl_node_full_ratio >= 1 or (sprawl_loop_busy_ratio >= 0.9 unless sprawl_node_full_ratio)) and on "
    "(instance) changes(sprawl_starting[1m]) == 0",
    summary="$instance is overloaded, so clients wait: raise linger.ms of the producers with small batches "
    "(`sprawl-admin broker load --clients`), or add nodes",
    check=DoctorCheck.LOAD,
)
class NodeOverloaded:
    """This node is [overloaded](monitoring.md#load): records take longer than `sprawl.capacity.latency.ms`, or it is
    90% busy with traffic that producers cannot gather into fewer batches. The alert ends below a load of 80%. Its text
    says what helps. `sprawl-admin broker load --clients` lists the producers that cost most.

    - A client sends small batches: raise its `linger.ms`, for example to 100. Its records then wait so long for
      others of their partition. Batches stay small if the application waits for each record, or has lowered
      `batch.size`.
    - The node gets only part of a core: raise its CPU limit, or move other work off its machine. A disk that blocks
      writes looks the same, and so does a process that was paused.
    - The node is not compiled: [install the compiled build](packaging.md#compiled-or-not).
    - If this node leads more than others, run `sprawl-admin partition elect` to elect the preferred leaders. [The
      balancer](balancer.md) may also have a plan that waits for your approval.
    - Otherwise the cluster is at its limit. [Add a node](how-to/three-nodes.md#starting), or divide the load among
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
    waits = "" if load.wait_ms is None else f", and requests wait {load.wait_ms:,.0f} ms for their turn"
    causes = [f"this node has a load of {load.full:.0%}, and is {load.busy:.0%} busy{waits}"]
    steps = []
    if small is not None:
        client = small.costliest
        others = f" (the costliest of {small.clients:,} such clients)" if small.clients > 1 else ""
        causes.append(
            f"Client {client.client_id!r} at {client.host} sends {client.batches_per_second:,.0f} batches a second "
            f"with only {client.batch_bytes:,.0f} bytes each{others}"
        )
        steps.append(f"raise linger.ms of client {client.client_id!r}, for example to 100")
    if load.cores is not None and load.cores < _STARVED_PART * load.busy:
        causes.append(f"The node gets only {load.cores:.0%} of a core, was paused, or waits for its disk")
        steps.append("give the node a whole core")
    if load.compiled is False:
        causes.append("The node is not compiled, so each batch takes more CPU time")
        steps.append("install Sprawl again where a C compiler is present")
    return ActiveCondition(THIS_NODE, load.full, ". ".join(causes), ", or ".join([*steps, "add nodes"]))


@AlertKind(
    "SprawlLoopLate",
    Level.WARNING,
    after=60,
    expr=f"histogram_quantile(0.99, rate(sprawl_loop_lag_seconds_bucket[1m])) > {_LATE_LOOP_SECONDS}",
    summary="the event loop of $instance runs late, so clients wait: add nodes, or elect the preferred leaders",
)
def loop_late(watch: WatchedNode) -> Conditions:
    """The node reads requests more than 250 ms late. Mostly it is [overloaded](#sprawlnodeoverloaded). Otherwise its
    disk blocks, or its machine swaps."""
    late = watch.loop_use().longest_lag
    if late is not None and late > _LATE_LOOP_SECONDS:
        yield ActiveCondition(THIS_NODE, late, f"event loop runs {late * 1000:.0f} ms late: this node is overloaded")
