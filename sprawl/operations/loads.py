"""Lists how full each node is, and which producers cost it most. The rows are those of `GET /v1/load`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict
from typing import Any, Final

from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import USAGE, ClusterRefusedError
from sprawl.reporting.fullness import FULL_BUSY
from sprawl.reporting.node_load import OVERLOADED, NodeLoad

INACTIVE: Final = "is not active"


async def list_loads(cluster: ClusterQueries) -> list[dict[str, Any]]:
    """Returns a row for each registered node. Raises `ClusterRefusedError`."""
    loads = await cluster.loads()
    if loads is None:
        raise ClusterRefusedError("no broker serves HTTP, so none tells its load: start one with --http", USAGE)
    return loads


def inactive_row(node: int) -> dict[str, Any]:
    return _unknown_load(node, INACTIVE)


def load_row(node: int, answer: Mapping[str, Any] | None, *, is_silent: bool) -> dict[str, Any]:
    """`answer` has the fields of `NodeLoad`; None if the node has not told them."""
    if answer is not None:
        # Earlier versions lack figures, and none before 0.3.0 is compiled.
        return {**_unknown_load(node, None), "compiled": False, **answer}
    reason = "does not answer" if is_silent else "did not tell its load: it is overloaded, or older than version 0.2.0"
    return _unknown_load(node, reason)


def _unknown_load(node: int, reason: str | None) -> dict[str, Any]:
    return {"node": node, "unknown": reason, **dict.fromkeys(asdict(NodeLoad())), "clients": []}


def costliest_clients(loads: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Returns the clients of all nodes. The first ones take the largest part of a node's time."""
    ranked = [
        (client["cost"] * (load["busy"] or 0.0), {"node": load["node"], **client})
        for load in loads
        for client in load["clients"]
    ]
    return [client for _, client in sorted(ranked, key=lambda pair: pair[0], reverse=True)]


def client_name(client: Mapping[str, Any]) -> str:
    if client["client_id"] is None:
        return "(all further clients)"
    return str(client["client_id"]) or "(no client id)"


def is_overloaded(load: Mapping[str, Any]) -> bool:
    """A node of version 0.3.0 or earlier tells only its busy time, and raises its alert by that."""
    full = load.get("full")
    return bool((load["busy"] or 0.0) >= FULL_BUSY if full is None else full >= OVERLOADED)


def latency_caveat(load: Mapping[str, Any]) -> str:
    """Returns a warning if the latencies of a node lack a notable wait; empty otherwise."""
    if not is_overloaded(load):
        return ""
    return "clients wait longer than the latencies show, because their requests wait before the broker reads them"


def load_sentence(load: Mapping[str, Any]) -> str:
    """Describes a node whose load is known."""
    parts = ["busy time not measured yet" if load["busy"] is None else f"{load['busy']:.0%} busy"]
    if load.get("full") is not None:
        parts.insert(0, f"{load['full']:.0%} full")
    if highest := load.get("highest_records_per_second"):
        parts.append(f"takes about {highest:,.0f} records a second within {load['within_ms']:,} ms")
    if load.get("wait_ms") is not None:
        parts.append(f"a produce request waits {load['wait_ms']:,.1f} ms for its turn")
    batches = load["batches_per_second"]
    parts.append(f"{batches:.1f} batches a second" if 0 < batches < 1 else f"{batches:,.0f} batches a second")
    if load["produce_p50_ms"] is not None:
        median, most = load["produce_p50_ms"], load["produce_p99_ms"]
        parts.append(f"once read, a produce request takes {median:,.1f} ms, 99% within {most:,.1f} ms")
    if load["commit_p99_ms"] is not None:
        parts.append(f"99% of commits within {load['commit_p99_ms']:,.1f} ms")
    if caveat := latency_caveat(load):
        parts.append(caveat)
    clients = [
        f"{client_name(client)} ({client['cost']:.0%}, batches of {client['batch_bytes']:,.0f} bytes)"
        for client in load["clients"][:3]
    ]
    if clients:
        parts.append(f"costliest producers: {', '.join(clients)}")
    return "; ".join(parts)
