"""Validates each step of a plan with the cluster, describes the steps, and executes them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Final

from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.contract.cures import UnreadWarning
from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.topics import DeclaredChange, NewTopic
from sprawl.cluster.metadata.own_settings import PROTECTION, OwnTopicSettings
from sprawl.operations.access.acls import Rule, check_meant, create_entries, delete_acls
from sprawl.operations.access.users import alter_quota
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import alter_settings
from sprawl.operations.declared.cluster_state import state_for
from sprawl.operations.declared.own_rights import StepOrder, check_may_change_acls, in_order, restricted_caller
from sprawl.operations.declared.plan import (
    AclStep,
    CreateTopicStep,
    DeleteTopicStep,
    PartitionsStep,
    PlanStep,
    ReplicasStep,
    SettingsStep,
    only_removes,
    steps,
    unread_place,
)
from sprawl.operations.declared.state import DeclaredKind, DeclaredState, DeclaringFiles, Settings
from sprawl.operations.errors import CONFLICT, DENIED, PARTIAL, ClusterRefusedError, NoAnswerError
from sprawl.operations.groups.unread import TopicReaders
from sprawl.operations.topics.partitions import set_replicas
from sprawl.operations.topics.retention_changes import DELETING_SETTINGS, record_losses
from sprawl.operations.topics.topics import add_partitions, create_topic, delete_topics, plan_delete, undo_notes

_KEYS_MOVE: Final = (
    "most keys will map to a different partition, so their records may be consumed out of order, and compaction will "
    "keep a value in both partitions"
)
_MOVES_SHOWN: Final = "`sprawl-admin partition moves` shows the progress"
_NEEDS_PRUNE: Final = "not in the files; --prune removes it"


class FilePlan:
    """The plan for applying files to a cluster. Call `check`, and then `carry_out`."""

    def __init__(self, cluster: ClusterQueries, files: DeclaringFiles, *, prune: bool, host: str | None) -> None:
        """Without `prune`, the plan removes nothing. `host` is the caller's address, for ACLs that name one."""
        self._cluster = cluster
        self._readers = TopicReaders(cluster)
        self._files = files
        self._prune = prune
        self._host = host
        self._present = DeclaredState()
        self._order = StepOrder()
        self._changes_acls = False
        self.lockout = ""
        """Describes the caller's own permissions that the plan revokes; empty if there are none."""

    async def check(self) -> list[DeclaredChange]:
        """Returns all differences. Raises `ClusterRefusedError` with each step that the cluster would reject."""
        cluster = self._cluster
        self._present = await cluster.with_retries(partial(state_for, cluster, self._files), only_reads=True)
        differences = list(steps(self._files, self._present))
        await self._put_in_order([step for step in differences if not self._why_kept(step)])
        unchecked = set(map(id, self._order.awaiting_rights))
        changes: list[DeclaredChange] = []
        refusals: list[ClusterRefusedError] = []
        for step in differences:
            try:
                if not self._why_kept(step) and id(step) not in unchecked:
                    await cluster.with_retries(partial(self._take, step, only_check=True), only_reads=True)
                changes += await self._changes(step)
            except NoAnswerError:
                raise
            except ClusterRefusedError as refusal:
                refusals.append(ClusterRefusedError(self._placed(step, refusal), refusal.exit_code))
        if refusals:
            raise ClusterRefusedError("\n".join([*map(str, refusals), "nothing was changed"]), refusals[0].exit_code)
        return changes

    def _why_kept(self, step: PlanStep) -> str | None:
        """Returns the reason why the plan leaves a step out; None if it takes the step."""
        if not only_removes(step):
            return None
        if place := unread_place(self._files, step):
            return f"not declared in the files that were read, but possibly in the skipped {place}"
        return None if self._prune else _NEEDS_PRUNE

    async def _put_in_order(self, taken: Sequence[PlanStep]) -> None:
        self._changes_acls = any(isinstance(step, AclStep) for step in taken)
        ask_caller = partial(restricted_caller, self._cluster, self._host)
        caller = await self._cluster.with_retries(ask_caller, only_reads=True) if self._changes_acls else None
        self._order = in_order(taken, self._files, self._present.acls, caller)
        if caller is not None and self._order.ended_rights:
            self.lockout = (
                f"the plan revokes permissions that you ({caller.principal}) need in order to apply these files: "
                f"{some_names(self._order.ended_rights)}. Grant the permissions in the files, or add --allow-lockout"
            )

    async def carry_out(self, *, allow_lockout: bool) -> None:
        """Executes the plan.

        It stops at the first error, because later steps may rely on this one. Raises `ClusterRefusedError`.
        """
        if self.lockout and not allow_lockout:
            raise ClusterRefusedError(f"{self.lockout}; nothing was changed", CONFLICT)
        if self._changes_acls:
            await self._cluster.with_retries(partial(check_may_change_acls, self._cluster), only_reads=True)
        for number, request in enumerate(self._order.requests):
            try:
                await self._cluster.with_retries(partial(self._send, request))
            except ClusterRefusedError as refusal:
                reason = self._placed(request, refusal) if isinstance(request, PlanStep) else refusal
                message = f"{reason}; the plan stopped here. Run the same command again to continue"
                raise ClusterRefusedError(message, PARTIAL if number else refusal.exit_code) from None
        if not self.lockout:
            await self._cluster.with_retries(self._confirm, only_reads=True)

    async def _send(self, request: PlanStep | Sequence[AclStep]) -> None:
        if isinstance(request, PlanStep):
            try:
                await self._take(request, only_check=False)
            except ClusterRefusedError as refusal:  # a broker may not have the new ACLs yet
                refusal.retriable |= refusal.exit_code == DENIED and request in self._order.awaiting_rights
                raise
        elif request[0].is_wanted:
            await create_entries(self._cluster, [step.entry for step in request])
        else:
            await delete_acls(self._cluster, [Rule.of(step.entry) for step in request], execute=True)

    async def _confirm(self) -> None:
        """Verifies that the broker reports all changes, so that a subsequent check passes.

        Until then, it raises a retriable `ClusterRefusedError`.
        """
        for step in steps(self._files, await state_for(self._cluster, self._files)):
            if not self._why_kept(step):
                message = f"all steps were accepted, but {step.kind} {step.name} still differs from the files"
                raise ClusterRefusedError(message, PARTIAL, retriable=True)

    def _placed(self, step: PlanStep, refusal: ClusterRefusedError) -> str:
        place = self._files.places.get((step.kind, step.name))
        return f"{place}: {refusal}" if place else str(refusal)

    async def _take(self, step: PlanStep, *, only_check: bool) -> None:
        cluster, name = self._cluster, step.name
        match step:
            case CreateTopicStep(topic=topic) if not (only_check and self._awaits_target(topic.settings)):
                new = NewTopic(name, topic.partitions or -1, topic.replicas or -1, topic.settings)
                await create_topic(cluster, new, only_check=only_check)
            case PartitionsStep(present=present, wanted=wanted):
                if wanted < present:
                    reason = (
                        f"{name} has {counted(present, 'partition')}, and the partition count cannot be reduced: "
                        "declare "
                        f"{counted(present, 'partition')} in the file"
                    )
                    raise ClusterRefusedError(reason, CONFLICT)
                await add_partitions(cluster, name, wanted, only_check=only_check)
            case ReplicasStep():
                await set_replicas(cluster, name, step.wanted, execute=not only_check)
            case SettingsStep() if not (only_check and self._awaits_target(step.changed)):
                await self._alter(step, only_check=only_check)
            case AclStep(entry=entry, is_wanted=True) if entry not in self._files.verbatim_acls:
                check_meant(entry)
            case DeleteTopicStep() if not only_check:
                await delete_topics(cluster, [name])

    def _awaits_target(self, settings: Settings) -> bool:
        """Returns True for a delay topic that the cluster can check only once the plan has created its target."""
        target = settings.get(DELIVER_TO)
        return target in self._files.topics and target not in self._present.topics

    async def _alter(self, step: SettingsStep, *, only_check: bool) -> None:
        changes: dict[str, str | None] = {**step.changed, **dict.fromkeys(step.removed if self._prune else ())}
        if step.kind is DeclaredKind.QUOTA:
            quota = self._files.quotas.get(step.name) or self._present.quotas[step.name]
            limits = {key: None if text is None else float(text) for key, text in changes.items()}
            await alter_quota(self._cluster, quota.clients, limits, only_check=only_check)
        else:
            await alter_settings(self._cluster, step.kind, step.name, changes, only_check=only_check)

    async def _changes(self, step: PlanStep) -> list[DeclaredChange]:
        change = partial(DeclaredChange, step.name, step.kind)
        match step:
            case CreateTopicStep(topic=topic):
                named = {"partitions": topic.partitions, "replicas": topic.replicas, **topic.settings}
                wanted = " ".join(f"{key}={value}" for key, value in named.items() if value is not None)
                return [change("create", wanted=wanted or None)]
            case PartitionsStep():
                note = _remarks(await self._readers.before_more_partitions(step.name), _KEYS_MOVE)
                return [change("alter", "partitions", str(step.present), str(step.wanted), note)]
            case ReplicasStep():
                counts = str(step.present or "mixed"), str(step.wanted)
                if step.deletes_copies and not self._prune:
                    return [
                        change(
                            "keep",
                            "replicas",
                            *counts,
                            "more replicas than in the files; --prune removes the extra replicas",
                        )
                    ]
                note = "replicas are deleted" if step.deletes_copies else _MOVES_SHOWN
                return [change("alter", "replicas", *counts, note)]
            case SettingsStep():
                return [row async for row in self._setting_changes(step)]
            case AclStep(is_wanted=True):
                return [change("create")]
            case AclStep() if not self._why_kept(step):
                covers_all = "User:" in self._files.claimed[DeclaredKind.ACL]
                return [change("delete", note="the files claim the ACLs of all principals" if covers_all else None)]
            case DeleteTopicStep() if not self._why_kept(step):
                (deletion,) = await plan_delete(self._cluster, [step.name])
                records = f"{'at least ' if deletion.without_leader else ''}{deletion.records} records"
                undoing = await undo_notes(self._cluster, [step.name])
                note = _remarks(await self._readers.before_deletion(step.name), *undoing)
                return [change("delete", present=records, note=note)]
        return [change("keep", note=self._why_kept(step) or "")]

    async def _setting_changes(self, step: SettingsStep) -> AsyncIterator[DeclaredChange]:
        change = partial(DeclaredChange, step.name, step.kind)
        for key in (*step.changed, *step.removed):
            note = await self._consequence(step, key) if step.kind is DeclaredKind.TOPIC else None
            if key in step.changed:
                yield change("alter", key, step.present.get(key), step.changed[key], note)
            elif self._prune and not self._why_kept(step):
                yield change("delete", key, step.present[key], note=note)
            else:
                yield change("keep", key, step.present[key], note=self._why_kept(step) or _NEEDS_PRUNE)

    async def _consequence(self, step: SettingsStep, key: str) -> str | None:
        """Describes any surprising consequence of a changed topic setting."""
        if key in DELETING_SETTINGS:
            change = {key: step.changed.get(key)}
            losses = await record_losses(self._cluster, "topic", step.name, change)
            unread = await self._readers.before_settings(step.name, change)
            return _remarks(unread, "changing this setting may delete records", *losses)
        if key == PROTECTION and OwnTopicSettings.described(step.present).protection:
            return "this ends the topic's delete protection"
        if key.endswith(".throttled.replicas") and key in step.present and self._present.topics[step.name].is_moving:
            return "this removes the throttle from a running reassignment of the topic"
        return None


def _remarks(unread: Sequence[UnreadWarning], *notes: str) -> str:
    return "; ".join([*notes, *(warning.message for warning in unread)])
