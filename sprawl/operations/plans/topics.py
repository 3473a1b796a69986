"""Plans for topics and their dead letters."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.partitions import ReplicaPlan
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.contract.topics import NewTopic, PlannedDeletion
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import setting_of
from sprawl.operations.errors import DENIED, ClusterRefusedError
from sprawl.operations.offsets import leaders_of
from sprawl.operations.plans.details import limited
from sprawl.operations.topics.topics import add_partitions, create_topic, undo_notes
from sprawl_protocol.errors import ErrorCode

if TYPE_CHECKING:
    from sprawl.base.contract.deleted_topics import UndeletedTopic
    from sprawl.base.contract.deliveries import DueRecords, ReturnedLetter
    from sprawl.operations.groups.unread import TopicReaders


def topic_readers(cluster: ClusterQueries) -> TopicReaders:
    from sprawl.operations.groups.unread import TopicReaders  # most topic commands need no code of groups

    return TopicReaders(cluster)


async def creation_plan(cluster: ClusterQueries, topic: NewTopic) -> ActionPlan:
    created = await create_topic(cluster, topic, only_check=True)
    settings = [f"{name}: {value}" for name, value in topic.settings.items()]
    return ActionPlan([f"Partitions: {created.partitions}, replication factor: {created.replicas}", *settings])


async def deletion_plan(cluster: ClusterQueries, topics: Sequence[PlannedDeletion]) -> ActionPlan:
    """Describes the result of `plan_delete`."""
    await _reject_if_deletion_is_disabled(cluster)

    effects = []
    for topic in topics:
        size = f"{counted(topic.partitions, 'partition')} with {counted(topic.records, 'record')}"
        unknown = f", not counting {counted(topic.without_leader, 'offline partition')}" if topic.without_leader else ""
        effects.append(f"Deletes {topic.name} from all tiers: {size}{unknown}.")

    names = [topic.name for topic in topics]
    unread = await topic_readers(cluster).before_deletion(*names)
    effects += await undo_notes(cluster, names, with_command=False)
    return ActionPlan(effects, [warning.message for warning in unread])


async def _reject_if_deletion_is_disabled(cluster: ClusterQueries) -> None:
    brokers = await cluster.brokers()
    responding = sorted(set(brokers) - set(await cluster.silent(brokers)))
    try:
        is_disabled = (
            responding and await setting_of(cluster, "broker", responding[0], "delete.topic.enable") == "false"
        )
    except ClusterRefusedError as problem:
        if problem.exit_code != DENIED:
            raise
        return  # a topic's owner may delete it without access to the brokers' settings
    if is_disabled:
        raise ClusterRefusedError.of("cluster", ErrorCode.TOPIC_DELETION_DISABLED, "delete.topic.enable is false")


def undeletion_plan(topic: UndeletedTopic) -> ActionPlan:
    """Describes the result of a dry run of an undelete."""
    partitions = counted(topic.partitions, "partition")
    return ActionPlan(
        [f"Restores {partitions} as {topic.name}, with the records, settings and committed offsets."], topic.warnings
    )


async def partitions_plan(cluster: ClusterQueries, topic: str, count: int) -> ActionPlan:
    await add_partitions(cluster, topic, count, only_check=True)
    effects = [
        f"{len(await leaders_of(cluster, [topic]))} → {counted(count, 'partition')}. "
        "Partitions cannot be removed later.",
        "Many keys will map to a different partition, and their existing records do not move.",
    ]
    unread = await topic_readers(cluster).before_more_partitions(topic)
    return ActionPlan(effects, [warning.message for warning in unread])


def reassignment_plan(moves: Sequence[ReplicaPlan]) -> ActionPlan:
    """Describes the result of `plan_move` or `plan_replicas`."""
    added = counted(sum(len(move.adding) for move in moves), "replica")
    removed = sum(len(move.removing) for move in moves)
    return ActionPlan(
        [f"Reassigns {counted(len(moves), 'partition')}: adds {added} first, then removes {removed:,}."],
        details=limited([f"{move.id}: {move.replicas} → {move.target}" for move in moves]),
    )


def redrive_plan(letters: Sequence[ReturnedLetter], other_groups: Sequence[str], *warnings: str) -> ActionPlan:
    targets = [letter.into for letter in letters if letter.into and not letter.problem]
    topics = f" to {', '.join(sorted(set(targets)))}" if targets else ""
    if other_groups:
        warnings += (f"other groups also receive these records again: {some_names(other_groups, 20)}",)
    return ActionPlan(
        [
            f"Writes {len(targets):,} of {counted(len(letters), 'dead letter')}{topics}.",
            "Every group that consumes there receives the records again. The dead letters stay.",
        ],
        list(warnings),
        details=limited(
            [f"{letter.id}: {letter.problem or f'from {letter.origin} into {letter.into}'}" for letter in letters]
        ),
    )


def delivery_plan(due: DueRecords) -> ActionPlan:
    """Describes the immediate delivery of the records that wait in a delay topic."""
    records = counted(due.records, "record")
    problems = counted(len(due.problems), "partition")
    return ActionPlan(
        [f"Delivers all waiting records to {due.target} immediately ({records} counted). This cannot be undone."],
        [f"the count or the delivery may be incomplete in {problems}"] if due.problems else [],
        limited([f"partition {row.partition}: {row.problem}" for row in due.problems]),
    )
