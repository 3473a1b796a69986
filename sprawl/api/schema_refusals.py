"""Tells over HTTP why a topic has refused records for their schema."""

from __future__ import annotations

from typing import Any

from sprawl.api.declarations import ApiCall, HttpRoutes, route
from sprawl.api.shapes import array, boolean, integer, obj, text
from sprawl.config.validation import REFUSALS
from sprawl.validation.refusals import without_content

SCHEMA_REFUSALS = obj(
    {
        "validates": boolean("True if the topic, or the target of this delay topic, validates schemas."),
        "refusals": array(
            obj(
                {
                    "node": integer("Node that has refused the records."),
                    "client_id": text(),
                    "principal": text(),
                    "host": text(),
                    "subject": text("Subject that the topic expects."),
                    "reason": text(
                        "Fault of the first wrong record of a batch. Only readers without a mask get its place."
                    ),
                    "records": integer("Wrong records in all such batches."),
                    "latest": integer("Milliseconds since 1970."),
                }
            ),
            "The latest first. Each node keeps 20 for a topic, until it stops.",
        ),
    }
)


class SchemaRefusalRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/refusals", SCHEMA_REFUSALS, problems=(404,))
    async def list_schema_refusals(self, call: ApiCall) -> dict[str, Any]:
        """Clients whose records broke the topic's schema rules, with the latest reasons."""
        name = call.path["topic"]
        self._cluster.visible.one(call.caller, name)  # raises a problem if the caller may not see it
        guarding = {guard for guard, _ in self._cluster.services.validation.rules_of(name)}
        validates = bool(guarding)
        answers, silent = await self._cluster.every_node(call.caller, REFUSALS, topic=name)
        if validates:
            call.silent.update(silent)
        refusals = [refusal for answer in answers for refusal in answer]
        if not all(self._cluster.readers.sees_all(call.caller, topic) for topic in {name, *guarding}):
            refusals = [{**refusal, "reason": without_content(refusal["reason"])} for refusal in refusals]
        return {"validates": validates, "refusals": sorted(refusals, key=lambda refusal: -refusal["latest"])}
