"""Lists, undeletes and purges deleted topics over HTTP. The active controller responds."""

from __future__ import annotations

from msgspec import UNSET

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.deleted_topics import (
    LIST_DELETED,
    PURGE_TOPIC,
    UNDELETE_TOPIC,
    KeptTopic,
    UndeletedTopic,
    UndeleteOptions,
    UndeleteQuery,
)
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.contract.topics import OneTopic
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.operations.plans.topics import undeletion_plan


class DeletedTopicRoutes(HttpRoutes):
    @route("GET", "/v1/deleted-topics")
    async def list_deleted_topics(self, call: ApiCall) -> list[KeptTopic]:
        """Deleted topics whose records are still kept, the newest first."""
        answer = await self._cluster.calls.ask_controller(LIST_DELETED, NoQuery(), call.caller)
        call.silent.update(answer.silent)
        return answer.topics

    @route("POST", "/v1/deleted-topics/{topic}/undelete", problems=(404, 409, 422, 501))
    async def undelete_topic(self, call: ApiCall, topic: str, body: UndeleteOptions) -> UndeletedTopic:
        """Restore the deleted topic with this name or ID, including its records, settings and group offsets."""
        query = UndeleteQuery(topic, body.name or None, body.plan, body.replace, body.drop_protection or UNSET)
        return await self._cluster.calls.ask_controller(UNDELETE_TOPIC, query, call.caller)

    @route("POST", "/v1/deleted-topics/{topic}/undelete-plan", problems=(404, 409, 422, 501))
    async def plan_undeletion(self, call: ApiCall, topic: str, body: UndeleteOptions) -> ActionPlan:
        """What restoring the deleted topic would do. Changes nothing."""
        return undeletion_plan(await self.undelete_topic(call, topic, with_fields(body, plan=True)))

    @route("DELETE", "/v1/deleted-topics/{topic}", problems=(404, 409))
    async def purge_topic(self, call: ApiCall, topic: str) -> None:
        """Purge the deleted topic with this name or ID. This cannot be undone."""
        await self._cluster.calls.ask_controller(PURGE_TOPIC, OneTopic(topic), call.caller)
