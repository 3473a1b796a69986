"""Keeps a `Catalog` for each partition, up to this broker's position in `__sprawl_tier`.

It reports to writers whether their record took effect, and notifies subscribers when a catalog changes. It does no I/O.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.records import DELETED_TOPIC_EPOCH, TierRecord
from sprawl.tiers.catalog.snapshot import CatalogPart

log = logging.getLogger(__name__)


class Catalogs:
    def __init__(self) -> None:
        self.refused = 0
        """Number of records that a catalog has rejected."""
        self._catalogs: dict[TopicIdPartition, Catalog] = {}
        self._waiters: dict[str, asyncio.Future[str | None]] = {}
        self._listeners: list[Callable[[TopicIdPartition], None]] = []

    def __getitem__(self, key: TopicIdPartition) -> Catalog:
        """Returns an empty catalog for an unknown partition."""
        catalog = self._catalogs.get(key)
        return Catalog() if catalog is None else catalog

    def __contains__(self, key: TopicIdPartition) -> bool:
        return key in self._catalogs

    def keys(self) -> list[TopicIdPartition]:
        return list(self._catalogs)

    def all(self) -> list[Catalog]:
        return list(self._catalogs.values())

    def subscribe(self, listener: Callable[[TopicIdPartition], None]) -> None:
        self._listeners.append(listener)

    def apply(self, record: TierRecord) -> None:
        """Applies a record. A deleted topic's catalog is dropped with its last segment."""
        key = (record.topic_id, record.partition)
        catalog = self._catalogs[key] = self[key]
        rejection = catalog.apply(record)
        if catalog.leader_epoch == DELETED_TOPIC_EPOCH and not len(catalog):
            del self._catalogs[key]
        if rejection is not None:
            self.refused += 1
            log.info("ignored %s of %s-%d from broker %d: %s", record.kind.value, *key, record.node, rejection)
        waiter = self._waiters.pop(record.token, None)
        if waiter is not None and not waiter.done():
            waiter.set_result(rejection)
        for listener in self._listeners:
            listener(key)

    def parts_of(self, keys: Iterable[TopicIdPartition]) -> list[CatalogPart]:
        """Returns the present catalogs, for a snapshot."""
        return [
            CatalogPart(
                key,
                self[key].leader_epoch,
                self[key].compacted_until,
                self[key].dated_until,
                tuple(replace(entry) for entry in self[key].entries),
                self[key].tail,
            )
            for key in keys
        ]

    def load_snapshot(self, former: Iterable[TopicIdPartition], catalogs: Mapping[TopicIdPartition, Catalog]) -> None:
        """Replaces the `former` catalogs with those of a snapshot, because this broker has missed records."""
        for key in {*former, *catalogs}:
            self._catalogs.pop(key, None)
            if key in catalogs:
                self._catalogs[key] = catalogs[key]
            for listener in self._listeners:
                listener(key)

    def expect(self, token: str) -> asyncio.Future[str | None]:
        """Returns a future for the record with that token: None if it took effect, else the reason why it is void."""
        waiter: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        self._waiters[token] = waiter
        waiter.add_done_callback(lambda _: self._waiters.pop(token, None))
        return waiter
