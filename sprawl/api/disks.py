"""Describes the disk of each node over HTTP: its space, and the time of a sync."""

from __future__ import annotations

from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, route
from sprawl.api.shapes import array, boolean, integer, nullable, obj
from sprawl.handlers.local_queries import DISK
from sprawl.operations.loads import INACTIVE
from sprawl.quorum.slow_disks import stepped_aside

_FIGURES: Final = {
    "path": nullable("string", "The data directory."),
    "used_bytes": nullable("integer", "Of the whole disk, which other nodes and programs may share."),
    "free_bytes": nullable("integer"),
    "fills": nullable("boolean", "True if the free space shrinks. Null in the first three hours of the node."),
    "days_until_full": nullable("number", "At the rate of the last hours; null unless `fills` is true."),
    "sync_ms": nullable("number", "Mean time of a sync in the last seconds, or the age of a sync that does not end."),
}
NODE_DISK = obj(
    {
        "node": integer(),
        "unknown": nullable("string", "Reason why all figures of this node are null; otherwise null."),
        "stepped_aside": boolean("True while the node leaves its partitions to others, because its disk is slow."),
        **_FIGURES,
    }
)


class DiskRoutes(HttpRoutes):
    @route("GET", "/v1/disks", array(NODE_DISK))
    async def list_disks(self, call: ApiCall) -> list[dict[str, Any]]:
        """Disk of each node: used and free space, days until it is full, and the time of a sync."""
        cluster = self._cluster
        active = cluster.active_nodes()
        answers, missing = await cluster.by_node(active, call.caller, DISK)
        silent = set(missing) & await cluster.silent() if missing else set()
        call.silent.update(silent)
        aside = stepped_aside(cluster.services.image())
        return [
            {
                "node": node,
                "unknown": None,
                "stepped_aside": node in aside,
                **dict.fromkeys(_FIGURES),
                **answers.get(node, {"unknown": _reason(is_active=node in active, is_silent=node in silent)}),
            }
            for node in sorted({*active, *cluster.registered_nodes()})
        ]


def _reason(*, is_active: bool, is_silent: bool) -> str:
    if not is_active:
        return INACTIVE
    return (
        "does not answer" if is_silent else "did not describe its disk: it is overloaded, or older than version 0.3.0"
    )
