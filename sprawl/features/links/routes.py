"""HTTP routes for cluster links. The active controller responds, with progress from all brokers."""

from __future__ import annotations

from typing import Annotated

from sprawl.base.contract import link_calls
from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.link_calls import (
    AlterLinkOrder,
    CompareOrder,
    HomeOrder,
    LinkQuery,
    NewLinkOrder,
    VerifyOrder,
)
from sprawl.base.contract.link_findings import FindingKind, LinkFinding, LinkVerification, MoveStep
from sprawl.base.contract.links import (
    LinkChanges,
    LinkDetails,
    LinkPause,
    LinkPlan,
    LinkPlanRequest,
    LinkSummary,
    MirrorAction,
    MirrorPlanRequest,
    NewLink,
    RangesToCompare,
    TopicOutcome,
    TopicsToFailOver,
    TopicsToPromote,
    TopicsToRefresh,
    TopicsToReturn,
    TopicsToVerify,
    VerificationReport,
)
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.wire.client import ClientError
from sprawl.features.links.action_plans import link_creation_plan, link_deletion_plan, mirror_plan
from sprawl.features.links.operations import (
    obstacles_of,
    refusal_of,
    summary,
    verification_report,
    with_findings,
    with_losses,
    with_progress,
)
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, LongRunning, route
from sprawl.operations.http.problems import Problem
from sprawl_protocol.errors import ApiError, ErrorCode

_Force = Annotated[bool, "If true, proceed even if `verify` reports blocking issues."]


class LinkRoutes(HttpRoutes):
    @route("GET", "/v1/links")
    async def list_links(self, call: ApiCall) -> list[LinkSummary]:
        """Links to other clusters."""
        return [summary(link) for link in await self._ask_controller(call, link_calls.LIST_LINKS, NoQuery())]

    @route("POST", "/v1/links", problems=(409,))
    async def create_link(self, call: ApiCall, body: NewLink) -> LinkPlan | LinkDetails:
        """Mirror topics from another cluster. Returns the plan, or the new link."""
        order = NewLinkOrder(body.name, body.settings)
        plan = await self._ask_controller(call, link_calls.PLAN_LINK, order)
        if body.plan:
            return plan
        if plan.problem:
            raise ApiError(ErrorCode.POLICY_VIOLATION, f"The link was not created: {plan.problem}.")
        return with_progress(await self._ask_controller(call, link_calls.CREATE_LINK, order))

    @route("POST", "/v1/links/{link}/creation-plan", problems=(409,))
    async def plan_link_creation(self, call: ApiCall, link: str, body: LinkPlanRequest) -> ActionPlan:
        """What creating the link would do. Connects to the source, but changes nothing."""
        return link_creation_plan(
            await self._ask_controller(call, link_calls.PLAN_LINK, NewLinkOrder(link, body.settings))
        )

    @route("POST", "/v1/links/{link}/topics-plan", problems=(409, 429))
    async def plan_mirror_action(self, call: ApiCall, link: str, body: MirrorPlanRequest) -> ActionPlan:
        """What promoting, returning, refreshing or failing over these topics would do. Changes nothing."""
        match body.action:
            case MirrorAction.PROMOTE:
                outcomes = await self.promote_topics(call, link, TopicsToPromote(body.topics, plan=True))
            case MirrorAction.RETURN:
                outcomes = await self.return_topics(call, link, TopicsToReturn(body.topics, plan=True))
            case MirrorAction.FAILOVER:
                outcomes = await self.fail_over_topics(call, link, TopicsToFailOver(body.topics, plan=True))
            case MirrorAction.REFRESH:
                if not body.topics:
                    raise Problem(400, "`topics` must list at least one topic to refresh")
                outcomes = await self.refresh_topics(call, link, TopicsToRefresh(body.topics, plan=True))
        return mirror_plan(body.action, outcomes)

    @route("GET", "/v1/links/{link}/deletion-plan")
    async def plan_link_deletion(self, call: ApiCall, link: str) -> ActionPlan:
        """What deleting the link would do."""
        return link_deletion_plan(await self.describe_link(call, link))

    @route("GET", "/v1/links/{link}")
    async def describe_link(self, call: ApiCall, link: str) -> LinkDetails:
        """A link, and the lag of each of its topics."""
        try:
            recent = await self._verified(call, link_calls.RECENT, LinkQuery(link))
        except ClientError:
            recent = None
        known = await self._ask_controller(call, link_calls.DESCRIBE_LINK, LinkQuery(link))
        nodes = await self._cluster.calls.ask(link_calls.PROGRESS, LinkQuery(link), call.caller)
        if recent is None:
            return with_progress(known, nodes.by_node.values(), nodes.silent)
        return with_progress(known, nodes.by_node.values(), nodes.silent, recent.findings, recent.all_compared_ms)

    @route("POST", "/v1/links/{link}/verify", long=LongRunning(slot=None))
    async def verify_link(self, call: ApiCall, link: str, body: TopicsToVerify) -> VerificationReport:
        """List each difference between both clusters, and all that is not copied. Of the records, this compares the
        last batch of each partition."""
        order = VerifyOrder(link, body.topics, body.accept_gaps, body.accept)
        return verification_report(await self._verified(call, link_calls.VERIFY, order))

    @route("POST", "/v1/links/{link}/compare", long=LongRunning(slot=None))
    async def compare_records(self, call: ApiCall, link: str, body: RangesToCompare) -> VerificationReport:
        """Compare the records of both clusters for a few seconds. Repeat it with the ranges that are left."""
        verification = await self._verified(call, link_calls.COMPARE, CompareOrder(link, body.ranges))
        return verification_report(verification, only_records=True)

    @route("DELETE", "/v1/links/{link}", problems=(409,))
    async def delete_link(self, call: ApiCall, link: str, force: _Force = False) -> None:
        """Stop following. The topics stay here as read-only copies."""
        if not force:
            obstacles = obstacles_of(await self._verified(call, link_calls.VERIFY, VerifyOrder(link)), MoveStep.DELETE)
            if obstacles:
                raise ApiError(ErrorCode.POLICY_VIOLATION, refusal_of(obstacles, "The link was not deleted"))
        await self._ask_controller(call, link_calls.DELETE_LINK, LinkQuery(link))

    @route("PATCH", "/v1/links/{link}")
    async def alter_link(self, call: ApiCall, link: str, body: LinkChanges) -> LinkDetails:
        """Change settings of a link."""
        return await self._alter(call, AlterLinkOrder(link, body.settings))

    @route("POST", "/v1/links/{link}/pause")
    async def pause_link(self, call: ApiCall, link: str, body: LinkPause) -> LinkDetails:
        """Copy nothing until the link is resumed."""
        return await self._alter(call, AlterLinkOrder(link, {"paused": "true"}, body.plan))

    @route("POST", "/v1/links/{link}/resume")
    async def resume_link(self, call: ApiCall, link: str, body: LinkPause) -> LinkDetails:
        """End a pause."""
        return await self._alter(call, AlterLinkOrder(link, {"paused": None}, body.plan))

    @route("POST", "/v1/links/{link}/refresh")
    async def refresh_topics(self, call: ApiCall, link: str, body: TopicsToRefresh) -> list[TopicOutcome]:
        """Delete mirrors, and copy their topics again."""
        return await self._ask_controller(
            call, link_calls.REFRESH, HomeOrder(link, body.topics, body.plan, force=body.force)
        )

    @route("POST", "/v1/links/{link}/failover", problems=(409,))
    async def fail_over_topics(self, call: ApiCall, link: str, body: TopicsToFailOver) -> list[TopicOutcome]:
        """Turn mirrors into ordinary topics after losing the source. The plan shows the records that are missing."""
        rows = await self._ask_controller(call, link_calls.FAILOVER, HomeOrder(link, body.topics, body.plan))
        if not body.plan:
            return rows
        nodes = await self._cluster.calls.ask(link_calls.PROGRESS, LinkQuery(link), call.caller)
        return with_losses(rows, nodes.by_node.values())

    @route("POST", "/v1/links/{link}/promote", problems=(409, 429))
    async def promote_topics(self, call: ApiCall, link: str, body: TopicsToPromote) -> list[TopicOutcome]:
        """Promote mirrors to ordinary topics. Producers that write here wait for less than
        a second."""
        order = HomeOrder(link, body.topics, body.plan, body.quiet, body.force)
        return await self._change_home(call, MoveStep.PROMOTE, order, "Nothing was promoted")

    @route("POST", "/v1/links/{link}/return", problems=(409, 429))
    async def return_topics(self, call: ApiCall, link: str, body: TopicsToReturn) -> list[TopicOutcome]:
        """Roll back a promotion, so that the former source is the primary again. Producers can keep running."""
        order = HomeOrder(link, body.topics, body.plan, force=body.force)
        return await self._change_home(call, MoveStep.RETURN, order, "Nothing was returned")

    async def _change_home(self, call: ApiCall, step: MoveStep, order: HomeOrder, outcome: str) -> list[TopicOutcome]:
        """Verifies the topics, and then promotes or returns them."""
        verification = await self._verified(call, link_calls.VERIFY, VerifyOrder(order.link_name, order.topics))
        obstacles = [] if order.force else obstacles_of(verification, step, order.topics)
        if obstacles and not order.plan:
            raise ApiError(ErrorCode.POLICY_VIOLATION, refusal_of(obstacles, outcome))
        rows = await self._ask_controller(
            call, link_calls.PROMOTE if step is MoveStep.PROMOTE else link_calls.RETURN, order
        )
        return with_findings(rows, verification, obstacles)

    async def _verified[Order: LinkQuery, A](
        self, call: ApiCall, node_call: NodeCall[Order, A], order: Order
    ) -> A | LinkVerification:
        """Requests a verification. Reports invalid link settings as a finding."""
        try:
            return await self._ask_controller(call, node_call, order)
        except ApiError as refusal:
            if refusal.code is not ErrorCode.INVALID_CONFIG:
                raise
            reason = f"is not verified, because the controller reported: {refusal.message}"
            return LinkVerification([LinkFinding.of(FindingKind.NOT_VERIFIED, f"link {order.link_name}", reason)])

    async def _alter(self, call: ApiCall, order: AlterLinkOrder) -> LinkDetails:
        return with_progress(await self._ask_controller(call, link_calls.ALTER_LINK, order))

    async def _ask_controller[Q, A](self, call: ApiCall, node_call: NodeCall[Q, A], order: Q) -> A:
        return await self._cluster.calls.ask_controller(node_call, order, call.caller, channel=node_call.full_name)
