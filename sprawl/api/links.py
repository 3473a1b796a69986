"""Links to other clusters over HTTP. The active controller answers, and all nodes tell the progress."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sprawl.api.declarations import ApiCall, HttpRoutes, Parameter, route
from sprawl.api.shapes import array, boolean, integer, nullable, obj, text
from sprawl.links.verify.findings import FindingKind, LinkAspect, LinkFinding, LinkOutcome, LinkVerification, MoveStep
from sprawl.node.links_feature import ORDERS, PROGRESS, VERIFY
from sprawl.operations.links import (
    obstacles_of,
    refusal_of,
    summary,
    verification_report,
    with_findings,
    with_losses,
    with_progress,
)
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode

_SOURCE_ID: Final = nullable("string", "Cluster id of the source; null: it has not answered yet.")
_SETTINGS: Final = {
    "type": "object",
    "additionalProperties": text(),
    "description": "`bootstrap.servers`, `topics.include` and others. Secrets are hidden in answers.",
}
_PROBLEM: Final = text("Reason why the source cannot be followed now; empty: it can.")
SUMMARY = obj(
    {
        "name": text(),
        "source": text("Addresses of its brokers."),
        "source_id": _SOURCE_ID,
        "topics": integer("Number of topics that belong to the link."),
        "stopped": integer("Number of these that no longer follow."),
        "left_out": integer("Number of topics at the source that match, but cannot be followed."),
        "problem": _PROBLEM,
    }
)
MIRROR = obj(
    {
        "topic": text(),
        "partitions": integer("Number of partitions that follow now."),
        "lag": nullable("integer", "Records that are not here yet; null: unknown."),
        "lag_seconds": nullable("number", "Time for which records have been missing; null: unknown."),
        "direct_per_second": nullable("number", "Records that producers still write at the source; null: unknown."),
        "stale": boolean("True: the copy may have missed deletions."),
        "stopped": text("Reason why the topic no longer follows; empty: it follows."),
        "problem": text("Reason why the latest records are not here; empty: they are, or are on their way."),
    }
)
WRITTEN_BACK = obj(
    {
        "topic": text(),
        "lag": nullable("integer", "Records that the former source does not have yet; null: unknown."),
        "problem": text("Reason why it does not have the latest records; empty: it has, or soon will."),
        "next_steps": array(text(), "Commands that copy records which only the former source has."),
    }
)
LINK_FINDING = obj(
    {
        "kind": text(enum=[kind.value for kind in FindingKind]),
        "subject": text("Such as `topic orders` or `group billing`."),
        "text": text(),
        "remedy": text(),
        "topics": array(text(), "The topics that are concerned; empty: all may be."),
        "aspect": nullable("string", "The key of `outcomes` that it concerns; null: all, or it is a note."),
        "matters": boolean("True: clients can lose records, or behave differently after a move. False: a note."),
        "stops": array(text(enum=[step.value for step in MoveStep]), "Steps that are not safe now."),
    }
)
RECORD_RANGE = obj(
    {
        "topic": text(),
        "partition": integer(minimum=0, maximum=2**31 - 1),
        "start": integer(minimum=0, maximum=2**63 - 1),
        "end": integer(minimum=0, maximum=2**63 - 1),
    }
)
VERIFICATION = obj(
    {
        "findings": array(LINK_FINDING),
        "outcomes": obj({aspect.value: text(enum=[outcome.value for outcome in LinkOutcome]) for aspect in LinkAspect}),
        "resumed_offsets": integer("Offsets that `unread` leaves out, because an interrupted run has compared them."),
        "topics": integer("Number of topics that were compared."),
        "groups": integer("Number of groups that were compared."),
        "equal_records": integer("Number of records that were compared and are equal."),
        "unread": array(RECORD_RANGE, "Offsets whose records are not compared yet. `compare` takes them."),
    }
)
LINK = obj(
    {
        "name": text(),
        "settings": _SETTINGS,
        "source_id": _SOURCE_ID,
        "looked_at": nullable("integer", "Latest look at its topics, in milliseconds since 1970; null: none yet."),
        "problem": _PROBLEM,
        "warnings": array(text(), "Problems with groups, ACLs or nodes."),
        "topics": array(MIRROR),
        "promoted": array(text(), "Topics whose home is here by now."),
        "without_login": array(text(), "Principals of copied ACLs that have no SCRAM password here."),
        "findings": {
            **array(LINK_FINDING, "As `verify` has found lately; null: not verified yet."),
            "type": ["array", "null"],
        },
        "all_compared_at": nullable(
            "integer", "End of the last comparison of all records; null: there was none, or records differ."
        ),
        "next_step": obj(
            {
                "text": text(),
                "action": text(
                    "Empty: no command does it.",
                    enum=["", "resume", "refresh", "verify", "forward", "promote", "delete"],
                ),
                "topics": array(text()),
                "command": text(),
            }
        ),
        "written_back": array(WRITTEN_BACK, "Promoted topics whose records also go to the former source."),
        "left_out": array(obj({"topic": text(), "reason": text()})),
        "groups": array(
            obj(
                {
                    "group": text(),
                    "reads": text("Clusters in which the group has members.", enum=["source", "here", "both", "none"]),
                }
            )
        ),
    }
)
PLAN = obj(
    {
        "name": text(),
        "source_id": text("Cluster id of the source."),
        "summary": text("Number and size of the topics, and the time until all is here."),
        "problem": text("Reason why the link would copy nothing; empty: there is none."),
        "topics": array(
            obj(
                {
                    "topic": text(),
                    "partitions": integer(),
                    "bytes": nullable("integer", "Size at the source; null: unknown."),
                    "problem": text("Reason why the link cannot follow it; empty: it can."),
                }
            )
        ),
    }
)
_NEW = obj({"name": text(), "settings": _SETTINGS, "plan": boolean("True: only ask the source for its topics.")})

_CHANGES = obj(
    {
        "settings": {
            "type": "object",
            "additionalProperties": nullable("string", "The new value; null: the default."),
        }
    }
)

PROMOTED = obj(
    {
        "topic": text(),
        "problem": text("Reason why the change is not possible now; empty: it is, or is done."),
        "note": text("Effect of a planned change; empty: none that matters."),
    },
    {"elsewhere": text("Warning about topics that have no row; the same in all rows.")},
)
_ONLY_PLAN: Final = {"plan": boolean("True: only check, and change nothing.")}
_TOPICS: Final = {"topics": array(text(), "Empty: all topics of the link."), **_ONLY_PLAN}
_PROMOTION: Final = obj(
    _TOPICS,
    {
        "quiet": integer("Seconds for which no record may have come but through the link; 60 if absent.", minimum=0),
        "force": boolean("True: abort open transactions, and accept stale topics, equal producer ids and findings."),
    },
)
_ACCEPTS_FINDINGS: Final = "True: also if findings of `verify` stop this step."
_RETURN: Final = obj(_TOPICS, {"force": boolean(_ACCEPTS_FINDINGS)})
_FORCE: Final = Parameter("force", text(enum=["true", "false"]), _ACCEPTS_FINDINGS, "false")
_VERIFY: Final = obj(
    {},
    {
        "topics": array(text(), "Empty or absent: everything that the source has."),
        "accept_gaps": boolean("True: forget the records that the source deleted before they were copied."),
        "accept": array(text(), "Subjects of findings whose remedy allows to accept them; `*` is any text."),
    },
)
_REFRESH: Final = obj(
    {"topics": array(text(), minItems=1)},
    {**_ONLY_PLAN, "force": boolean("True: also topics whose home is here, and the last copies of records.")},
)


class LinkRoutes(HttpRoutes):
    @route("GET", "/v1/links", array(SUMMARY))
    async def list_links(self, call: ApiCall) -> Any:
        """Links to other clusters."""
        return [summary(link) for link in await self._order(call, "list")]

    @route("POST", "/v1/links", {"oneOf": [PLAN, LINK]}, body=_NEW, problems=(409,))
    async def create_link(self, call: ApiCall) -> Any:
        """Follow topics of another cluster. Returns the plan, or the new link."""
        name = call.body["name"]
        settings = call.body["settings"]
        planned = await self._order(call, "plan", link_name=name, settings=settings)
        if call.body["plan"]:
            return planned
        if planned["problem"]:
            raise ApiError(ErrorCode.POLICY_VIOLATION, f"The link was not created: {planned['problem']}.")
        return with_progress(await self._order(call, "create", link_name=name, settings=settings))

    @route("GET", "/v1/links/{link}", LINK)
    async def describe_link(self, call: ApiCall) -> Any:
        """A link, and the lag of each of its topics."""
        name = call.path["link"]
        try:
            verification = await self._verified(call, "recent")
        except ClientError:
            verification = None
        link = await self._order(call, "describe", link_name=name)
        nodes, silent = await self._cluster.every_node(call.caller, PROGRESS, link_name=name)
        if verification is None:
            return with_progress(link, nodes, silent)
        return with_progress(link, nodes, silent, verification.findings, verification.all_compared_ms)

    @route("POST", "/v1/links/{link}/verify", VERIFICATION, body=_VERIFY)
    async def verify_link(self, call: ApiCall) -> Any:
        """List each difference between both clusters, and all that is not copied. Of the records, this compares the
        last batch of each partition."""
        return verification_report(await self._verification(call, "verify", **call.body))

    @route("POST", "/v1/links/{link}/compare", VERIFICATION, body=obj({"ranges": array(RECORD_RANGE, maxItems=1000)}))
    async def compare_records(self, call: ApiCall) -> Any:
        """Compare the records of both clusters for a few seconds. Repeat it with the ranges that are left."""
        return verification_report(await self._verification(call, "compare", **call.body), only_records=True)

    @route("DELETE", "/v1/links/{link}", query=(_FORCE,), problems=(409,))
    async def delete_link(self, call: ApiCall) -> None:
        """Stop following. The topics stay here as read-only copies."""
        if call.query["force"] != "true":
            obstacles = obstacles_of(await self._verification(call, "verify"), MoveStep.DELETE)
            if obstacles:
                raise ApiError(ErrorCode.POLICY_VIOLATION, refusal_of(obstacles, "The link was not deleted"))
        await self._order(call, "delete", link_name=call.path["link"])

    @route("PATCH", "/v1/links/{link}", LINK, body=_CHANGES)
    async def alter_link(self, call: ApiCall) -> Any:
        """Change settings of a link."""
        return await self._alter(call, call.body["settings"])

    @route("POST", "/v1/links/{link}/pause", LINK, body=obj({}, _ONLY_PLAN))
    async def pause_link(self, call: ApiCall) -> Any:
        """Copy nothing until the link is resumed."""
        return await self._alter(call, {"paused": "true"})

    @route("POST", "/v1/links/{link}/resume", LINK, body=obj({}, _ONLY_PLAN))
    async def resume_link(self, call: ApiCall) -> Any:
        """End a pause."""
        return await self._alter(call, {"paused": None})

    @route("POST", "/v1/links/{link}/refresh", array(PROMOTED), body=_REFRESH)
    async def refresh_topics(self, call: ApiCall) -> Any:
        """Delete the copies of topics, and copy them anew."""
        return await self._order(call, "refresh", link_name=call.path["link"], **call.body)

    @route("POST", "/v1/links/{link}/failover", array(PROMOTED), body=obj(_TOPICS), problems=(409,))
    async def fail_over_topics(self, call: ApiCall) -> Any:
        """Make copies ordinary topics although the source is lost. The plan shows the records that are missing."""
        name = call.path["link"]
        rows = await self._order(call, "failover", link_name=name, **call.body)
        if not call.body["plan"]:
            return rows
        return with_losses(rows, (await self._cluster.every_node(call.caller, PROGRESS, link_name=name))[0])

    @route("POST", "/v1/links/{link}/promote", array(PROMOTED), body=_PROMOTION, problems=(409,))
    async def promote_topics(self, call: ApiCall) -> Any:
        """Make copies ordinary topics, which no longer follow the source. Producers that write here wait for less than
        a second."""
        return await self._change_home(call, MoveStep.PROMOTE, "Nothing was promoted")

    @route("POST", "/v1/links/{link}/return", array(PROMOTED), body=_RETURN, problems=(409,))
    async def return_topics(self, call: ApiCall) -> Any:
        """Make the former source of promoted topics their home again. Producers may write to them meanwhile."""
        return await self._change_home(call, MoveStep.RETURN, "Nothing was returned")

    async def _change_home(self, call: ApiCall, step: MoveStep, outcome: str) -> Any:
        """Verifies the topics first."""
        topics = call.body["topics"]
        verification = await self._verification(call, "verify", topics=topics)
        obstacles = [] if call.body.get("force") else obstacles_of(verification, step, topics)
        if obstacles and not call.body["plan"]:
            raise ApiError(ErrorCode.POLICY_VIOLATION, refusal_of(obstacles, outcome))
        rows = await self._order(call, step.value, link_name=call.path["link"], **call.body)
        return with_findings(rows, verification, obstacles)

    async def _verification(self, call: ApiCall, order: str, **fields: Any) -> LinkVerification:
        verification = await self._verified(call, order, **fields)
        assert verification is not None, "only the order `recent` may have no answer"
        return verification

    async def _verified(self, call: ApiCall, order: str, **fields: Any) -> LinkVerification | None:
        """An older controller cannot verify, nor can a link whose settings are unusable. Both are a finding."""
        name = call.path["link"]
        try:
            answer = await self._cluster.controller(
                call.caller, VERIFY, lane=f"{VERIFY} {order}", order=order, link_name=name, **fields
            )
        except ApiError as refusal:
            if refusal.code not in (ErrorCode.INVALID_REQUEST, ErrorCode.INVALID_CONFIG):
                raise
            reason = f"is not verified, because the controller answers: {refusal.message}"
            return LinkVerification([LinkFinding(FindingKind.NOT_VERIFIED, f"link {name}", reason)])
        return None if answer is None else msgspec.convert(answer, LinkVerification)

    async def _alter(self, call: ApiCall, settings: dict[str, str | None]) -> Any:
        altered = await self._order(
            call, "alter", link_name=call.path["link"], settings=settings, plan=call.body.get("plan")
        )
        return with_progress(altered)

    async def _order(self, call: ApiCall, order: str, **fields: Any) -> Any:
        return await self._cluster.controller(call.caller, ORDERS, lane=f"{ORDERS} {order}", order=order, **fields)
