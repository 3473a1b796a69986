"""Lists, undeletes and purges deleted topics over HTTP. The active controller answers."""

from __future__ import annotations

from typing import Final

from msgspec import convert

from sprawl.api.declarations import ApiCall, HttpRoutes, route
from sprawl.contract.deleted_topics import KeptTopic, UndeletedTopic, UndeleteOptions
from sprawl.handlers.deleted_topics import LIST_DELETED, PURGE_TOPIC, UNDELETE_TOPIC

_LANE: Final = "deleted-topics"
"""These requests may wait for slow nodes, and must not hold up others."""


class DeletedTopicRoutes(HttpRoutes):
    @route("GET", "/v1/deleted-topics")
    async def list_deleted_topics(self, call: ApiCall) -> list[KeptTopic]:
        """Deleted topics whose records are still kept, the newest first."""
        answer = await self._cluster.controller(call.caller, LIST_DELETED, lane=_LANE)
        call.silent.update(answer["silent"])
        return convert(answer["topics"], list[KeptTopic])

    @route("POST", "/v1/deleted-topics/{topic}/undelete", problems=(404, 409, 422, 501))
    async def undelete_topic(self, call: ApiCall, topic: str, body: UndeleteOptions) -> UndeletedTopic:
        """Bring back the deleted topic with this name or id: its records, its settings and the offsets of groups."""
        fields = {"topic": topic, "new_name": body.name, "plan": body.plan, "replace": body.replace}
        return convert(
            await self._cluster.controller(call.caller, UNDELETE_TOPIC, lane=_LANE, **fields), UndeletedTopic
        )

    @route("DELETE", "/v1/deleted-topics/{topic}", problems=(404, 409))
    async def purge_topic(self, call: ApiCall, topic: str) -> None:
        """Free the records of the deleted topic with this name or id now. This cannot be undone."""
        await self._cluster.controller(call.caller, PURGE_TOPIC, lane=_LANE, topic=topic)
