"""Lists topics, groups and brokers, for users, scripts and shell completion."""

from __future__ import annotations

import posixpath
import re
from collections.abc import AsyncIterator, Container, Sequence
from typing import TYPE_CHECKING, Final

from msgspec import structs

from sprawl.base.contract.brokers import ActiveBroker, BrokerRow, BrokerStatus, ClusterDescription, ListedBroker
from sprawl.base.contract.groups import GroupRow
from sprawl.base.contract.topics import ListedTopic
from sprawl.cluster.metadata.image import is_own_topic
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError, NoAnswerError, must_succeed
from sprawl.operations.layout import Placed, layout, led_by, replicas_on
from sprawl_protocol.messages.configs import DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse
from sprawl_protocol.messages.groups import ListedGroup, ListGroupsRequest, ListGroupsResponse
from sprawl_protocol.messages.metadata import (
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
    MetadataRequest,
    MetadataResponse,
)

if TYPE_CHECKING:
    from sprawl.operations.cluster_queries import ClusterQueries

_BROKER: Final = 4
"""DescribeConfigs' number for brokers."""
_VERSION: Final = "sprawl.version"
_SECRET_FILE: Final = "sprawl.cluster.secret.file"  # noqa: S105 - the name of a setting
_START_COMMAND: Final = "sprawl.start.command"
WEIGHT: Final = "sprawl.weight"


async def list_topics(cluster: ClusterQueries, *, internal: bool) -> list[ListedTopic]:
    answer = await cluster.ask(MetadataRequest(topics=None, allow_auto_topic_creation=False), MetadataResponse)
    return [
        ListedTopic(
            name=topic.name or "",
            id=topic.topic_id,
            partitions=len(topic.partitions),
            replicas=max((len(partition.replica_nodes) for partition in topic.partitions), default=0),
            internal=is_own_topic(topic.name, topic.is_internal),
        )
        for topic in sorted(answer.topics, key=lambda topic: topic.name or "")
        if internal or not is_own_topic(topic.name, topic.is_internal)
    ]


async def list_groups(cluster: ClusterQueries) -> list[GroupRow]:
    return [
        GroupRow(group.group_id, group.group_state, group.group_type or "classic", group.protocol_type)
        for group in await all_groups(cluster)
    ]


async def all_groups(cluster: ClusterQueries, without: Container[int] = ()) -> list[ListedGroup]:
    """Returns the groups of all brokers, by name. `without`: brokers that are not asked."""
    by_name: dict[str, ListedGroup] = {}
    async for _, groups in groups_by_coordinator(cluster, without=without):
        by_name |= {group.group_id: group for group in groups}
    return [by_name[name] for name in sorted(by_name)]


async def groups_by_coordinator(
    cluster: ClusterQueries, *types: str, without: Container[int] = ()
) -> AsyncIterator[tuple[int, Sequence[ListedGroup]]]:
    """Asks each broker for the groups that it coordinates, of these types or of all."""
    for broker in await cluster.brokers():
        if broker in without:
            continue
        answer = await cluster.ask(ListGroupsRequest(types_filter=list(types)), ListGroupsResponse, broker)
        must_succeed(f"broker {broker}", answer)
        yield broker, answer.groups


async def list_brokers(cluster: ClusterQueries, placed: Sequence[Placed] | None = None) -> list[BrokerRow]:
    """Lists all registered brokers. `placed`: the layout of partitions, if the caller has it."""
    controller, brokers = await registered_brokers(cluster)
    if placed is None:
        placed = await layout(cluster)
    return [
        BrokerRow(
            id=broker.broker_id,
            host=broker.host,
            port=broker.port,
            rack=broker.rack,
            state=broker_state(broker),
            controller=broker.broker_id == controller,
            leaders=led_by(placed, broker.broker_id),
            replicas=replicas_on(placed, broker.broker_id),
        )
        for broker in brokers
    ]


def broker_state(broker: DescribeClusterBroker, silent: Container[int] = ()) -> BrokerStatus:
    if broker.is_fenced:
        return BrokerStatus.FENCED
    return BrokerStatus.SILENT if broker.broker_id in silent else BrokerStatus.ACTIVE


async def list_broker_versions(cluster: ClusterQueries) -> list[ListedBroker]:
    """Lists brokers with their version, and whether they are drained. Both are None if a broker does not respond."""
    rows = [ListedBroker(*structs.astuple(broker)) for broker in await list_brokers(cluster)]
    for row in rows:
        settings: dict[str, str | None] = {}
        try:
            if row.is_active:
                settings = await _broker_settings(cluster, row.id, [_VERSION, WEIGHT], answered_by=row.id)
        except NoAnswerError:
            row.state = BrokerStatus.SILENT
        except ClusterRefusedError as problem:
            if problem.exit_code != NOT_FOUND:
                raise
            row.state = BrokerStatus.FENCED  # it has stopped since the list was made
        row.version = settings.get(_VERSION)
        row.drained = None if (weight := settings.get(WEIGHT)) is None else float(weight) == 0
    return rows


async def start_command(cluster: ClusterQueries, broker: int) -> str:
    """Returns the command that starts a stopped broker again; empty if it is not known."""
    settings = await _broker_settings(cluster, broker, [_START_COMMAND])
    return settings.get(_START_COMMAND) or ""


async def secret_file(cluster: ClusterQueries, broker: int) -> str:
    """Returns the file that a running broker was given as the cluster's secret; empty if it uses its data directory's.

    A relative path gets the directory of the start command, if that has one."""
    settings = await _broker_settings(cluster, broker, [_SECRET_FILE, _START_COMMAND], answered_by=broker)
    path = settings.get(_SECRET_FILE) or ""
    place = re.match(r"cd (?:'([^']*)'|([^\s']+)) && ", settings.get(_START_COMMAND) or "")
    return posixpath.join(place[1] or place[2] or "", path) if path and place else path


async def _broker_settings(
    cluster: ClusterQueries, broker: int, names: list[str], answered_by: int | None = None
) -> dict[str, str | None]:
    """Returns the settings among `names` that the broker has. Without `answered_by`, any broker answers."""
    resource = DescribeConfigsResource(resource_type=_BROKER, resource_name=str(broker), configuration_keys=names)
    answer = await cluster.ask(DescribeConfigsRequest(resources=[resource]), DescribeConfigsResponse, answered_by)
    return {setting.name: setting.value for setting in answer.results[0].configs}


async def registered_brokers(cluster: ClusterQueries) -> tuple[int, list[DescribeClusterBroker]]:
    """Returns the controller's id, and all brokers by id."""
    answer = await cluster.ask(DescribeClusterRequest(include_fenced_brokers=True), DescribeClusterResponse)
    must_succeed("cluster", answer)
    return answer.controller_id, sorted(answer.brokers, key=lambda broker: broker.broker_id)


async def describe_cluster(cluster: ClusterQueries) -> ClusterDescription:
    answer = await cluster.ask(DescribeClusterRequest(), DescribeClusterResponse)
    must_succeed("cluster", answer)
    brokers = [
        ActiveBroker(broker.broker_id, broker.host, broker.port, broker.rack, broker.broker_id == answer.controller_id)
        for broker in sorted(answer.brokers, key=lambda broker: broker.broker_id)
    ]
    return ClusterDescription(answer.cluster_id, answer.controller_id, brokers)
