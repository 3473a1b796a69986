"""HTTP routes that report why a topic rejected records for schema violations."""

from __future__ import annotations

from sprawl.base.contract.topic_activity import SCHEMA_REFUSALS, TopicRefusals
from sprawl.base.contract.topics import OneTopic
from sprawl.features.validation.feature import ValidationFeature
from sprawl.features.validation.refusals import without_content
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route


class SchemaRefusalRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/refusals", problems=(404,))
    async def list_schema_refusals(self, call: ApiCall, topic: str) -> TopicRefusals:
        """Clients whose records broke the topic's schema rules, with the latest reasons."""
        self._cluster.visible.one(call.caller, topic)  # raises a problem if the caller may not see it
        guarding = {guard for guard, _ in self._cluster.services.feature(ValidationFeature).rules_of(topic)}
        answers = await self._cluster.calls.ask(SCHEMA_REFUSALS, OneTopic(topic), call.caller)
        if guarding:
            call.silent.update(answers.silent)
        refusals = sorted(answers.rows(), key=lambda refusal: -refusal.latest)
        if not all(self._cluster.readers.sees_all(call.caller, name) for name in {topic, *guarding}):
            refusals = [without_content(refusal) for refusal in refusals]
        return TopicRefusals(bool(guarding), refusals)
