"""Describes one topic and its partitions, for `topic describe` and for the HTTP API."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import quote

from msgspec import UNSET, structs

from sprawl.base.contract.fields import Omittable
from sprawl.base.contract.topics import (
    DescribedPartition,
    StoreUse,
    TableOfTopic,
    TableSummary,
    TopicDescription,
    TopicFacts,
)
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.operations.cluster_queries import ClusterQueries, HttpQueries
from sprawl.operations.configs import KINDS
from sprawl.operations.errors import ClusterRefusedError, must_succeed
from sprawl.operations.layout import Placed, layout, leaders
from sprawl.operations.offsets import EARLIEST, LATEST, known_offsets
from sprawl.operations.topics.tiered import LATEST_TIERED
from sprawl_protocol.messages import DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse

_SET_ON_TOPIC: Final = 1
"""DescribeConfigs' number for a value that was set on the topic itself."""


async def describe_topic(
    cluster: ClusterQueries, placed: Sequence[Placed], *, with_settings: bool = True
) -> TopicFacts:
    """Describes the topic that has the partitions `placed`. Raises `ClusterRefusedError`."""
    name = placed[0].topic
    settings = await _own_settings(cluster, name) if with_settings else UNSET
    return TopicFacts(name=name, id=placed[0].topic_id, settings=settings, home=_home(settings or {}))


async def _own_settings(cluster: ClusterQueries, name: str) -> dict[str, str | None]:
    resource = DescribeConfigsResource(resource_type=KINDS["topic"], resource_name=name)
    (result,) = (await cluster.ask(DescribeConfigsRequest(resources=[resource]), DescribeConfigsResponse)).results
    must_succeed(name, result)
    return {config.name: config.value for config in result.configs if config.config_source == _SET_ON_TOPIC}


def _home(settings: Mapping[str, str | None]) -> Omittable[str]:
    if link := settings.get("sprawl.link"):
        return f"the source of the link {link}"
    link = (settings.get("sprawl.link.promoted") or "").partition(":")[0]
    return f"here, promoted from the link {link}" if link else UNSET


async def describe_partitions(
    cluster: ClusterQueries, placed: Sequence[Placed], *, is_diskless: bool
) -> list[DescribedPartition]:
    """Adds the offsets that the partitions' leaders report."""
    starts, ends = await asyncio.gather(*(known_offsets(cluster, leaders(placed), at) for at in (EARLIEST, LATEST)))
    tiered = await known_offsets(cluster, leaders(placed), LATEST_TIERED) if is_diskless else {}
    rows = []
    async for partition in cooperatively(placed):
        key = partition.topic, partition.partition
        row = DescribedPartition(
            id=partition.partition,
            leader=partition.leader,
            epoch=partition.leader_epoch,
            replicas=partition.replicas,
            in_sync=partition.in_sync,
            start=starts.get(key),
            end=ends.get(key),
        )
        if is_diskless:
            row.in_segments_to = max(tiered.get(key, -1) + 1, row.start or 0)
            row.in_journal = None if row.end is None else max(row.end - row.in_segments_to, 0)
        rows.append(row)
    return rows


async def full_description(cluster: HttpQueries, name: str) -> TopicDescription:
    """Describes a topic with its partitions. Adds its table and the object store's usage if a broker reports them."""
    placed = await layout(cluster, name)
    facts = await describe_topic(cluster, placed)
    settings = facts.settings or {}
    is_diskless = settings.get("diskless.enable") == "true"
    partitions = await describe_partitions(cluster, placed, is_diskless=is_diskless)
    description = TopicDescription(**structs.asdict(facts), partitions=partitions)
    if settings.get("sprawl.table.mode", "off") != "off":
        with suppress(ClientError, ClusterRefusedError):  # the rest is worth showing without HTTP
            table = await cluster.http("GET", f"/v1/topics/{quote(name, safe='')}/table", answer=TableOfTopic)
            rest = {column.field: column.values for column in table.rest or ()}
            description.table = TableSummary(table.location, table.rows, table.files, rest, table.problems or UNSET)
            description.formats = table.formats
    if is_diskless:
        with suppress(ClientError, ClusterRefusedError):
            description.store = await cluster.http("GET", "/v1/node/store", answer=StoreUse)
    return description
