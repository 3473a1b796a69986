"""Lists the load of each broker and its most expensive producers, as `GET /v1/load` does."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec import structs

from sprawl.base.contract.diagnosis import brokers_named
from sprawl.base.contract.loads import ClientLoad, ClientLoadRow, ForwardedTraffic, LoadRow, NodeLoad
from sprawl.base.reporting.fullness import MOSTLY_REPLICATION
from sprawl.base.reporting.node_load import is_disk_bound, is_overloaded
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import USAGE, ClusterRefusedError


async def list_loads(cluster: ClusterQueries) -> list[LoadRow]:
    """Returns a row for each registered node. Raises `ClusterRefusedError`."""
    loads = await cluster.loads()
    if loads is None:
        raise ClusterRefusedError("load figures need the HTTP API: start a broker with --http", USAGE)
    return loads


def load_row(node: int, load: NodeLoad | str) -> LoadRow:
    """Returns the row for a node's load, or for the reason why the load is unknown."""
    return LoadRow(node, load, compiled=None) if isinstance(load, str) else LoadRow(node, **structs.asdict(load))


def costliest_clients(loads: Sequence[LoadRow]) -> list[ClientLoadRow]:
    """Returns the clients of all nodes. The first ones take the largest part of a node's time."""
    busy = {load.node: load.busy or 0.0 for load in loads}
    clients = [ClientLoadRow(load.node, **structs.asdict(client)) for load in loads for client in load.clients]
    return sorted(clients, key=lambda client: client.cost * busy[client.node], reverse=True)


def client_name(client: ClientLoad) -> str:
    if client.client_id is None:
        return "(all further clients)"
    return client.client_id or "(no client id)"


def latency_caveat(load: NodeLoad) -> str:
    """Returns a warning if the latencies of a broker omit a significant wait; empty otherwise."""
    if not is_overloaded(load):
        return ""
    cause = "the disk is saturated and " if is_disk_bound(load) else ""
    return f"clients see higher latencies than these, because {cause}requests queue before the broker reads them"


def long_wait_note(load: NodeLoad) -> str:
    """Describes the oldest request if it has waited for a second, because latencies cover only completed requests."""
    request = load.oldest_request
    return f"the oldest {request}" if request is not None and request.seconds >= 1 else ""


def forwarding_note(load: NodeLoad) -> str:
    return str(load.forwarded) if load.forwarded is not None and load.forwarded.clients else ""


async def forwarded_traffic(cluster: ClusterQueries, brokers: Collection[int]) -> dict[int, ForwardedTraffic]:
    """Returns the traffic of those brokers that still forward. Raises `ClusterRefusedError` if that is unknown."""
    loads = [load for load in await list_loads(cluster) if load.node in brokers]
    traffic = {load.node: load.forwarded for load in loads if load.forwarded is not None and load.forwarded.clients}
    if not traffic and (unknown := [load.node for load in loads if load.forwarded is None]):
        raise ClusterRefusedError(f"{brokers_named(unknown)} did not report forwarded traffic")
    return traffic


def load_sentence(load: NodeLoad) -> str:
    """Describes a node whose load is known."""
    parts = ["busy time not measured yet" if load.busy is None else f"{load.busy:.0%} busy"]
    if load.full is not None:
        parts.insert(0, f"load {load.full:.0%}")
    if load.attribution is not None and load.attribution.replication > MOSTLY_REPLICATION:
        parts.append(f"incoming replication causes {load.attribution.replication:.0%} of the load")
    elif highest := load.highest_records_per_second:
        parts.append(f"capacity about {highest:,.0f} records/s within {load.within_ms:,} ms")
    if load.paced_producers:
        parts.append(f"pacing {load.paced_producers:,} producers, so that they send larger batches")
    if load.wait_ms is not None:
        parts.append(f"produce queue time {load.wait_ms:,.1f} ms")
    if (batches := load.batches_per_second) is not None:
        parts.append(f"{batches:.1f} batches/s" if 0 < batches < 1 else f"{batches:,.0f} batches/s")
    if load.produce_p50_ms is not None:
        median, maximum = load.produce_p50_ms, load.produce_p99_ms
        parts.append(f"produce latency after the queue p50 {median:,.1f} ms, p99 {maximum:,.1f} ms")
    if load.commit_p99_ms is not None:
        parts.append(f"offset commit p99 {load.commit_p99_ms:,.1f} ms")
    parts += filter(None, [latency_caveat(load), long_wait_note(load), forwarding_note(load)])
    clients = [
        f"{client_name(client)} ({client.cost:.0%}, batches of {client.batch_bytes:,.0f} bytes)"
        for client in load.clients[:3]
    ]
    if clients:
        parts.append(f"most expensive producers: {', '.join(clients)}")
    return "; ".join(parts)
