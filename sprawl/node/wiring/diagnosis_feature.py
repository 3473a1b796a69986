"""Provides other brokers with this broker's active alerts, and with the diagnoses of the groups that it coordinates."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from sprawl.base.contract.alerts import ALERTS, Alert
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.groups import MEMBER_CHANGES, OneGroup
from sprawl.base.contract.verdicts import VERDICTS, GroupMemberChange, Verdict, VerdictKind, VerdictQuery
from sprawl.base.reporting.alerts import AlertState
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import (
    CLUSTER,
    Operation,
    Requester,
    Resource,
    check_access,
    group,
    topic,
    transaction,
)
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature


class DiagnosisFeature(NodeFeature):
    """Keeps the results of the latest poll of `node/collectors/watch.py`."""

    def __init__(self, node: NodeParts, metadata: MetadataFeature) -> None:
        self._clock = node.runtime.clock
        self._authorizer = metadata.authorizer
        self._old_rights = metadata.old_rights
        self.alerts: Sequence[AlertState] = ()
        self.verdicts: Sequence[Verdict] = ()
        self.member_changes: Callable[[str], list[GroupMemberChange]] = lambda _: []
        self.diagnose_on_demand: Callable[[str], Awaitable[None]] | None = None
        """Updates `verdicts` if a group is not monitored, or if offsets were reset since the latest poll."""
        metadata.calls.serve(MEMBER_CHANGES, self._member_changes)
        metadata.calls.serve(ALERTS, self._firing)
        metadata.calls.serve(VERDICTS, self._visible_verdicts)

    async def _member_changes(self, requester: Requester, query: OneGroup) -> list[GroupMemberChange]:
        check_access(self._authorizer, requester, Operation.DESCRIBE, group(query.group))
        return self.member_changes(query.group)

    async def _firing(self, requester: Requester, _: NoQuery) -> list[Alert]:
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        now = self._clock.monotonic()
        return [with_fields(state.alert, for_seconds=round(now - state.since, 3)) for state in self.alerts]

    async def _visible_verdicts(self, requester: Requester, query: VerdictQuery) -> list[Verdict]:
        """Returns the verdicts on the groups and topics that the requester may describe."""

        def may(operation: Operation, resource: Resource) -> bool:
            return self._authorizer.authorize(requester, operation, resource, quiet=True)

        if query.group is not None and self.diagnose_on_demand and may(Operation.DESCRIBE, group(query.group)):
            await self.diagnose_on_demand(query.group)

        visible = []
        has_old_rights = self._old_rights.apply_to(requester)
        async for verdict in cooperatively(
            verdict for verdict in self.verdicts if query.group in (None, verdict.group)
        ):
            if not may(Operation.DESCRIBE, group(verdict.group)) or not may(Operation.DESCRIBE, topic(verdict.topic)):
                continue
            if verdict.key is not None and (has_old_rights or not may(Operation.READ, topic(verdict.topic))):
                verdict = with_fields(verdict, key=None)
            if verdict.transactional_id and not may(Operation.DESCRIBE, transaction(verdict.transactional_id)):
                causes = tuple(
                    with_fields(cause, command=None) if cause.kind is VerdictKind.OPEN_TRANSACTION else cause
                    for cause in verdict.causes
                )
                verdict = with_fields(verdict, transactional_id=None, command=None, causes=causes)
            visible.append(verdict)
        return visible
