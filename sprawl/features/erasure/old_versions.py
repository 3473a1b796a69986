"""Searches the versions that a bucket retains of deleted objects, and removes those of segments that have the key.

Every version that may still have a value becomes a gap, so the check exits with code 8 instead of 0. Versions of
journals and table files are never removed, because nothing proves that their other records exist elsewhere. All
functions raise `StoreError`.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.features.erasure.findings import KeyFindings
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.segments import LOG, partition_prefix
from sprawl.tiers.diskless.objects import ROOT as COORDINATOR_TOPICS
from sprawl.tiers.diskless.objects import BadJournalObject, JournalHeader, number_in
from sprawl.tiers.objects.contract import OldVersion
from sprawl.tiers.objects.errors import AccessDenied, Archived, NotFound, Unsupported
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_old_versions, stream_version
from sprawl_protocol.errors import ProtocolError

log = logging.getLogger(__name__)

_PIECE_BYTES: Final = 4 * 1024 * 1024
_EXPIRE: Final = "delete the version in the store, or wait until a lifecycle rule expires noncurrent versions"


async def search_versions(
    findings: KeyFindings,
    store: ObjectStore,
    prefix: str,
    is_relevant: Callable[[str], bool],
    has_value: Callable[[OldVersion], Awaitable[bool]],
    remove: Callable[[OldVersion], Awaitable[str]] | None = None,
) -> None:
    """Records a gap for the old versions below `prefix` that may still have a value.

    `remove` returns the reason if the version has to remain. Without it, the search ends at the first value.
    """
    description = await store.describe()
    if replace(description, versioning=description.versioning is not False).may_omit_objects:
        findings.record_gap(f"listings of {store.url} can omit objects if the bucket has versioning")

    removed: set[tuple[str, str]] = set()
    not_found: set[tuple[str, str]] = set()
    has_soft_deleted = False
    async for version in list_old_versions(store, prefix):
        if not is_relevant(version.key):
            continue
        where = f"version {version.id} of {version.key} in {store.url}"
        if version.is_soft_deleted:
            if not has_soft_deleted:
                findings.record_gap(
                    f"{store.url} retains soft-deleted objects such as {version.key}, which cannot be searched: turn "
                    "off soft delete, and wait for the end of its retention period"
                )
            has_soft_deleted = True
            continue
        try:
            if not await has_value(version):
                continue
        except NotFound:
            not_found.add((version.key, version.id))  # an expired version may be soft-deleted now
            continue
        except (Archived, ProtocolError, BadJournalObject) as problem:
            findings.record_gap(f"{where} cannot be searched ({problem}): {_EXPIRE}")
            continue
        if obstacle := _EXPIRE if remove is None else await remove(version):
            findings.record_gap(f"{where} still has a value: {obstacle}")
            if remove is None:
                return
        else:
            removed.add((version.key, version.id))

    if removed or not_found:
        async for version in list_old_versions(store, prefix):
            if (version.key, version.id) in not_found:
                findings.record_gap(
                    f"version {version.id} of {version.key} in {store.url} is listed but cannot be read: {_EXPIRE}"
                )
            elif (version.key, version.id) in removed:
                cause = "it is soft-deleted now" if version.is_soft_deleted else "the store has not deleted it"
                findings.record_gap(
                    f"version {version.id} of {version.key} in {store.url} still has a value for the erased key: "
                    f"{cause}"
                )
                removed.discard((version.key, version.id))
        findings.removed_versions += len(removed)


async def erase_segment_versions(
    findings: KeyFindings, bucket: TierBucket, key: TopicIdPartition, *, may_delete: bool
) -> None:
    store = bucket.store

    async def remove(version: OldVersion) -> str:
        if not may_delete:
            return "to remove the version, run the check as a user with the Delete permission on the topic"
        try:
            if not await bucket.erase_old_version(version):
                return "the cluster still needs this segment, so check it with `sprawl-admin tier verify`"
        except (AccessDenied, Unsupported) as rejection:
            if store.description.object_lock:
                return "the bucket has object lock, so repeat the check after the version's retention period"
            return str(rejection)
        log.info("erasure check: removed version %s of %s in %s", version.id, version.key, store.url)
        return ""

    await search_versions(
        findings,
        store,
        partition_prefix(*key),
        lambda name: name.endswith(LOG),
        lambda version: findings.has_value(stream_version(store, version, _PIECE_BYTES)),
        remove,
    )


async def search_journal_versions(findings: KeyFindings, store: ObjectStore, topic_id: UUID) -> None:
    async def has_value(version: OldVersion) -> bool:
        content = memoryview(await store.get_version(version, 0, version.size))
        header, positions = await findings.run(partial(JournalHeader.parse, content))
        for part, start in zip(header.parts, positions, strict=True):
            if part.topic_id == topic_id and await findings.count_values(content[start : start + part.size]):
                return True
        return False

    await search_versions(findings, store, COORDINATOR_TOPICS, lambda name: number_in(name) is not None, has_value)
