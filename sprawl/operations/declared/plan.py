"""Compares files with a cluster, and lists the steps that reconcile the cluster. It does no I/O.

A step that takes something away is a removal. Resetting a setting that the file does not declare is a removal too,
because the default that replaces it may delete records.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from decimal import Decimal, InvalidOperation
from typing import Final

from sprawl.base.config.delays import DELIVER_TO, KEY_CHECK
from sprawl.base.security.acl import AclEntry, Permission
from sprawl.cluster.controller.topic_rules.delays import DELAY_TOPIC_SETTINGS
from sprawl.operations.declared.state import DeclaredKind, DeclaredState, DeclaredTopic, DeclaringFiles, Settings

_DISKLESS_SETTINGS: Final = {"diskless.enable": "true", "remote.storage.enable": "true"}


@dataclass(frozen=True, slots=True)
class PlanStep:
    kind: DeclaredKind
    name: str


@dataclass(frozen=True, slots=True)
class CreateTopicStep(PlanStep):
    topic: DeclaredTopic


@dataclass(frozen=True, slots=True)
class DeleteTopicStep(PlanStep):
    pass


@dataclass(frozen=True, slots=True)
class PartitionsStep(PlanStep):
    present: int
    wanted: int


@dataclass(frozen=True, slots=True)
class ReplicasStep(PlanStep):
    present: int | None
    wanted: int
    deletes_copies: bool


@dataclass(frozen=True, slots=True)
class SettingsStep(PlanStep):
    """Changes the settings of a topic or group, or the limits of a quota, in one request."""

    present: Settings
    changed: Settings
    removed: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class AclStep(PlanStep):
    entry: AclEntry
    is_wanted: bool


def only_removes(step: PlanStep) -> bool:
    match step:
        case SettingsStep():
            return not step.changed
        case ReplicasStep():
            return step.deletes_copies
        case AclStep():
            return not step.is_wanted
    return isinstance(step, DeleteTopicStep)


def unread_place(files: DeclaringFiles, step: PlanStep) -> str | None:
    """Returns the skipped document that might list what a claim would remove."""
    if isinstance(step, AclStep):
        is_listed = step.is_wanted or step.entry.principal in files.users
    else:
        is_listed = (step.kind, step.name) in files.places
    return None if is_listed else files.unread.get(step.kind)


def steps(files: DeclaringFiles, cluster: DeclaredState) -> Iterator[PlanStep]:
    """Yields the steps in an order that works: a delay topic follows its target, and deletions come last."""
    for name, topic in sorted(files.topics.items(), key=lambda entry: DELIVER_TO in entry[1].settings):
        target = files.topics.get(topic.settings.get(DELIVER_TO, ""))
        if target is not None and target.partitions == topic.partitions:
            topic = replace(topic, partitions=None)  # a delay topic grows with its target
        yield from _topic_steps(name, topic, cluster.topics.get(name))
    for name in files.groups | cluster.groups:
        if name in files.groups or files.claims(DeclaredKind.GROUP, name):
            yield from _settings_steps(
                DeclaredKind.GROUP, name, files.groups.get(name, {}), cluster.groups.get(name, {})
            )
    for name in files.quotas | cluster.quotas:
        if name in files.quotas or files.claims(DeclaredKind.QUOTA, name):
            wanted, present = (
                state.quotas[name].settings if name in state.quotas else {} for state in (files, cluster)
            )
            yield from _settings_steps(DeclaredKind.QUOTA, name, wanted, present)
    yield from _acl_steps(files, cluster)
    for name in cluster.topics:
        if name not in files.topics and files.claims(DeclaredKind.TOPIC, name):
            yield DeleteTopicStep(DeclaredKind.TOPIC, name)


def _topic_steps(name: str, wanted: DeclaredTopic, present: DeclaredTopic | None) -> Iterator[PlanStep]:
    if present is None:
        yield CreateTopicStep(DeclaredKind.TOPIC, name, wanted)
        return
    assert present.partitions is not None, "a cluster knows the number"
    if present.is_internal:  # the cluster adds replicas and settings itself
        widens = wanted.replicas is not None and wanted.replicas > present.max_replicas
        settings = {**present.settings, **wanted.settings}
        wanted = replace(wanted, replicas=wanted.replicas if widens else None, settings=settings)
    if wanted.partitions is not None and wanted.partitions != present.partitions:
        yield PartitionsStep(DeclaredKind.TOPIC, name, present.partitions, wanted.partitions)
    if wanted.replicas is not None and wanted.replicas != present.replicas:
        yield ReplicasStep(
            DeclaredKind.TOPIC, name, present.replicas, wanted.replicas, wanted.replicas < present.max_replicas
        )
    yield from _settings_steps(
        DeclaredKind.TOPIC, name, {**_implied(present.settings, wanted.settings), **wanted.settings}, present.settings
    )


def _implied(present: Settings, wanted: Settings) -> Settings:
    """Returns the settings that the cluster has added for this kind of topic. A file need not list them."""
    implied = DELAY_TOPIC_SETTINGS | {KEY_CHECK: "true"} if DELIVER_TO in present else {}
    if "remote.log.delete.on.disable" not in wanted:  # without it, no topic can leave the tier
        implied["remote.storage.enable"] = "true"
    if present.get("diskless.enable") == "true":
        implied |= _DISKLESS_SETTINGS
    return {key: text for key, text in implied.items() if present.get(key) == text}


def _acl_steps(files: DeclaringFiles, cluster: DeclaredState) -> Iterator[AclStep]:
    """Adds denials first and removes them last, so that no principal gains permissions between two steps."""
    wanted, present = set(files.acls), set(cluster.acls)
    for entry in sorted(wanted - present, key=lambda entry: (entry.permission is not Permission.DENY, str(entry))):
        yield AclStep(DeclaredKind.ACL, str(entry), entry, is_wanted=True)
    for entry in sorted(present - wanted, key=lambda entry: (entry.permission is Permission.DENY, str(entry))):
        if files.claims(DeclaredKind.ACL, entry.principal):
            yield AclStep(DeclaredKind.ACL, str(entry), entry, is_wanted=False)


def _settings_steps(kind: DeclaredKind, name: str, wanted: Settings, present: Settings) -> Iterator[SettingsStep]:
    changed = {
        key: text for key, text in wanted.items() if key not in present or _meaning(text) != _meaning(present[key])
    }
    removed = tuple(key for key in present if key not in wanted)
    if changed or removed:
        yield SettingsStep(kind, name, present, changed, removed)


def _meaning(text: str) -> object:
    """Normalizes a value for comparison, because brokers report values in their own spelling."""
    try:
        number = Decimal(text)
    except InvalidOperation:
        items = [item.strip() for item in text.split(",")]
        return [item.lower() if item.lower() in ("true", "false") else item for item in items]
    return number if number.is_finite() else text
