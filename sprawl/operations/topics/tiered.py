"""Reads the tiered and the local part of partitions.

Offsets need only Kafka's protocol (KIP-405, KIP-1005). Bytes need Sprawl's HTTP API.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.loads import ClusterBackup
from sprawl.base.contract.tiers import TieredOffsets
from sprawl.base.contract.topics import ActiveTopic, TopicTiers
from sprawl.operations.cluster_queries import ClusterQueries, HttpQueries
from sprawl.operations.configs import topic_settings
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.layout import Placed, layout, leaders
from sprawl.operations.offsets import EARLIEST, LATEST, known_offsets

ENABLED: Final = "remote.storage.enable"
EARLIEST_LOCAL: Final = -4
LATEST_TIERED: Final = -5
"""ListOffsets' numbers."""
_PAGE: Final = 1000


async def list_tiered(cluster: ClusterQueries, placed: Sequence[Placed] | None = None) -> list[TieredOffsets]:
    """Lists the partitions with a cloud tier. `placed`: the layout of partitions, if the caller has it."""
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
            TieredOffsets(
                id=f"{part[0]}-{part[1]}",
                topic=part[0],
                partition=part[1],
                start=begins,
                in_cloud_to=None if last < 0 else last,
                on_disk_from=on_disk,
                end=end.get(part),
                only_in_cloud=None if begins is None or on_disk is None else max(0, on_disk - begins),
            )
        )
    return rows


async def topic_tiers(cluster: HttpQueries, backup: ClusterBackup | None = None) -> list[TopicTiers]:
    """Lists the bytes of all topics but internal ones, by tier. Raises `ClusterRefusedError`."""
    backup = backup or await backup_figures(cluster)
    old_versions = backup.old_version_bytes if backup.enabled else {}
    trash, cache = (backup.trash_bytes, backup.cache_bytes) if backup.enabled else ({}, {})
    return [
        TopicTiers(
            topic.name,
            topic.memory_bytes,
            topic.bytes,
            topic.bucket_bytes,
            None if trash is None else trash.get(topic.name, 0),
            None if cache is None else cache.get(topic.name, 0),
            None if old_versions is None else old_versions.get(topic.name, 0),
        )
        for topic in await topic_activity(cluster)
    ]


async def topic_activity(cluster: HttpQueries) -> list[ActiveTopic]:
    """Lists the size and traffic of all topics except internal ones. Raises `ClusterRefusedError`."""
    topics: list[ActiveTopic] = []
    while True:
        path = f"/v1/topic-activity?only=own&first={len(topics)}&limit={_PAGE}"
        page = await cluster.http("GET", path, answer=list[ActiveTopic])
        topics += page
        if len(page) < _PAGE:
            return topics


async def backup_figures(cluster: HttpQueries) -> ClusterBackup:
    """Returns the backup status, which is empty if the user may not describe the cluster, or the broker is too old."""
    try:
        return await cluster.http("GET", "/v1/backup", answer=ClusterBackup)
    except ClusterRefusedError:
        return ClusterBackup(enabled=True)
