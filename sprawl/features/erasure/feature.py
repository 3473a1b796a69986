"""Connects erasure to a broker, which coordinates the steps, and takes them on its own files."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Final

from sprawl.base.config.tables import can_write_tables
from sprawl.base.contract.stored_keys import (
    SEARCH_KEY,
    CopyKind,
    KeyInFiles,
    KeySearchOrder,
    KeySearchStep,
    SetAsideAction,
    StoredKeyQuery,
)
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.security import access
from sprawl.base.security.access import Operation, Requester, check_access
from sprawl.base.wire.client import ClientError
from sprawl.broker.quotas.long_requests import DeadlineExceeded, WorkKind
from sprawl.cluster.metadata.image import TopicImage
from sprawl.cluster.metadata.topic_copies import copies_of, copy_holders
from sprawl.features.erasure.cluster_search import ClusterKeySearch
from sprawl.features.tables.feature import TablesFeature
from sprawl.node.services import OptionalFeature, Services
from sprawl.tiers.objects.errors import StoreError
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.features.erasure.findings import KeyFindings
    from sprawl.features.erasure.removal import KeyRemoval
    from sprawl.features.tables.iceberg.topic_table import Lake

_TIMED_OUT: Final = "the search timed out"
_WAIT_SECONDS: Final = 30.0
"""Longest wait for the write-ahead log."""
_CATCH_UP_SECONDS: Final = 300.0
"""Longest wait for the tombstone to reach an upsert table, which may have a backlog."""
_ERASING_STEPS: Final = (
    KeySearchStep.ERASE_DISK,
    KeySearchStep.ERASE_BUCKETS,
    KeySearchStep.AWAIT_JOURNAL,
    KeySearchStep.ERASE_TABLE,
    KeySearchStep.DELAY_INDEX,
)


class ErasureFeature(OptionalFeature):
    def __init__(self, node: Services) -> None:
        super().__init__(node)
        self._metadata = node.metadata
        self._tiers = node.tiers
        self._partitions = node.records.partitions
        self._registry = node.registry
        self._tables = node.feature(TablesFeature)
        self._rewriting = asyncio.Lock()
        """Concurrent rewrites of one file would each restore the other's key."""
        self._rewriting_table = asyncio.Lock()
        node.metadata.calls.serve(SEARCH_KEY, self._take_step)

    async def search(self, user: Requester, query: StoredKeyQuery) -> KeyInFiles:
        """Searches the cluster's files for a key. Raises `ApiError`."""
        search = ClusterKeySearch(self._metadata.calls, self.services.image, self.services.runtime.clock, user, query)
        return await search.run(self._authorized_topic(user, query))

    def _authorized_topic(self, user: Requester, query: StoredKeyQuery) -> TopicImage:
        name = query.topic
        check_access(self._metadata.authorizer, user, Operation.READ, access.topic(name))
        erases = query.set_aside is SetAsideAction.ERASE or query.erase is not None
        if erases:
            check_access(self._metadata.authorizer, user, Operation.WRITE, access.topic(name))
        topic = self.services.image().topics.get(name)
        if topic is None:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"the broker's metadata has no topic {name}")
        if erases:
            config = self.services.settings.topic(self.services.image(), name)
            if topic.internal or config.sprawl_link:
                reason = f"keys cannot be erased from {name}, because it is internal or a mirror"
                raise ApiError(ErrorCode.INVALID_REQUEST, reason)
            if not config.compacts:  # elsewhere, a producer can already delete a key's values
                check_access(self._metadata.authorizer, user, Operation.DELETE, access.topic(name))
        return topic

    def _holder(self, topic: TopicImage, order: KeySearchOrder) -> tuple[TopicImage, set[str] | None]:
        """Returns the topic to search and, for dead letters, the origins that count. Raises `ApiError`."""
        if order.topic_id == topic.id:
            return topic, None
        image = self.services.image()
        holder = image.topics_by_id.get(order.topic_id)
        kinds = {copy.topic: copy.kind for copy in copies_of(topic.name, copy_holders(image))}
        if holder is None or holder.name not in kinds:
            raise ApiError(
                ErrorCode.UNKNOWN_TOPIC_ID, f"topic ID mismatch for {topic.name}: the topic may have been re-created"
            )
        origins = {name for name, kind in kinds.items() if kind is not CopyKind.DEAD_LETTERS}
        return holder, None if holder.name in origins else origins

    async def _take_step(self, user: Requester, order: KeySearchOrder) -> KeyInFiles:
        node, topic = self.services, self._authorized_topic(user, order.query)
        holder, origins = self._holder(topic, order)
        if order.step in _ERASING_STEPS and order.query.erase is None:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"a search cannot change the {order.step}")
        for module in ("places", "old_versions", "set_aside", "removal"):
            await import_in_thread(node.runtime.in_thread, f"sprawl.features.erasure.{module}")
        from sprawl.features.erasure.findings import KeyFindings  # few nodes are asked
        from sprawl.features.erasure.removal import KeyRemoval
        from sprawl.records.reading.reader import RecordReader
        from sprawl.records.reading.topic_mask import mask_for

        schemas = self._registry.record_schemas()
        mask = mask_for(topic.name, self._metadata.masks_of(user))
        if mask is not None and mask.hides_keys:
            raise ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"the keys of {topic.name} are masked")
        budget = node.long_requests
        reader = RecordReader(topic.name, schemas, mask=mask, quota=None, in_thread=partial(budget.in_thread, user))
        settings = node.settings.topic(node.image(), topic.name).key_settings
        findings = KeyFindings(node.identity.node_id, reader, order.query, settings, origins)
        try:
            async with budget.admit(user, order.query.seconds), budget.slot(WorkKind.ERASURE, user, queue_seconds=None):
                if order.step in _ERASING_STEPS:
                    before = order.query.before if holder is topic else None
                    await self._erase(KeyRemoval(findings, node.runtime, before), holder, order)
                else:
                    await self._search(findings, user, holder, order)
        except (StoreError, OSError, ApiError, ClientError) as problem:
            outcome = "not erased" if order.step in _ERASING_STEPS else "not searched"
            findings.record_gap(f"{order.step} {outcome}: {_cause_of(problem)}")
        return findings.result()

    async def _erase(self, removal: KeyRemoval, topic: TopicImage, order: KeySearchOrder) -> None:
        node, tier, store = self.services, self._tiers.service, self.services.tier_store
        config = node.settings.topic(node.image(), topic.name)
        match order.step:
            case KeySearchStep.ERASE_DISK:
                for index in order.partitions:
                    if (partition := self._partitions.find_by_id(topic.id, index)) is not None:
                        await removal.from_log(node.records.cleaner, partition.log)
                await removal.from_deleted_files(node.logs.directory, topic, set(order.partitions))
            case KeySearchStep.ERASE_BUCKETS if tier is not None and tier.usable:
                await removal.from_tier(tier, node.config.sprawl_tier_url, topic.id, order.partitions)
            case KeySearchStep.AWAIT_JOURNAL if config.diskless_enable and store is not None:
                await removal.await_journal(store, topic.id)
            case KeySearchStep.ERASE_TABLE if can_write_tables():
                await self._erase_from_table(removal, topic, is_written=config.sprawl_table_mode != "off")
            case KeySearchStep.DELAY_INDEX if config.sprawl_deliver_to:
                if tier is not None:
                    await tier.forget_cached(topic.id)
                await node.hooks.rebuild_delay_index()

    async def _search(self, findings: KeyFindings, user: Requester, topic: TopicImage, order: KeySearchOrder) -> None:
        from sprawl.features.erasure.old_versions import erase_segment_versions, search_journal_versions
        from sprawl.features.erasure.places import search_bucket, search_disk, search_journals
        from sprawl.features.erasure.set_aside import SetAsideFiles

        node, tier, store = self.services, self._tiers.service, self.services.tier_store
        config = node.settings.topic(node.image(), topic.name)
        match order.step:
            case KeySearchStep.JOURNAL if config.diskless_enable and store is not None:
                await search_journals(findings, store, topic.id)
                await self._tiers.verify_buckets()
            case KeySearchStep.JOURNAL if config.diskless_enable:
                findings.record_gap("the journal was not searched, because this broker has no bucket configured")
            case KeySearchStep.DISK:
                for index in order.partitions:
                    if (partition := self._partitions.find_by_id(topic.id, index)) is not None:
                        await partition.log.make_stable()  # flushes the batches that are only in memory
                await search_disk(findings, node.runtime, node.logs.directory, topic, set(order.partitions))
            case KeySearchStep.SET_ASIDE:
                erases = order.query.set_aside is SetAsideAction.ERASE
                async with self._rewriting if erases else nullcontext():
                    await SetAsideFiles(findings, node.runtime, node.logs, topic, erases=erases).run()
            case KeySearchStep.BUCKETS if tier is not None and store is not None:
                for key in ((topic.id, index) for index in order.partitions):
                    await search_bucket(findings, store, "tier", key, partial(tier.uploading, key))
                    if tier.second_region is not None:
                        await search_bucket(findings, tier.second_region.store, "second region", key, set)
                await self._tiers.verify_buckets()
            case KeySearchStep.BUCKETS if config.remote_storage_enable:
                findings.record_gap("the cloud tier was not searched, because it is not configured on this broker")
            case KeySearchStep.TABLE:
                await self._search_table(findings, topic, is_written=config.sprawl_table_mode != "off")
            case KeySearchStep.BUFFERS:
                if tier is not None:
                    await tier.forget_cached(topic.id)
                async with asyncio.timeout(_WAIT_SECONDS):
                    if config.sprawl_deliver_to:
                        await node.hooks.rebuild_delay_index()
                    await node.logs.overwrite_write_ahead()
            case KeySearchStep.SEGMENT_VERSIONS if tier is not None and not tier.usable:
                findings.record_gap("old versions were not searched, because the bucket is not usable")
            case KeySearchStep.SEGMENT_VERSIONS if tier is not None:
                may_delete = self._metadata.authorizer.authorize(
                    user, Operation.DELETE, access.topic(topic.name), quiet=True
                )
                for bucket in list(tier.buckets.values()):
                    for index in order.partitions:
                        await erase_segment_versions(findings, bucket, (topic.id, index), may_delete=may_delete)
            case KeySearchStep.SHARED_VERSIONS:
                if config.diskless_enable and store is not None:
                    await search_journal_versions(findings, store, topic.id)
                await self._search_table(findings, topic, is_written=False, old_versions=True)

    async def _search_table(
        self, findings: KeyFindings, topic: TopicImage, *, is_written: bool, old_versions: bool = False
    ) -> None:
        """Searches the topic's table. Any topic may have one, because it remains after `sprawl.table.mode=off`."""
        node = self.services
        if not can_write_tables():
            if is_written:
                findings.record_gap("the table was not searched, because this broker lacks the libraries for tables")
            return
        writers = await self._tables.begun()
        if is_written and writers is not None:
            await writers.catch_up_here(topic.name)  # the writer may hold rows that compaction has removed since
        async with self._lake() as lake:
            from sprawl.features.erasure.table_search import search_table

            await search_table(findings, node.runtime, lake, topic, old_versions=old_versions)

    async def _erase_from_table(self, removal: KeyRemoval, topic: TopicImage, *, is_written: bool) -> None:
        writers = await self._tables.begun() if is_written else None
        async with self._rewriting_table, self._lake() as lake:
            from sprawl.features.erasure.table_search import erase_from_table

            if writers is not None:
                await writers.catch_up_here(topic.name, _CATCH_UP_SECONDS)
            async with nullcontext() if writers is None else writers.suspended(topic.id):
                await erase_from_table(removal, self.services.runtime, lake, topic)

    @asynccontextmanager
    async def _lake(self) -> AsyncIterator[Lake]:
        node = self.services
        await import_in_thread(node.runtime.in_thread, "sprawl.features.erasure.table_search")
        from sprawl.features.tables.iceberg.table_store import location, open_table_store, url_of_tables
        from sprawl.features.tables.iceberg.topic_table import Lake

        url = url_of_tables(node.present(), node.runtime)
        opener = node.open_store if node.open_store and node.present().table_url else open_table_store
        store = await opener(url, node.runtime)
        tiers = self._tiers
        try:
            yield Lake(
                store, location(url), node.runtime, confirm=tiers.confirm_history, verify=tiers.verify_table_store
            )
            await tiers.verify_table_store()
        finally:
            await store.close()


def _cause_of(problem: Exception) -> str:
    if isinstance(problem, DeadlineExceeded):
        return _TIMED_OUT
    return str(problem).rstrip(".") or _TIMED_OUT
