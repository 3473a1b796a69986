"""The requests of operators and nodes about links: a name and JSON in, JSON out, with authorization.

The active controller answers, but for `LinkService.progress`, which every node knows of its own partitions.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any
from uuid import UUID

import msgspec

from sprawl.client.topic_client import BrokerRequests
from sprawl.links import changes, facts
from sprawl.links.homes.messages import AskLeader, parse
from sprawl.links.homes.orders import HomeOrders, Rows, refuse_any
from sprawl.links.producer_ids import has_older_ids, why_not_forwarded
from sprawl.links.refresh import plan_refresh
from sprawl.links.secrets import LinkSecrets, without_secrets
from sprawl.links.service import LinkService
from sprawl.links.settings import FORWARD, LinkSettings, check_link_name, in_usual_case, with_start_time
from sprawl.links.source import SourceCluster
from sprawl.links.survey import missing_rights, survey
from sprawl.links.verify.results import forget_results, mark_differing
from sprawl.quorum.controller import Controller
from sprawl.quorum.features import LINKS
from sprawl.quorum.image import ConfigKind
from sprawl.quorum.mirrors import MirrorState
from sprawl.quorum.quorum import MetadataQuorum
from sprawl.runtime import Runtime
from sprawl.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.wire.client import ClientError
from sprawl.wire.sasl import AWS_MSK_IAM
from sprawl_protocol.errors import ApiError, ErrorCode


class _MirrorProblem(msgspec.Struct, frozen=True):
    """A leader's report that its mirror is stale, or cannot go on."""

    topic: str
    reason: str


class _LeastEpochs(msgspec.Struct, frozen=True):
    """A leader's request for new leader epochs."""

    epochs: list[tuple[UUID, int, int]]
    """Topic id, partition, and the lowest epoch that will do."""


class LinkOrders:
    def __init__(
        self,
        quorum: MetadataQuorum,
        controller: Controller,
        authorizer: Authorizer,
        runtime: Runtime,
        service: Callable[[], LinkService | None],
        secrets: LinkSecrets,
        nodes: BrokerRequests,
        ask_leader: AskLeader,
        note: Callable[[Requester, str, Sequence[str]], None],
        older_nodes: Callable[[], Sequence[int]] = tuple,
    ) -> None:
        """`service` returns None while the cluster has no links. `note` gets the acts that the audit records."""
        self._note = note
        self._older_nodes = older_nodes
        self._nodes = nodes
        self._homes = HomeOrders(quorum, controller, nodes, ask_leader, runtime.clock)
        self._secrets = secrets
        self._quorum = quorum
        self._controller = controller
        self._authorizer = authorizer
        self._runtime = runtime
        self._service = service
        self._known: dict[str, tuple[Operation, Callable[[Mapping[str, Any]], Awaitable[Any]]]] = {
            "list": (Operation.DESCRIBE, self._list),
            "describe": (Operation.DESCRIBE, self._describe),
            "plan": (Operation.ALTER, self._plan),
            "create": (Operation.ALTER, self._create),
            "delete": (Operation.ALTER, self._delete),
            "alter": (Operation.ALTER, self._alter),
            "refresh": (Operation.ALTER, self._refresh),
            "promote": (Operation.ALTER, self._promote),
            "return": (Operation.ALTER, self._homes.return_topics),
            "failover": (Operation.ALTER, self._homes.fail_over),
            "stale": (Operation.CLUSTER_ACTION, self._stale),
            "stop": (Operation.CLUSTER_ACTION, self._stop),
            "raise": (Operation.CLUSTER_ACTION, self._raise),
        }

    async def do(self, requester: Requester, fields: Mapping[str, Any]) -> Any:
        """Raises `ApiError`."""
        if fields.get("order") not in self._known:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"unknown request about links; known: {', '.join(self._known)}")
        order = fields["order"]
        operation, do = self._known[order]
        check_access(self._authorizer, requester, operation, CLUSTER)
        answer = await do(fields)
        if operation is Operation.ALTER and order != "plan" and not fields.get("plan"):
            topics = fields.get("topics") or [""]
            self._note(
                requester, "links-changed", [f"{fields['link_name']}: {order} {name}".strip() for name in topics]
            )
        return answer

    async def _list(self, _: Mapping[str, Any]) -> list[dict[str, Any]]:
        return [self._describe_now(name) for name in sorted(self._quorum.image.configured(ConfigKind.LINK))]

    async def _describe(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        return self._describe_now(str(fields["link_name"]))

    def _describe_now(self, name: str) -> dict[str, Any]:
        image = self._quorum.image
        service = self._service()
        settings = changes.link_settings(image, name)
        topics = changes.mirrors_of(image, name)
        watched = {} if service is None else service.watched(name)
        promoted = set(changes.promoted_topics(image, name))
        return {
            "name": name,
            "settings": without_secrets(settings),
            "source_id": None,
            "looked_at": None,
            "problem": "the link is paused" if settings.get(changes.PAUSED) == "true" else "",
            **watched,
            "left_out": {topic: why for topic, why in watched.get("left_out", {}).items() if topic not in promoted},
            "topics": topics,
            "stale": {topic: stale for topic in topics if (stale := changes.linked_topic(image, topic).stale)},
            "promoted": sorted(promoted),
            "refusals": {topic: why for topic in topics if (why := self._homes.refusals.get((name, topic)))},
        }

    @asynccontextmanager
    async def _source(self, name: str, settings: Mapping[str, str] | None = None) -> AsyncIterator[SourceCluster]:
        """Connects with these settings, or with those of the link. Raises `ApiError`."""
        if settings is None:
            settings = self._secrets.open(changes.link_settings(self._quorum.proposed, name))
        exists = self._quorum.proposed.config(ConfigKind.LINK, name)
        image = (lambda: self._quorum.image) if exists else None
        source = SourceCluster(name, LinkSettings.of(settings), self._runtime, image)
        try:
            yield source
        except ClientError as problem:
            raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, f"The source does not answer: {problem}") from None
        finally:
            await source.close()

    async def _checked(self, name: str, settings: Mapping[str, str], before: Mapping[str, str]) -> None:
        """Raises `ApiError` if a link cannot have these settings."""
        check_link_name(name)
        wanted = LinkSettings.of(settings)
        image = self._quorum.proposed
        await self._runtime.in_thread(wanted.check_security)
        if wanted.sasl_mechanism == AWS_MSK_IAM and (older := self._older_nodes()):
            why = f"Broker {', '.join(map(str, older))} runs an older version without {AWS_MSK_IAM}: upgrade it first."
            raise ApiError(ErrorCode.UNSUPPORTED_VERSION, why)
        if wanted.writes == FORWARD and before.get("writes") != FORWARD and has_older_ids(image):
            first = "This cluster has producers whose ids the source may give out, too: set writes=forward later."
            if reason := why_not_forwarded(await self._homes.low_ids()) if image.features.get(LINKS) else first:
                raise ApiError(ErrorCode.POLICY_VIOLATION, reason)

    def _settings(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        return with_start_time(in_usual_case(fields["settings"]), self._runtime.clock.wall_ms())

    async def _plan(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Asks the source for its topics, and changes nothing."""
        name = str(fields["link_name"])
        settings = self._settings(fields)
        changes.create_link(self._quorum.proposed, name, settings)
        await self._checked(name, settings, {})
        async with self._source(name, settings) as source:
            return await survey(self._controller.ground(), self._nodes, name, source)

    async def _create(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        name = str(fields["link_name"])
        settings = self._settings(fields)
        await self._checked(name, settings, {})
        await self._controller.commit(
            lambda ground: (
                changes.create_link(ground.image, name, self._secrets.seal(settings))
                + facts.forget_facts(ground.image, name)
            )
        )
        return self._describe_now(name)

    async def _delete(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        name = str(fields["link_name"])
        description = self._describe_now(name)
        await self._controller.commit(
            lambda ground: (
                changes.delete_link(ground.image, name)
                + mark_differing(ground.image, name)
                + facts.forget_facts(ground.image, name)
            )
        )
        return description

    async def _alter(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        name = str(fields["link_name"])
        wanted = self._settings(fields)
        before = changes.link_settings(self._quorum.proposed, name)
        values = {key: value for key, value in wanted.items() if value is not None}
        if wanted.keys() != {changes.PAUSED}:
            after = self._secrets.open({key: value for key, value in before.items() if key not in wanted}) | values
            await self._checked(name, after, before)
            if values.get("writes") == FORWARD != before.get("writes"):
                await self._check_rights(name, after)
        sealed = dict.fromkeys(wanted) | self._secrets.seal(values)
        if not fields.get("plan"):
            await self._controller.commit(
                lambda ground: (
                    changes.alter_link(ground.image, name, sealed)
                    + (facts.forget_source(ground.image, name) if "bootstrap.servers" in wanted else [])
                )
            )
        return self._describe_now(name)

    async def _check_rights(self, name: str, settings: Mapping[str, str]) -> None:
        """Raises `ApiError` if the link's user lacks a right on one of its topics."""
        async with self._source(name, settings) as source:
            topics = list(filter(source.settings.follows, changes.mirrors_of(self._quorum.proposed, name)))
            answer = await source.metadata(topics, with_rights=True)
        for topic in answer.topics:
            if not topic.error_code and (lacks := missing_rights(topic, source.settings)):
                step = "Grant these permissions there, or leave the topic out with topics.exclude."
                raise ApiError(ErrorCode.POLICY_VIOLATION, f"{topic.name}: {lacks}. {step}")

    async def _refresh(self, fields: Mapping[str, Any]) -> Rows:
        name = str(fields["link_name"])
        image = self._quorum.proposed
        topics = sorted(set(map(str, fields["topics"])))
        async with self._source(name) as source:
            rows = await plan_refresh(image, name, topics, source, self._nodes, force=bool(fields.get("force")))
        if not fields.get("plan"):
            refuse_any({row["topic"]: row["problem"] for row in rows}, "deleted")
            await self._controller.commit(
                lambda ground: (
                    changes.refresh_topics(ground.image, image, topics)
                    + facts.forget_gaps(ground.image, name, topics)
                    + forget_results(ground.image, name, topics)
                )
            )
        return rows

    async def _promote(self, fields: Mapping[str, Any]) -> Rows:
        async with self._source(str(fields["link_name"])) as source:
            return await self._homes.promote(fields, source)

    async def _stale(self, fields: Mapping[str, Any]) -> None:
        report = parse(fields, _MirrorProblem)
        await self._controller.commit(lambda ground: changes.mark_stale(ground.image, report.topic, report.reason))

    async def _stop(self, fields: Mapping[str, Any]) -> None:
        report = parse(fields, _MirrorProblem)
        await self._controller.commit(
            lambda ground: changes.stop_mirror(ground.image, report.topic, MirrorState.DIVERGED, report.reason)
        )

    async def _raise(self, fields: Mapping[str, Any]) -> None:
        least = {(topic_id, index): epoch for topic_id, index, epoch in parse(fields, _LeastEpochs).epochs}
        await self._controller.commit(lambda ground: changes.raise_epochs(ground.image, least))
