"""Reads the declarable state of any Kafka cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Final

from sprawl.base.config.topics import ACCEPTED_LOSS
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.topics import WANTED_REPLICAS
from sprawl.operations.access.acls import EVERYTHING, Rule, entries
from sprawl.operations.access.users import described_quotas, quota_name
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import configured_names, own_settings, topic_settings
from sprawl.operations.declared.state import (
    DeclaredKind,
    DeclaredQuota,
    DeclaredState,
    DeclaredTopic,
    DeclaringFiles,
)
from sprawl.operations.errors import DENIED, ClusterRefusedError, must_succeed
from sprawl.operations.layout import layout
from sprawl.operations.listings import list_brokers, list_topics
from sprawl.operations.machines import machines_of
from sprawl.operations.offsets import Partition
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse

_OF_LINKS: Final = "sprawl.link"
"""Prefix of the settings that links keep for themselves."""


async def state_for(cluster: ClusterQueries, files: DeclaringFiles) -> DeclaredState:
    """Reads only what the files concern, so that their owner needs no further permissions.

    Raises `ClusterRefusedError`.
    """
    state = DeclaredState()
    state.topics = await _topics(cluster, files.topics, partial(files.claims, DeclaredKind.TOPIC))
    listed = await configured_names(cluster, "group") if DeclaredKind.GROUP in files.claimed else []
    claimed = [name for name in listed if files.claims(DeclaredKind.GROUP, name)]
    state.groups = dict(await own_settings(cluster, "group", [*files.groups, *claimed]))
    if files.concerns(DeclaredKind.ACL):
        try:
            state.acls = await entries(cluster, [Rule(EVERYTHING)])
        except ClusterRefusedError as refusal:
            if files.acls or refusal.code is not ErrorCode.SECURITY_DISABLED:
                raise
    if files.concerns(DeclaredKind.QUOTA):
        state.quotas = await _quotas(cluster)
    return state


async def whole_state(cluster: ClusterQueries) -> DeclaredState:
    """Reads all topics that the user sees. `left_out` names the parts that the user may not read."""
    visible = {topic.name for topic in await list_topics(cluster, internal=False)}
    readable = await topic_settings(cluster, visible, ["cleanup.policy"])
    state = DeclaredState(await _topics(cluster, readable, lambda _: False))
    if (hosts := await _host_count(cluster)) < WANTED_REPLICAS:
        # A topic with a replica on each host gains more as hosts join, which `apply --prune` would undo.
        for name, topic in state.topics.items():
            state.topics[name] = replace(topic, replicas=None) if topic.replicas == hosts else topic
    if closed := sorted(visible - readable.keys()):
        state.left_out.append(f"topics whose settings cannot be read without DESCRIBE_CONFIGS: {some_names(closed)}")
    with _optional(state, "settings of groups"):
        groups = await own_settings(cluster, "group", await configured_names(cluster, "group"))
        state.groups = {name: settings for name, settings in groups.items() if settings}
    with _optional(state, "ACLs"):
        state.acls = await entries(cluster, [Rule(EVERYTHING)])
    with _optional(state, "quotas"):
        state.quotas = await _quotas(cluster)
    return state


async def _host_count(cluster: ClusterQueries) -> int:
    brokers = await list_brokers(cluster)
    try:
        return len(set((await machines_of(cluster, brokers)).values()))
    except ClusterRefusedError as error:
        if error.exit_code != DENIED:
            raise
        return len({broker.host for broker in brokers})


@contextmanager
def _optional(state: DeclaredState, part: str) -> Iterator[None]:
    try:
        yield
    except ClusterRefusedError as refusal:
        if refusal.exit_code == DENIED or refusal.code is ErrorCode.UNSUPPORTED_VERSION:
            state.left_out.append(f"{part} ({refusal})")
        elif refusal.code is not ErrorCode.SECURITY_DISABLED:  # a cluster without an authorizer has no ACLs
            raise


async def _topics(
    cluster: ClusterQueries, listed: Collection[str], is_claimed: Callable[[str], bool]
) -> dict[str, DeclaredTopic]:
    """Reads the selected topics. Claims never cover internal topics."""
    placed = [
        place
        for place in await layout(cluster)
        if place.topic in listed or (not place.internal and is_claimed(place.topic))
    ]
    internal = {place.topic for place in placed if place.internal}
    moving = await _replicas_after_moves(cluster)
    moving_topics = {topic for topic, _ in moving}
    replicas: defaultdict[str, list[int]] = defaultdict(list)
    for place in placed:
        replicas[place.topic].append(moving.get((place.topic, place.partition), len(place.replicas)))
    return {
        name: DeclaredTopic(
            partitions=len(replicas[name]),
            replicas=replicas[name][0] if len(set(replicas[name])) == 1 else None,
            settings={key: text for key, text in settings.items() if not key.startswith((_OF_LINKS, ACCEPTED_LOSS))},
            max_replicas=max(replicas[name]),
            is_moving=name in moving_topics,
            is_internal=name in internal,
        )
        for name, settings in (await own_settings(cluster, "topic", replicas)).items()
    }


async def _replicas_after_moves(cluster: ClusterQueries) -> dict[Partition, int]:
    """Returns the final replica count of each moving partition, which lists both its old and its new replicas.

    A user who may not list reassignments cannot start one either.
    """
    request = ListPartitionReassignmentsRequest(topics=None, timeout_ms=cluster.timeout_ms)
    answer = await cluster.ask(request, ListPartitionReassignmentsResponse)
    if answer.error_code != ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
        must_succeed("partition reassignments", answer)
    return {
        (topic.name, move.partition_index): len(move.replicas) - len(move.removing_replicas)
        for topic in answer.topics
        for move in topic.partitions
    }


async def _quotas(cluster: ClusterQueries) -> dict[str, DeclaredQuota]:
    return {
        quota_name(clients): DeclaredQuota(clients, limits) for clients, limits in await described_quotas(cluster, {})
    }
