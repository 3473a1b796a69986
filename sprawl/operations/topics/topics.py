"""Creates, extends, trims and deletes topics."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

from sprawl.base.config.definitions import split_list
from sprawl.base.contract.deleted_topics import DELETED_TOPICS, KeptTopic
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.stored_keys import CopyKind
from sprawl.base.contract.topics import NewTopic, PlannedDeletion, PlannedPurge, TopicOutline, TrimmedPartition
from sprawl.cluster.metadata.deleted_topics import why_not_kept
from sprawl.cluster.metadata.image import INTERNAL_TOPICS
from sprawl.cluster.metadata.own_settings import OwnTopicSettings
from sprawl.cluster.metadata.topic_copies import copies_of
from sprawl.operations.cluster_queries import ClusterQueries, HttpQueries
from sprawl.operations.configs import copy_holders_among, setting_of, settings_of, topic_settings
from sprawl.operations.errors import (
    CONFLICT,
    DENIED,
    NOT_FOUND,
    ClusterRefusedError,
    must_all_succeed,
    must_succeed,
)
from sprawl.operations.listings import list_topics
from sprawl.operations.offsets import EARLIEST, LATEST, known_offsets, leaders_of, offsets_at
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    CreatableTopic,
    CreatableTopicConfig,
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeletableTopicResult,
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)

_PROTECTION: Final = "sprawl.delete.protection"
_POLICY: Final = "cleanup.policy"
_KEPT_MS: Final = "sprawl.deleted.topic.retention.ms"


async def create_topic(cluster: ClusterQueries, topic: NewTopic, *, only_check: bool = False) -> TopicOutline:
    request = CreateTopicsRequest(
        topics=[
            CreatableTopic(
                name=topic.name,
                num_partitions=topic.partitions,
                replication_factor=topic.replicas,
                configs=[CreatableTopicConfig(name=key, value=value) for key, value in topic.settings.items()],
            )
        ],
        timeout_ms=cluster.timeout_ms,
        validate_only=only_check,
    )
    (result,) = (await cluster.ask(request, CreateTopicsResponse)).topics
    must_succeed(topic.name, result)
    return TopicOutline(result.name, result.topic_id, result.num_partitions, result.replication_factor)


async def plan_delete(cluster: ClusterQueries, names: Sequence[str]) -> list[PlannedDeletion]:
    """Returns the records that a deletion would lose. Those of partitions without a leader are not known."""
    leaders = await leaders_of(cluster, names)
    await _check_unprotected(cluster, names)
    led = sorted(part for part, leader in leaders.items() if leader >= 0)
    starts, ends = await offsets_at(cluster, led, EARLIEST), await offsets_at(cluster, led, LATEST)
    rows = [
        PlannedDeletion(
            name=name,
            partitions=sum(part[0] == name for part in leaders),
            records=sum(ends[part] - starts[part] for part in led if part[0] == name),
        )
        for name in names
    ]
    if len(led) < len(leaders):
        for row in rows:
            row.without_leader = sum(part[0] == row.name and leaders[part] < 0 for part in leaders)
    return rows


async def undo_notes(cluster: ClusterQueries, names: Sequence[str], *, with_command: bool = True) -> list[str]:
    """Returns a sentence for each topic: how to undo its deletion, or the reason why that is final."""
    try:
        brokers = await cluster.brokers()
        answering = sorted(set(brokers) - set(await cluster.silent(brokers)))
        kept_ms = min([int(await setting_of(cluster, "broker", node, _KEPT_MS) or 0) for node in answering], default=0)
        return [await _undo_note(cluster, name, kept_ms, with_command=with_command) for name in names]
    except ClusterRefusedError as problem:  # a user may have permission to delete a topic, but not to read settings
        return [
            f"the deletion may be permanent, because the settings for undeleting are unknown ({problem}); "
            "a topic can be undeleted only if it is listed among the deleted topics"
        ]


async def _undo_note(cluster: ClusterQueries, name: str, kept_ms: int, *, with_command: bool) -> str:
    if name in INTERNAL_TOPICS:
        return f"the deletion of {name} is permanent: internal topics cannot be undeleted"
    described = {setting.name: setting.value for setting in await settings_of(cluster, "topic", name) if setting.value}
    settings = OwnTopicSettings.described(described)
    obstacle = why_not_kept(settings) if kept_ms else "this cluster does not retain deleted topics"

    table = ""
    if settings.has_table and not settings.in_force(None).sprawl_table_delete:
        table = "; its Iceberg table stays, because sprawl.table.delete is false"
    elif settings.has_table and obstacle:
        table = "; its Iceberg table is deleted permanently"
    elif settings.has_table:
        table = "; its Iceberg table is kept for as long, or until a purge"
    if obstacle:
        return f"the deletion of {name} is permanent: {obstacle}{table}"
    hours = f"{kept_ms / 3_600_000:.3g} h"
    undo = f"`sprawl-admin topic undelete {name} --yes`" if with_command else f"undeleting {name}"
    return f"{undo} undoes the deletion, for up to {hours}{table}"


async def delete_topics(cluster: ClusterQueries, names: Sequence[str]) -> None:
    """Deletes all topics that can be deleted. Raises `ClusterRefusedError` naming the others."""
    _must_all_be_deleted((await _delete(cluster, names)).responses)


def _must_all_be_deleted(responses: Sequence[DeletableTopicResult]) -> None:
    """Checks the results of DeleteTopics. Raises `ClusterRefusedError`, which also lists the deleted topics."""
    try:
        must_all_succeed((response.name or "?", response) for response in responses)
    except ClusterRefusedError as refusal:
        if deleted := [response.name or "?" for response in responses if not response.error_code]:
            message = f"deleted {', '.join(deleted)}, but not {refusal}"
            raise ClusterRefusedError(message, refusal.exit_code, kinds=refusal.kinds) from None
        raise


async def _check_unprotected(cluster: ClusterQueries, names: Sequence[str]) -> None:
    """Rejects a plan to delete protected topics, as the broker would. Raises `ClusterRefusedError`."""
    for name in names:
        try:
            protection = await setting_of(cluster, "topic", name, _PROTECTION)
        except ClusterRefusedError as refusal:
            if refusal.exit_code != DENIED:
                raise
            continue  # a user may have permission to delete a topic, but not to read its settings
        if protection is not None and protection.strip().lower() == "true":
            reason = f"the topic is protected from deletion: set {_PROTECTION}=false first"
            raise ClusterRefusedError.of(name, ErrorCode.POLICY_VIOLATION, reason)


async def kept_topics(cluster: HttpQueries) -> list[KeptTopic]:
    return await cluster.http("GET", DELETED_TOPICS, answer=list[KeptTopic])


async def plan_purge(cluster: HttpQueries, names: Sequence[str]) -> list[PlannedPurge]:
    """Returns the topics that these names or ids stand for. Raises `ClusterRefusedError`.

    The name of a live topic stands for that topic only, so that earlier ones of its name can still be undeleted.
    """
    deleted = await kept_topics(cluster)
    live = {topic.name: topic for topic in await list_topics(cluster, internal=True)}
    plan = []
    for name in dict.fromkeys(names):
        if name in live:
            await _check_unprotected(cluster, [name])
            plan.append(PlannedPurge(name, None, live[name].partitions, "live"))
        elif matches := [topic for topic in deleted if name in (topic.name, str(topic.id))]:
            plan += [PlannedPurge(topic.name, topic.id, topic.partitions, "deleted") for topic in matches]
        else:
            raise ClusterRefusedError(f"topic {name} does not exist, and is not among the deleted topics", NOT_FOUND)
    return plan


async def purge_notes(cluster: ClusterQueries, plan: Sequence[PlannedPurge]) -> list[str]:
    """Returns the copies that a purge leaves in other topics, because these also have other records.

    Raises `ClusterRefusedError` if it would leave a delay topic, which would deliver to the next topic of that name.
    """
    live = {topic.name for topic in await list_topics(cluster, internal=False)}
    remaining = live - {topic.name for topic in plan if topic.state == "live"}
    holders = await copy_holders_among(cluster, remaining)
    notes = []
    for name in sorted({topic.name for topic in plan} - remaining):
        copies = copies_of(name, holders)
        if delay_topics := [copy.topic for copy in copies if copy.kind is CopyKind.DELAY_TOPIC]:
            command = f"sprawl-admin topic delete {name} {' '.join(delay_topics)} --purge"
            reason = f"nothing was purged, because records of {name} would remain in its delay topics: run `{command}`"
            raise ClusterRefusedError(reason, CONFLICT)
        if queues := [copy.topic for copy in copies if copy.kind is CopyKind.DEAD_LETTERS]:
            notes.append(
                f"dead letters of {name} are not deleted: look for them in {some_names(queues)} with `topic letters`"
            )
    return notes


async def purge_topics(cluster: HttpQueries, plan: Sequence[PlannedPurge]) -> None:
    """Deletes the topics of a plan so that they cannot be undeleted. Raises `ClusterRefusedError`."""
    live = [topic.name for topic in plan if topic.state == "live"]
    responses = (await _delete(cluster, live)).responses if live else []
    ids = {topic.id for topic in plan} | {response.topic_id for response in responses if not response.error_code}
    for kept in await kept_topics(cluster):
        if kept.id in ids:
            await cluster.http("DELETE", f"{DELETED_TOPICS}/{kept.id}", answer=object)
    _must_all_be_deleted(responses)


async def _delete(cluster: ClusterQueries, names: Sequence[str]) -> DeleteTopicsResponse:
    request = DeleteTopicsRequest(
        topics=[DeleteTopicState(name=name) for name in names],
        topic_names=list(names),
        timeout_ms=cluster.timeout_ms,
    )
    return await cluster.ask(request, DeleteTopicsResponse)


async def may_have_compacted_keys(cluster: ClusterQueries, topic: str) -> bool:
    """Returns True unless the topic is known to be empty or not compacted, so that more partitions are harmless."""
    leaders = await leaders_of(cluster, [topic])
    policy = (await topic_settings(cluster, [topic], [_POLICY])).get(topic, {}).get(_POLICY, "compact")
    if "compact" not in split_list(policy):
        return False
    ends = await known_offsets(cluster, {part: leader for part, leader in leaders.items() if leader >= 0}, LATEST)
    return len(ends) < len(leaders) or any(ends.values())


async def add_partitions(cluster: ClusterQueries, topic: str, count: int, *, only_check: bool) -> None:
    """Increases a topic's number of partitions to `count`."""
    request = CreatePartitionsRequest(
        topics=[CreatePartitionsTopic(name=topic, count=count, assignments=None)],
        timeout_ms=cluster.timeout_ms,
        validate_only=only_check,
    )
    (result,) = (await cluster.ask(request, CreatePartitionsResponse)).results
    must_succeed(topic, result)


async def trim(
    cluster: ClusterQueries, topic: str, partition: int | None, before: int | None, *, execute: bool
) -> list[TrimmedPartition]:
    """Deletes the records before an offset, or all records, of one partition or of each. Returns their numbers."""
    known = await leaders_of(cluster, [topic])
    leaders = {part: leader for part, leader in known.items() if partition in (None, part[1])}
    if not leaders:
        raise ClusterRefusedError(f"{topic} has no partition {partition}", NOT_FOUND)
    if not execute:
        await _check_unprotected(cluster, [topic])
    led = [part for part, leader in leaders.items() if leader >= 0 or len(leaders) == 1]
    starts, ends = await offsets_at(cluster, led, EARLIEST), await offsets_at(cluster, led, LATEST)
    if before is not None and len(ends) == len(leaders) and before > (end := max(ends.values())):
        subject = topic if partition is None else f"{topic}-{partition}"
        reason = f"offset {before} is past the log end at {end}: omit the offset to delete all records"
        raise ClusterRefusedError.of(subject, ErrorCode.OFFSET_OUT_OF_RANGE, reason)

    rows = []
    for part in sorted(leaders):
        if part not in ends:
            rows.append(TrimmedPartition(part[1]))
            continue
        begins_at = ends[part] if before is None else min(before, ends[part])  # some partitions may end earlier
        deleted = max(begins_at - starts[part], 0)
        kept = ends[part] - starts[part] - deleted
        rows.append(TrimmedPartition(part[1], begins_at, deleted, kept))
    if execute:
        offsets = {row.id: row.begins_at for row in rows if row.begins_at is not None}
        try:
            await _delete_records(cluster, topic, offsets)
        except ClusterRefusedError as problem:
            if problem.code is ErrorCode.POLICY_VIOLATION or problem.exit_code == DENIED:
                raise
            raise _unfinished_trim(topic, offsets, problem) from problem
    return rows


def _unfinished_trim(topic: str, offsets: Mapping[int, int], problem: ClusterRefusedError) -> ClusterRefusedError:
    """Adds the exact commands to retry with, because the original one would also delete newer records."""
    commands = "; ".join(
        f"sprawl-admin topic trim {topic} --partition {index} --before {offset} --yes"
        for index, offset in offsets.items()
    )
    return ClusterRefusedError(
        f"{problem}. The records may already be deleted. Check the replicas with `cluster doctor`, and complete the "
        f"trim with: {commands}",
        problem.exit_code,
        retriable=problem.retriable,
        code=problem.code,
        kinds=problem.kinds,
    )


async def _delete_records(cluster: ClusterQueries, topic: str, offsets: Mapping[int, int]) -> None:
    leaders = await leaders_of(cluster, [topic])
    by_broker: defaultdict[int, list[DeleteRecordsPartition]] = defaultdict(list)
    for index, offset in offsets.items():
        by_broker[leaders[topic, index]].append(DeleteRecordsPartition(partition_index=index, offset=offset))
    results: list[tuple[str, Any]] = []
    for broker, parts in by_broker.items():
        request = DeleteRecordsRequest(
            topics=[DeleteRecordsTopic(name=topic, partitions=parts)], timeout_ms=cluster.timeout_ms
        )
        answer = await cluster.ask(request, DeleteRecordsResponse, broker)
        results += [
            (f"{topic}-{partition.partition_index}", partition)
            for result_topic in answer.topics
            for partition in result_topic.partitions
        ]
    if any(result.error_code == ErrorCode.POLICY_VIOLATION for _, result in results):
        reason = "the topic has sprawl.delete.protection=true, or a cleanup.policy without delete"
        raise ClusterRefusedError.of(topic, ErrorCode.POLICY_VIOLATION, reason)  # the response has no message
    unconfirmed = "a leader change could still undo the deletion"
    must_all_succeed(results, reasons={ErrorCode.REQUEST_TIMED_OUT: unconfirmed})
