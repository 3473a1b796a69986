"""Creates and purges job queues. A queue is no stored object, but three topics and a share group with fixed names."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from sprawl.base.config.definitions import split_list
from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.config.share_groups import (
    DEAD_LETTER_QUEUE,
    DELIVERY_LIMIT,
    KEY_ORDER,
    MAX_RELEASE_BACKOFF,
    RELEASE_BACKOFF_MODE,
)
from sprawl.base.config.topics import WAIT_GROUPS
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.job_queues import JobQueue, NewQueue, PurgedQueue
from sprawl.base.contract.topics import NewTopic
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import alter_settings, own_settings
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl.operations.groups.groups import DEAD, SHARE, membership, share_lags, share_offsets
from sprawl.operations.groups.seeking import seek
from sprawl.operations.offsets import EARLIEST, leaders_of, offsets_at
from sprawl.operations.retries import with_retries
from sprawl.operations.topics.topics import create_topic, trim
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FindCoordinatorRequest, FindCoordinatorResponse

_DEFAULTS: Final = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
    KEY_ORDER: "strict",
    RELEASE_BACKOFF_MODE: "exponential",
    MAX_RELEASE_BACKOFF: "3600000",
    DELIVERY_LIMIT: "36",  # 2 s, 4 s, and so on up to an hour: about a day
    "errors.deadletterqueue.copy.record.enable": "true",
}
_LETTER_SETTINGS: Final = {"errors.deadletterqueue.group.enable": "true"}
_POLICY: Final = "cleanup.policy"


def delay_topic_of(queue: str) -> str:
    return f"{queue}.later"


async def create_queue(cluster: ClusterQueries, queue: NewQueue) -> JobQueue:
    """Creates the missing parts of a queue. Of the existing ones, it changes only the settings in `queue`.

    The group gets its settings before the topic exists, so that no worker starts at the latest job.
    """
    name = queue.name
    own = (await own_settings(cluster, "group", [name]))[name]
    wanted = {**_DEFAULTS, DEAD_LETTER_QUEUE: f"dlq.{name}", **own, **queue.settings}
    changes = {key: value for key, value in wanted.items() if own.get(key) != value}
    partitions = len(await leaders_of(cluster, [name], all_there=False)) or max(queue.partitions, 1)
    if queue.partitions not in (-1, partitions):
        raise ClusterRefusedError(f"topic {name} already exists with {counted(partitions, 'partition')}", CONFLICT)

    letters = NewTopic(wanted[DEAD_LETTER_QUEUE], 1, queue.replicas, {**_LETTER_SETTINGS, "retention.ms": "-1"})
    jobs = NewTopic(name, partitions, queue.replicas, {WAIT_GROUPS: name})
    delayed = NewTopic(delay_topic_of(name), partitions, queue.replicas, {DELIVER_TO: name, _POLICY: "compact,delete"})
    existing = await own_settings(cluster, "topic", [letters.name, name, delayed.name])
    _check_existing(name, existing, letters.name)
    missing = [topic for topic in (letters, jobs, delayed) if topic.name not in existing]
    for topic in missing:
        checked = NewTopic(topic.name, topic.partitions, topic.replicas)  # a delay topic's target may not exist yet
        await _create(cluster, checked, only_check=True)
    if changes:
        await alter_settings(cluster, "group", name, changes, only_check=True)
    is_new = await _is_group_new(cluster, name)

    try:
        if letters in missing:
            await _create(cluster, letters)
        if changes:
            await alter_settings(cluster, "group", name, changes, only_check=False)
        for topic in missing:
            if topic is not letters:
                await _create(cluster, topic)
        if is_new and wanted["share.auto.offset.reset"] == "earliest":
            await with_retries(lambda: _start_group(cluster, name), cluster.timeout_ms / 1000, only_reads=True)
    except ClusterRefusedError as problem:
        message = f"queue {name} is incomplete, and creating it again completes it: {problem}"
        raise ClusterRefusedError(
            message, problem.exit_code, retriable=problem.retriable, code=problem.code, reason=message
        ) from problem
    return JobQueue(name, partitions, delayed.name, letters.name)


def _check_existing(name: str, existing: Mapping[str, Mapping[str, str]], letters: str) -> None:
    """Rejects topics that have one of the queue's names, but another purpose."""
    delayed = existing.get(delay_topic_of(name))
    if DELIVER_TO in existing.get(name, {}) or "compact" in split_list(existing.get(name, {}).get(_POLICY, "")):
        problem = f"topic {name} is compacted or a delay topic"
    elif delayed is not None and delayed.get(DELIVER_TO) != name:
        problem = f"topic {delay_topic_of(name)} exists, but does not deliver to {name}"
    elif delayed is not None and "compact" not in split_list(delayed.get(_POLICY, "")):
        problem = f"topic {delay_topic_of(name)} exists, but is not compacted, so it cannot cancel jobs"
    elif letters in existing and not _LETTER_SETTINGS.items() <= existing[letters].items():
        problem = f"topic {letters} exists, but lacks the setting errors.deadletterqueue.group.enable=true"
    else:
        return
    raise ClusterRefusedError(f"{problem}: choose another name for the queue", CONFLICT)


async def _create(cluster: ClusterQueries, topic: NewTopic, *, only_check: bool = False) -> None:
    """Creates a topic, unless another client has just done so."""
    try:
        await create_topic(cluster, topic, only_check=only_check)
    except ClusterRefusedError as problem:
        if problem.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
            raise


async def _is_group_new(cluster: ClusterQueries, name: str) -> bool:
    """Returns True if the share group has no position in its topic. Rejects another kind of group."""

    async def check() -> bool:
        find = FindCoordinatorRequest(key_type=0, coordinator_keys=[name])  # the first group creates the offsets topic
        must_succeed(f"group {name}", (await cluster.ask(find, FindCoordinatorResponse)).coordinators[0])
        coordinator = await cluster.coordinator(name)
        group = await membership(cluster, name, coordinator)
        if group.state == DEAD:
            return True
        if group.type.lower() != SHARE:
            raise ClusterRefusedError(f"{name} is a consumer group: choose another name for the queue", CONFLICT)
        return all(topic != name for topic, _ in (await share_offsets(cluster, coordinator, [name])).get(name, {}))

    return await with_retries(check, cluster.timeout_ms / 1000, only_reads=True)


async def _start_group(cluster: ClusterQueries, name: str) -> None:
    """Gives the group a position, so that it has a lag before its first worker starts."""
    parts = await leaders_of(cluster, [name], all_there=False)
    if not parts:
        raise ClusterRefusedError(f"topic {name} is not available yet", retriable=True)
    starts = await offsets_at(cluster, parts, EARLIEST)
    try:
        if await _is_group_new(cluster, name):
            await seek(cluster, name, starts, share=True)
    except ClusterRefusedError as problem:
        if problem.code is not ErrorCode.NON_EMPTY_GROUP:  # a worker has started the group
            raise


async def purge_queue(cluster: ClusterQueries, name: str, *, execute: bool) -> PurgedQueue:
    """Deletes all jobs, including delayed ones, but no dead letters."""
    delay_topic = delay_topic_of(name)
    if (await own_settings(cluster, "topic", [delay_topic])).get(delay_topic, {}).get(DELIVER_TO) != name:
        raise ClusterRefusedError(f"queue {name} does not exist", NOT_FOUND)
    starts = (await share_offsets(cluster, await cluster.coordinator(name), [name])).get(name, {})
    lags = await share_lags(cluster, name, starts)
    plan = await trim(cluster, name, None, None, execute=False)
    if any(row.deleted is None for row in plan):
        raise ClusterRefusedError.of(name, ErrorCode.LEADER_NOT_AVAILABLE, "a partition has no leader: retry later")
    for topic in (delay_topic, name):  # in this order, so that no delayed job arrives afterwards
        await trim(cluster, topic, None, None, execute=execute)
    counts = ((lags.get((name, row.id)), row.deleted or 0) for row in plan)
    return PurgedQueue(sum(stored if lag is None else min(lag, stored) for lag, stored in counts))
