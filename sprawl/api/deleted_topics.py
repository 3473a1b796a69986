"""Lists, undeletes and purges deleted topics over HTTP. The active controller answers."""

from __future__ import annotations

from typing import Any, Final

from sprawl.api.declarations import ONLY_PLAN, ApiCall, HttpRoutes, route
from sprawl.api.shapes import array, boolean, integer, obj, text
from sprawl.handlers.deleted_topics import LIST_DELETED, PURGE_TOPIC, UNDELETE_TOPIC

_LANE: Final = "deleted-topics"
"""These requests may wait for slow nodes, and must not hold up others."""
_TOPIC: Final = {
    "name": text(),
    "id": text("Topic id, a UUID.", format="uuid"),
    "partitions": integer(),
    "deleted": integer("Time of the deletion: milliseconds since 1970."),
}
DELETED_TOPIC = obj(
    {
        **_TOPIC,
        "left_ms": integer("Time for which the records are kept, unless a disk gets full."),
        "disk_bytes": integer("Size of all replicas on the nodes that answered."),
        "tier_bytes": integer("Size of the segments in the cloud tier, without the journal of a diskless topic."),
        "problem": text("The reason why the topic cannot be undeleted now; empty if it can."),
    },
    {"copies": array(array(integer()), "Lists of brokers. An undeletion needs one broker of each list.")},
)
UNDELETION = obj(
    {},
    {
        "name": text("Default: the former name.", minLength=1, maxLength=249),
        "replace": boolean("Deletes a topic that has the name, and keeps it among the deleted ones."),
        **ONLY_PLAN,
    },
)
UNDELETED_TOPIC = obj(
    {**_TOPIC, "warnings": array(text(), "What is left to do.")},
    {"replaced": text("Id of the topic that is deleted in exchange.", format="uuid")},
)


class DeletedTopicRoutes(HttpRoutes):
    @route("GET", "/v1/deleted-topics", array(DELETED_TOPIC))
    async def list_deleted_topics(self, call: ApiCall) -> Any:
        """Deleted topics whose records are still kept, the newest first."""
        answer = await self._cluster.controller(call.caller, LIST_DELETED, lane=_LANE)
        call.silent.update(answer["silent"])
        return answer["topics"]

    @route(
        "POST", "/v1/deleted-topics/{topic}/undelete", UNDELETED_TOPIC, body=UNDELETION, problems=(404, 409, 422, 501)
    )
    async def undelete_topic(self, call: ApiCall) -> Any:
        """Bring back the deleted topic with this name or id: its records, its settings and the offsets of groups."""
        fields = {"topic": call.path["topic"], "new_name": call.body.get("name"), "plan": call.body.get("plan", False)}
        fields["replace"] = call.body.get("replace")
        return await self._cluster.controller(call.caller, UNDELETE_TOPIC, lane=_LANE, **fields)

    @route("DELETE", "/v1/deleted-topics/{topic}", problems=(404, 409))
    async def purge_topic(self, call: ApiCall) -> None:
        """Free the records of the deleted topic with this name or id now. This cannot be undone."""
        await self._cluster.controller(call.caller, PURGE_TOPIC, lane=_LANE, topic=call.path["topic"])
