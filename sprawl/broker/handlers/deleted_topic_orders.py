"""Lists, undeletes, purges and expires deleted topics, on the active controller.

An undelete has three steps, so that no broker frees a log that it has confirmed:

1. Mark the topic as being restored in the metadata.
2. Ask all active brokers for their retained logs. A broker responds once it has applied the mark.
3. Commit the topic if the mark still belongs to this attempt. Otherwise remove the mark.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final
from uuid import UUID

from msgspec import UNSET

from sprawl.base.config.http_settings import MaskedField
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.deleted_topics import (
    KEPT_LOGS,
    KeptLog,
    KeptLogsQuery,
    KeptTopic,
    KeptTopics,
    UndeletedTopic,
    UndeleteQuery,
)
from sprawl.base.contract.topics import OneTopic
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access, may_see_topic, topic
from sprawl.base.security.name_protection import NameProtection, ProtectionLoss, explain_losses
from sprawl.base.wire.client import ClientError
from sprawl.broker.events.event_log import Audit
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.controller.undeletion import (
    RetainedLogs,
    Undeletion,
    admit_undeleted,
    check_can_undelete,
    missing_partitions,
    restorable_replica_sets,
    topic_to_replace,
    undelete,
)
from sprawl.cluster.metadata.deleted_topics import (
    DeletedTopic,
    deleted_topics,
    find_deleted,
    mark_undelete_attempt,
    remove_marker,
)
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_MAX_KEPT: Final = 10_000
"""Maximum deleted topics in the metadata. Beyond it, the oldest are purged early."""
_TEND_SECONDS: Final = 2.0
_DESCRIBED_AT_ONCE: Final = 16


class DeletedTopicOrders:
    def __init__(
        self,
        quorum: MetadataQuorum,
        controller: Controller,
        runtime: Runtime,
        authorizer: Authorizer,
        audit: Audit,
        calls: NodeCalls,
        tier_bytes: Callable[[UUID, int], int],
    ) -> None:
        """Creates the service. `tier_bytes` returns the size of a partition's segments in the cloud tier."""
        self._quorum = quorum
        self._controller = controller
        self._runtime = runtime
        self._authorizer = authorizer
        self._audit = audit
        self._calls = calls
        self._tier_bytes = tier_bytes
        self._attempts: set[str] = set()
        """Undeletions that run on this node."""
        self._idle_version: tuple[int, int] | None = None
        """The controller epoch and committed `maps_version` of the last scan, unless it found an undelete attempt."""
        self._earliest_ms = 0
        """Time of the earliest deletion in that scan."""

    async def describe(self, requester: Requester, _: NoQuery) -> KeptTopics:
        """Returns the deleted topics that the requester may see, the newest first, and the silent nodes."""
        image = self._quorum.image
        visible = [deleted async for deleted in cooperatively(deleted_topics(image)) if self._sees(requester, deleted)]
        if not visible:
            return KeptTopics([], [])
        logs = await self._ask_nodes(image, None)
        rows = [
            self._row(image, deleted, _holdings(logs, deleted.id))
            async for deleted in cooperatively(reversed(visible), _DESCRIBED_AT_ONCE)
        ]
        return KeptTopics(rows, sorted(image.brokers.keys() - logs.keys()))

    def _row(self, image: MetadataImage, deleted: DeletedTopic, holdings: RetainedLogs) -> KeptTopic:
        kept_until = deleted.deleted_ms + self._controller.context().broker.sprawl_deleted_topic_retention_ms
        tiered = range(deleted.partition_count) if deleted.settings.is_tiered else ()
        return KeptTopic(
            name=deleted.name,
            id=deleted.id,
            partitions=deleted.partition_count,
            deleted=deleted.deleted_ms,
            left_ms=0 if deleted.obstacle else max(0, kept_until - self._runtime.clock.agreed_ms()),
            disk_bytes=sum(kept.size_bytes for logs in holdings.values() for kept in logs.values()),
            tier_bytes=sum(self._tier_bytes(deleted.id, index) for index in tiered),
            copies=restorable_replica_sets(deleted, holdings),
            problem=deleted.obstacle or missing_partitions(image, deleted, holdings),
        )

    async def undelete(self, requester: Requester, query: UndeleteQuery) -> UndeletedTopic:
        """Restores the `topic` with this name or id, under its own name or a `new_name`.

        `replace`: see `Undeletion`. Raises `ApiError`.
        """
        deleted = await self._find(requester, query.topic)
        name = query.new_name or deleted.name
        self._check_may_undelete(requester, deleted, name)
        wanted = Undeletion(name, bool(query.replace))
        image = self._quorum.image
        check_can_undelete(image, deleted, name)
        replaced = self._to_replace(requester, self._controller.context(), deleted, wanted)
        losses = self._protection_losses(requester, deleted.name, name)
        if losses and not query.drop_protection:
            raise ApiError(ErrorCode.POLICY_VIOLATION, explain_losses(deleted.name, name, losses))
        if query.plan:
            holdings = _holdings(await self._ask_nodes(image, deleted.id), deleted.id)
            undelete(self._controller.context(), deleted, wanted, holdings, self._runtime.clock.agreed_ms())
        else:
            replaced = await self._bring_back(requester, deleted.id, wanted)
            log.info("topic %s: undeleted as %s", deleted.name, name)
            if replaced is not None:
                self._audit.done(requester, "topics-deleted", [name])
            self._audit.done(
                requester, "topics-undeleted", [name if name == deleted.name else f"{deleted.name} as {name}"]
            )
        warnings = _warnings(replaced, is_plan=query.plan)
        warnings += admit_undeleted(self._controller.context(), deleted, name).report
        warnings += [loss.description for loss in losses]
        replaced_id = UNSET if replaced is None else replaced.id
        return UndeletedTopic(name, deleted.id, deleted.partition_count, deleted.deleted_ms, warnings, replaced_id)

    def _check_may_undelete(self, requester: Requester, deleted: DeletedTopic, name: str) -> None:
        """Checks the permissions for an undelete.

        A new name needs permissions on both names, because the records move.
        """
        check_access(self._authorizer, requester, Operation.READ, topic(deleted.name))
        if not self._authorizer.authorize(requester, Operation.CREATE, CLUSTER, quiet=True):
            check_access(self._authorizer, requester, Operation.CREATE, topic(name))
        if name == deleted.name:
            return
        self._check_may_delete(requester, deleted.name)
        check_access(self._authorizer, requester, Operation.WRITE, topic(name))
        masks = map(MaskedField.parse, self._controller.context().broker.sprawl_masked_fields)
        sees_unmasked = self._authorizer.authorize(requester, Operation.ALTER, topic(name), quiet=True)
        if any(mask.is_in(deleted.name) and (sees_unmasked or not mask.is_in(name)) for mask in masks):
            # a new name escapes the mask
            check_access(self._authorizer, requester, Operation.ALTER, topic(deleted.name))

    def _protection_losses(self, requester: Requester, old: str, new: str) -> list[ProtectionLoss]:
        """Lists the protections that an undelete would lose, limited to rules that the requester may describe."""

        def may(operation: Operation) -> bool:
            return self._authorizer.authorize(requester, operation, CLUSTER, quiet=True)

        if old == new:
            return []
        context = self._controller.context()
        acls = list(context.image.security.acls.values()) if context.broker.has_authorizer else []
        protection = NameProtection(
            context.broker.sprawl_masked_fields, acls, context.broker.allow_everyone_if_no_acl_found
        )
        mask_losses, acl_losses = protection.mask_losses(old, new), protection.acl_losses(old, new)
        if not may(Operation.DESCRIBE_CONFIGS):
            mask_losses = [ProtectionLoss(loss.description) for loss in mask_losses]
        if acl_losses and not may(Operation.DESCRIBE):
            acl_losses = [ProtectionLoss(f"ACLs restrict {old} more than {new}")]
        return mask_losses + acl_losses

    def _check_may_delete(self, requester: Requester, name: str) -> None:
        if not self._authorizer.authorize(requester, Operation.DELETE, CLUSTER, quiet=True):
            check_access(self._authorizer, requester, Operation.DELETE, topic(name))

    def _to_replace(
        self, requester: Requester, context: DecisionContext, deleted: DeletedTopic, wanted: Undeletion
    ) -> TopicImage | None:
        """Returns the topic that an undelete would replace, if any, and authorizes its deletion. Raises `ApiError`."""
        newcomer = topic_to_replace(context, deleted, wanted)
        if newcomer is not None:
            self._check_may_delete(requester, newcomer.name)
        return newcomer

    async def _bring_back(self, requester: Requester, topic_id: UUID, wanted: Undeletion) -> TopicImage | None:
        """Restores the topic, and returns any topic that it replaced. Raises `ApiError`."""
        replaced: TopicImage | None = None
        attempt = self._runtime.token_bytes(8).hex()
        self._attempts.add(attempt)
        try:
            marked = await self._controller.commit(partial(_mark, topic_id, attempt))
            holdings = _holdings(await self._ask_nodes(marked, topic_id), topic_id)

            def decide(context: DecisionContext) -> list[MetadataRecord]:
                nonlocal replaced
                deleted = find_deleted(context.image, topic_id)
                if deleted is None or deleted.returning != attempt:
                    raise _changed_meanwhile()
                unchanged = {node: logs for node, logs in holdings.items() if _is_same_run(marked, context.image, node)}
                replaced = self._to_replace(requester, context, deleted, wanted)  # a producer may just have created it
                return undelete(context, deleted, wanted, unchanged, self._runtime.clock.agreed_ms())

            await self._controller.commit(decide)
            return replaced
        finally:
            self._attempts.discard(attempt)  # `run` removes the mark of a failed attempt

    async def purge(self, requester: Requester, query: OneTopic) -> None:
        """Permanently deletes the `topic` with this name or id. Raises `ApiError`."""
        deleted = await self._find(requester, query.topic)
        self._check_may_delete(requester, deleted.name)
        await self._controller.commit(partial(_purge, deleted.id))
        self._audit.done(requester, "topics-purged", [deleted.name])

    async def _find(self, requester: Requester, name_or_id: str) -> DeletedTopic:
        """Looks up a deleted topic that the requester may describe. Raises `ApiError`."""
        matches = [
            deleted
            async for deleted in cooperatively(deleted_topics(self._quorum.image))
            if name_or_id in (deleted.name, str(deleted.id)) and self._sees(requester, deleted)
        ]
        if not matches:
            raise ApiError(
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
                f"Deleted topic '{name_or_id}' was not found, or {requester.principal} is not authorized to describe "
                "it: see `topic list --deleted`.",
            )
        if len(matches) > 1:
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"{len(matches)} deleted topics are named '{name_or_id}': specify one by its ID from `topic list "
                "--deleted`.",
            )
        return matches[0]

    def _sees(self, requester: Requester, deleted: DeletedTopic) -> bool:
        return may_see_topic(self._authorizer, requester, deleted.name)

    async def _ask_nodes(self, image: MetadataImage, topic_id: UUID | None) -> dict[int, dict[UUID, list[KeptLog]]]:
        """Returns the kept logs by node and topic, without nodes that did not answer."""
        logs: dict[int, dict[UUID, list[KeptLog]]] = {}

        async def ask(node: int) -> None:
            try:
                answer = await self._calls.ask_node(node, KEPT_LOGS, KeptLogsQuery(image.offset, topic_id))
            except (ApiError, ClientError, TimeoutError) as problem:
                log.warning(
                    "broker %d did not report its logs of deleted topics: %s", node, str(problem) or repr(problem)
                )
                return
            by_topic = logs[node] = defaultdict(list)
            for kept in answer:
                by_topic[kept.topic_id].append(kept)

        await asyncio.gather(*(ask(broker.id) for broker in image.brokers.values() if broker.active))
        return logs

    async def run(self) -> None:
        """Expires deleted topics whenever this broker is the controller, until it stops."""
        while True:
            await self._quorum.until(lambda image: any(deleted_topics(image)))
            await sleep(_TEND_SECONDS)
            try:
                if self._quorum.is_active_controller:
                    await self._tend()
            except ApiError as problem:
                log.warning("cannot purge expired deleted topics, retrying: %s", problem)

    async def _tend(self) -> None:
        """Purges topics whose time is over, and removes the marks of failed attempts. Raises `ApiError`."""
        image = self._quorum.proposed
        version = (self._quorum.epoch, self._quorum.image.maps_version)
        oldest_ms = (
            self._runtime.clock.expiry_ms() - self._controller.context().broker.sprawl_deleted_topic_retention_ms
        )
        if version == self._idle_version and oldest_ms < self._earliest_ms:
            return
        all_deleted = [deleted async for deleted in cooperatively(deleted_topics(image))]
        self._earliest_ms = min((deleted.deleted_ms for deleted in all_deleted), default=0)
        async for number, deleted in cooperatively(enumerate(all_deleted)):
            if find_deleted(self._quorum.proposed, deleted.id) != deleted or deleted.returning in self._attempts:
                continue
            if deleted.returning:
                await self._controller.commit(partial(_mark, deleted.id, None))
            elif deleted.deleted_ms <= oldest_ms or number < len(all_deleted) - _MAX_KEPT:
                await self._controller.commit(partial(_purge, deleted.id))
                log.info("topic %s: can no longer be undeleted", deleted.name)
        self._idle_version = None if any(deleted.returning for deleted in all_deleted) else version


def _holdings(logs: Mapping[int, Mapping[UUID, Sequence[KeptLog]]], topic_id: UUID) -> RetainedLogs:
    return {node: {kept.partition: kept for kept in by_topic.get(topic_id, ())} for node, by_topic in logs.items()}


def _mark(topic_id: UUID, attempt: str | None, context: DecisionContext) -> list[MetadataRecord]:
    if find_deleted(context.image, topic_id) is None:
        raise _changed_meanwhile()
    return mark_undelete_attempt(topic_id, attempt)


def _purge(topic_id: UUID, context: DecisionContext) -> list[MetadataRecord]:
    deleted = find_deleted(context.image, topic_id)
    if deleted is None:
        raise _changed_meanwhile()
    return remove_marker(deleted)


def _changed_meanwhile() -> ApiError:
    message = "Another request has already started to undelete or purge the topic: see `topic list --deleted`."
    return ApiError(ErrorCode.REASSIGNMENT_IN_PROGRESS, message)


def _is_same_run(before: MetadataImage, now: MetadataImage, node: int) -> bool:
    """Returns False if the node is not active, or has restarted, perhaps with another disk."""
    broker = now.brokers.get(node)
    return broker is not None and broker.active and broker.epoch == before.brokers[node].epoch


def _warnings(replaced: TopicImage | None, *, is_plan: bool) -> list[str]:
    """Returns what the operator has to do after the undeletion."""
    warnings = []
    if replaced is not None:
        warnings.append(
            f"the existing topic {replaced.name} {'will be' if is_plan else 'was'} deleted to free its name: "
            f"to restore it with its records, undelete it under another name (its ID is {replaced.id})"
        )
    return warnings
