"""Tells over HTTP how full each node is, and which producers cost it most."""

from __future__ import annotations

from typing import Any

from sprawl.api.declarations import ApiCall, HttpRoutes, route
from sprawl.api.shapes import array, integer, nullable, number, obj, text

CLIENT_LOAD = obj(
    {
        "client_id": nullable("string", "Null: all clients that were too many to count one by one."),
        "principal": text(),
        "host": text("Address of one of the client's connections."),
        "cost": number("Estimated part of the work that all producers give this node, 0 to 1."),
        "batches_per_second": number(),
        "bytes_per_second": number(),
        "batch_bytes": number("Mean size of a batch."),
        "batch_records": number("Mean number of records in a batch."),
    }
)
NODE_LOAD = obj(
    {
        "node": integer(),
        "unknown": nullable("string", "Reason why all figures of this node are null; otherwise null."),
        "full": nullable(
            "number",
            "Traffic as a part of the most that the node serves within `within_ms`; overloaded from 1, and at most 2. "
            "Null for nodes of version 0.3.0 or earlier, as are the next three.",
        ),
        "within_ms": nullable("integer", "The setting `sprawl.capacity.latency.ms`."),
        "highest_records_per_second": nullable(
            "number", "Estimated rate from producers at which the node is full. Null with too little traffic to tell."
        ),
        "wait_ms": nullable("number", "Mean time until the node starts a Produce request. Null without requests."),
        "busy": nullable("number", "Part of the time in which the event loop did not wait for events, 0 to 1."),
        "cores": nullable("number", "Part of a core that the event loop has used."),
        "batches_per_second": nullable("number", "From producers, as are records and bytes."),
        "records_per_second": nullable("number"),
        "bytes_per_second": nullable("number"),
        "produce_p50_ms": nullable(
            "number", "Median time from reading a Produce request to its response. An overloaded node reads late."
        ),
        "produce_p99_ms": nullable("number", "Its 99th percentile. Latencies are null without such requests."),
        "commit_p99_ms": nullable("number", "The same for commits of offsets."),
        "loop_lag_ms": nullable("number", "Longest delay of a timer, and so of a request before the node reads it."),
        "clients": array(CLIENT_LOAD, "The ten costliest producers, the costliest first."),
        "compiled": nullable("boolean", "False if the data path runs as plain Python, which takes more CPU time."),
    }
)


class LoadRoutes(HttpRoutes):
    @route("GET", "/v1/load", array(NODE_LOAD))
    async def list_loads(self, call: ApiCall) -> list[dict[str, Any]]:
        """Load of each node in the last ten seconds: fullness, busy time, latencies, batches, costliest producers."""
        cluster = self._cluster.of(call.caller)
        loads = await cluster.loads()
        call.silent.update(cluster.missed)
        return loads
