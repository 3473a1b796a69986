"""Derives the causes of a broker's overload from its attribution, each with a fix that is sized to end the overload.

Alerts, the doctor, `hotspots` and the balancer all present these causes, so they cannot disagree.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from math import ceil
from typing import Final

from sprawl.base.contract.diagnosis import Diagnosis, Level, Subject, counted
from sprawl.base.contract.loads import ClientShare, LoadAttribution, LoadCause, LoadCauseKind, LoadLimit, NodeLoad
from sprawl.base.contract.units import byte_rate_text
from sprawl.base.reporting.load_attribution import TrafficPeriod
from sprawl.base.reporting.node_load import DISK_LIMITED, RELIEVED, is_overloaded
from sprawl.base.reporting.producer_traffic import BATCH_BYTES, REQUEST_BYTES

TARGET: Final = 0.7
"""Load that the fixes aim for. It is below `RELIEVED`, so that the alert ends."""
_QUEUE_GROWTH: Final = 5.0
"""Above 100%, the load figure follows the queue, which grows this much faster than the work."""
_MIN_SHARE: Final = 0.1
_HEAVY_PRODUCER: Final = 0.2
_MAX_CUT: Final = 0.8
"""No quota removes more than this fraction of a client's traffic."""
_SMALL_BATCH_BYTES: Final = 8192
"""Half of Java's `batch.size`. A larger batch gains little from more time."""
_LINGER_MS: Final = (100, 500, 1000)
_BATCH_GROWTH: Final = 3
"""Factor by which a recommended `linger.ms` must be able to reduce the number of batches."""
_STARVED: Final = 0.5
"""An event loop that computes for less than this fraction of its busy time is waiting for a core."""
_COMPILED_SAVING: Final = 0.5
"""Fraction of CPU time that the compiled build saves (docs/performance.md)."""
_NAMED: Final = 3


def load_causes(
    load: NodeLoad, attribution: LoadAttribution, clients: Sequence[ClientShare], period: TrafficPeriod, brokers: int
) -> list[LoadCause]:
    """Returns all causes, largest share first, followed by `CAPACITY`. A broker with spare capacity has none."""
    if load.full is None or load.full < RELIEVED:
        return []
    work = min(load.full, 1 + (load.full - 1) / _QUEUE_GROWTH)
    surplus = 1 - TARGET / work
    applications = [client for client in clients if not client.principal.startswith("Node:")]
    small_batches = _small_batches(applications, period) if attribution.limit is LoadLimit.CPU else None
    causes = [*_resources(load, attribution), *filter(None, [small_batches])]
    causes += _quotas([c for c in applications if small_batches is None or not _has_small_batches(c)], surplus)
    if brokers > 1:
        causes += _oversized_partition(attribution, work)
    causes.sort(key=lambda cause: -(cause.share or 0.0))
    return [*causes, _capacity(attribution, surplus, brokers)]


def _resources(load: NodeLoad, attribution: LoadAttribution) -> Iterator[LoadCause]:
    is_disk_limited = attribution.limit is LoadLimit.DISK
    if load.disk_pressure is not None and (is_disk_limited or load.disk_pressure >= DISK_LIMITED):
        yield LoadCause(
            kind=LoadCauseKind.DISK,
            share=1.0 if is_disk_limited else load.disk_pressure,
            cause=f"The disk is saturated, and delays acknowledgments {load.disk_pressure:.0%} of the time",
            step="double the volume's provisioned IOPS and throughput (see docs/planning.md)",
        )
    if is_disk_limited:
        return
    if load.busy and load.cores is not None and load.cores < _STARVED * load.busy:
        yield LoadCause(
            kind=LoadCauseKind.CPU_LIMIT,
            share=round(1 - load.cores / load.busy, 2),
            cause=f"The broker gets only {load.cores:.0%} of a core",
            step="raise the broker's CPU limit to 1 core, or move other work off its host",
        )
    saving = _COMPILED_SAVING * (1 - attribution.unattributed)
    if load.compiled is False and saving >= _MIN_SHARE:
        yield LoadCause(
            kind=LoadCauseKind.NOT_COMPILED,
            share=round(saving, 2),
            cause="The broker is not compiled and runs as plain Python, so each batch takes more CPU time",
            step="reinstall Sprawl with a C compiler present",
        )


def _has_small_batches(client: ClientShare) -> bool:
    return client.writes and client.bytes_per_second < _SMALL_BATCH_BYTES * client.batches_per_second


def _small_batches(clients: Sequence[ClientShare], period: TrafficPeriod) -> LoadCause | None:
    """Returns None if batches are small because traffic is spread thinly, since `linger.ms` cannot fill those."""
    small = list(filter(_has_small_batches, clients))
    names = {(client.client_id, client.principal) for client in small}
    connections = sum(len(p.connections) for p in period.producers if (p.client_id, p.principal) in names)
    partitions = sum(counts.bytes_in < _SMALL_BATCH_BYTES * counts.batches for counts in period.partitions.values())
    streams = max(connections, partitions, 1)
    batches = sum(client.batches_per_second for client in small)
    linger_ms = next((ms for ms in _LINGER_MS if _BATCH_GROWTH * streams * 1000 / ms <= batches), None)
    if linger_ms is None:
        return None
    size = sum(client.bytes_per_second for client in small)
    remaining = max(streams * 1000 / linger_ms, size / (2 * _SMALL_BATCH_BYTES))
    overhead = BATCH_BYTES + REQUEST_BYTES
    share = sum(client.share for client in small) * overhead * (batches - remaining) / (size + overhead * batches)
    if share < _MIN_SHARE:
        return None
    largest = small[0]
    similar = [client.client_id for client in small if client.share >= _MIN_SHARE * largest.share]
    others = f" and {counted(len(similar) - 1, 'similar client')}" if len(similar) > 1 else ""
    return LoadCause(
        kind=LoadCauseKind.SMALL_BATCHES,
        share=round(share, 2),
        cause=f"Client {largest.client_id!r} at {largest.host}{others} {'send' if others else 'sends'} "
        f"{batches:,.0f} batches/s of only {size / batches:,.0f} bytes",
        step=f"set linger.ms={linger_ms} in client {largest.client_id!r}{others}",
        value=linger_ms,
        client_ids=tuple(similar[:10]),
    )


def _quotas(clients: Sequence[ClientShare], surplus: float) -> Iterator[LoadCause]:
    """Divides the surplus among the heavy clients. A consumer's quota stays above the writes, so that it catches up."""
    heavy = [client for client in clients if client.share >= (_HEAVY_PRODUCER if client.writes else _MIN_SHARE)]
    for client in heavy:
        cut = min(surplus / sum(other.share for other in heavy), _MAX_CUT)
        rate, name = client.bytes_per_second, f"Client {client.client_id!r} at {client.host}"
        if client.writes:
            kind, key, quota = LoadCauseKind.HEAVY_PRODUCER, "producer_byte_rate", (1 - cut) * rate
            cause = f"{name} writes {byte_rate_text(rate)}"
        else:
            catch_up = client.catch_up_bytes_per_second
            kind, key, quota = LoadCauseKind.CATCH_UP_READER, "consumer_byte_rate", rate - cut * catch_up
            cause = f"{name} reads {byte_rate_text(rate)}, of which {byte_rate_text(catch_up)} is backlog"
        value = max(int(float(f"{quota:.2g}")), 1)
        yield LoadCause(
            kind=kind,
            share=round(client.share, 2),
            cause=f"{cause} ({client.share:.0%} of the load)",
            step=f"limit client {client.client_id!r} to {byte_rate_text(value)}",
            command=_quota_command(client, f"{key}={value}"),
            value=value,
            client_ids=(client.client_id,),
        )


def _quota_command(client: ClientShare, quota: str) -> str | None:
    """Returns None for a client ID that the command would not match literally."""
    user = client.principal.partition(":")[2]
    if client.client_id in ("", "*") or user == "*" or not (client.client_id + user).isprintable():
        return None
    users = [] if user == "ANONYMOUS" else [f"--user={user}"]
    return shlex.join(["sprawl-admin", "quota", "alter", *users, f"--client={client.client_id}", "--set", quota])


def _oversized_partition(attribution: LoadAttribution, work: float) -> Iterator[LoadCause]:
    if attribution.partitions and (top := attribution.partitions[0]).share * work > RELIEVED:
        parts = partitions_needed(top.share * work)
        yield LoadCause(
            kind=LoadCauseKind.OVERSIZED_PARTITION,
            share=round(top.share, 2),
            cause=f"Partition {top.name} alone would saturate any broker, so moving it does not help",
            step=f"spread the records of {top.name} over {parts} partitions",
            command="sprawl-admin hotspots",
            value=parts,
        )


def partitions_needed(load: float) -> int:
    """Returns the number of partitions to spread this load over, so that each fits on a half-loaded broker."""
    return max(ceil(load / (TARGET / 2)), 2)


def _capacity(attribution: LoadAttribution, surplus: float, brokers: int) -> LoadCause:
    parts = [f"topic {topic.topic} {topic.share:.0%}" for topic in attribution.topics[:_NAMED] if topic.share >= 0.005]
    if not parts and attribution.unattributed < _MIN_SHARE:
        parts.append("many small topics")
    if attribution.unattributed >= _MIN_SHARE:
        parts.append(f"work other than producing and fetching {attribution.unattributed:.0%}")
    cause = f"Load by source: {', '.join(parts)}"
    if attribution.replication >= _MIN_SHARE:
        cause += f". Incoming replication accounts for {attribution.replication:.0%}"
    if attribution.unattributed > 1 - surplus:  # no change of traffic can reach the target
        step = "check for SQL queries, compaction, connection storms and other processes on the broker's host"
        return LoadCause(kind=LoadCauseKind.CAPACITY, cause=cause, step=step)
    where = " on another volume" if attribution.limit is LoadLimit.DISK else ""
    if brokers == 1:
        return LoadCause(kind=LoadCauseKind.CAPACITY, cause=cause, step=f"add 1 broker{where}")
    step = f"move {surplus:.0%} of the broker's traffic to other brokers, or add a broker{where} if no move helps"
    return LoadCause(kind=LoadCauseKind.CAPACITY, cause=cause, step=step, command="sprawl-admin balancer plan")


def load_summary(node: int, load: NodeLoad) -> str:
    limit = "" if load.busy is None else f" ({load.busy:.0%} busy)"
    if load.attribution is not None:
        limit = ", limited by its disk" if load.attribution.limit is LoadLimit.DISK else f", limited by CPU{limit}"
    queue = "" if load.wait_ms is None or load.wait_ms < 1 else f", and requests queue for {load.wait_ms:,.0f} ms"
    return f"broker {node} is at {load.full:.0%} load{limit}{queue}"


def load_diagnosis(node: int, load: NodeLoad) -> Diagnosis:
    """Explains the load of a broker that is at or above `RELIEVED`."""
    causes = [] if load.attribution is None else load.attribution.causes
    return Diagnosis(
        kind="overloaded",
        level=Level.WARNING if is_overloaded(load) else Level.ADVICE,
        subjects=(Subject.broker(node),),
        headline=f"Broker {node} is {'overloaded' if is_overloaded(load) else 'near its capacity'}",
        cause=". ".join([load_summary(node, load), *evidence_of(causes)]),
        step=causes[0].step
        if causes
        else f"list the producers of broker {node}, whose version is too old to report the causes of load",
        command=causes[0].command if causes else "sprawl-admin broker load --clients",
    )


def evidence_of(causes: Sequence[LoadCause]) -> list[str]:
    """Returns a sentence for each cause. A diagnosis has the first fix as its action, so the others appear here."""
    return [cause.cause if cause is causes[0] else f"{cause.cause} (fix: {fix_text(cause)})" for cause in causes]


def remedy(loads: Iterable[NodeLoad]) -> str:
    """Returns the best fix for the busiest broker, other than moving partitions or adding brokers. It may be empty."""
    busiest = max(loads, key=lambda load: load.full or 0.0, default=None)
    causes = [] if busiest is None or busiest.attribution is None else busiest.attribution.causes
    return next((fix_text(cause) for cause in causes if cause.kind != LoadCauseKind.CAPACITY), "")


def fix_text(cause: LoadCause) -> str:
    return cause.step + (f": `{cause.command}`" if cause.command else "")
