"""Reads the tiered and the local part of partitions, and the journal of diskless topics.

Uses only Kafka's protocol (KIP-405, KIP-1005), for topics with `remote.storage.enable`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import quote

from sprawl.operations.cluster_queries import ClusterQueries, HttpQueries
from sprawl.operations.configs import topic_settings
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.layout import Placed, layout, leaders
from sprawl.operations.listings import describe_topic, has_table, is_diskless
from sprawl.operations.offsets import EARLIEST, LATEST, known_offsets
from sprawl.wire.client import ClientError

ENABLED: Final = "remote.storage.enable"
EARLIEST_LOCAL: Final = -4
LATEST_TIERED: Final = -5
"""ListOffsets' numbers."""


async def list_tiered(cluster: ClusterQueries, placed: Sequence[Placed] | None = None) -> list[dict[str, Any]]:
    """Unknown offsets are None. `placed`: the layout of partitions, if the caller has it."""
    if placed is None:
        placed = await layout(cluster)
    settings = await topic_settings(cluster, {partition.topic for partition in placed}, (ENABLED,))
    tiered = [partition for partition in placed if settings.get(partition.topic, {}).get(ENABLED) == "true"]
    start, copied, local, end = await asyncio.gather(
        *(known_offsets(cluster, leaders(tiered), at) for at in (EARLIEST, LATEST_TIERED, EARLIEST_LOCAL, LATEST))
    )
    rows = []
    for part in sorted((place.topic, place.partition) for place in tiered):
        begins, on_disk, last = start.get(part), local.get(part), copied.get(part, -1)
        rows.append(
            {
                "id": f"{part[0]}-{part[1]}",
                "topic": part[0],
                "partition": part[1],
                "start": begins,
                "in_cloud_to": None if last < 0 else last,
                "on_disk_from": on_disk,
                "end": end.get(part),
                "only_in_cloud": None if begins is None or on_disk is None else max(0, on_disk - begins),
            }
        )
    return rows


async def describe_with_places(cluster: HttpQueries, name: str) -> dict[str, Any]:
    """Describes a topic with the offsets of its partitions; None where a leader does not answer.

    Adds its table and the use of the object store if a broker tells them over HTTP."""
    description = await describe_topic(cluster, name)
    if has_table(description):
        table = await _answer_of(cluster, f"/v1/topics/{quote(name, safe='')}/table")
        if table is not None:
            rest = {column["field"]: column["values"] for column in table["rest"] or ()}
            description["table"] = {**{part: table[part] for part in ("location", "rows", "files")}, "rest": rest}
    leaders = {(name, row["id"]): row["leader"] for row in description["partitions"]}
    start, end = await asyncio.gather(*(known_offsets(cluster, leaders, at) for at in (EARLIEST, LATEST)))
    if not is_diskless(description):
        for row in description["partitions"]:
            row |= {"start": start.get((name, row["id"])), "end": end.get((name, row["id"]))}
        return description
    tiered = await known_offsets(cluster, leaders, LATEST_TIERED)
    partitions = []
    for partition in description["partitions"]:
        part = name, partition["id"]
        first, last = start.get(part), end.get(part)
        in_segments = max(tiered.get(part, -1) + 1, first or 0)
        in_journal = None if last is None else max(last - in_segments, 0)
        partitions.append(
            {**partition, "start": first, "in_segments_to": in_segments, "in_journal": in_journal, "end": last}
        )
    used = await _answer_of(cluster, "/v1/node/store")
    rest = {name: value for name, value in description.items() if name != "partitions"}
    return {**rest, **({} if used is None else {"store": used}), "partitions": partitions}


async def _answer_of(cluster: HttpQueries, path: str) -> Any:
    """Returns None if no broker answers, because the rest of a description is worth showing."""
    try:
        return await cluster.http("GET", path)
    except (ClientError, ClusterRefusedError):
        return None
