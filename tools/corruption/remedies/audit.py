"""Applies the check of `survivors.py` to all partitions of a cluster."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from sprawl.broker.transactions.coordinator import TOPIC as TRANSACTIONS_TOPIC
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC
from sprawl.storage.salvage import LogLoss
from sprawl.tiers.catalog.segments import LOG, MANIFEST
from tools.corruption.client import MatrixClient, WrongDataError, split_name
from tools.corruption.ledger import segments_in
from tools.corruption.remedies.operator import partition_of
from tools.corruption.remedies.survivors import BUCKET, Copies, PartitionSurvivors
from tools.corruption.site import DamageSite
from tools.corruption.workload import COMPACTED, SHARE_STATE_TOPIC, MatrixWorkload, has_other_writers

_SEGMENT: Final = re.compile(r"([^/]+)/[0-9]{20}\.log")
_FORMER_SEGMENT: Final = re.compile(r"([^/]+)/damaged-copy/[0-9]{20}\.log")
_SEGMENT_OR_SET_ASIDE: Final = re.compile(r"(?:cut\.[^/]+-stray/)?([^/]+)/[0-9]{20}\.log")


class SurvivorAudit:
    def __init__(self, site: DamageSite, client: MatrixClient, workload: MatrixWorkload) -> None:
        self._site = site
        self._client = client
        self._workload = workload
        self._starts: dict[str, int] = {}
        self._survivors: dict[str, PartitionSurvivors] = {}
        self._ignored: set[str] = set()
        self.faults: list[str] = []
        self.lost_records = 0

    async def read_ledgers(self) -> None:
        """Learns the log start offsets, and the records that brokers have written. Open transactions do not matter."""
        for name, ledger in self._workload.ledgers_by_partition.items():
            self._starts[name] = await self._client.start_offset(*split_name(name))
            if has_other_writers(name):
                ledger.retained_from = max(ledger.retained_from, self._starts[name])
                ledger.check_consumed(await self._client.read(*split_name(name)), has_other_writers=True)

    def begin(self) -> None:
        """Reads the files just before the damage."""
        for name, copies in self._copies():
            topic, _ = split_name(name)
            ledger = self._workload.ledgers_by_partition[name]
            ledger = replace(ledger, committed=ledger.committed | self._workload.records_to_commit(topic))
            is_cleaned = topic in (COMPACTED, SCHEMAS_TOPIC)
            self._survivors[name] = PartitionSurvivors(ledger, self._starts[name], copies, is_cleaned=is_cleaned)

    def ignore(self, topic: str) -> None:
        """Permits any loss in a topic."""
        self._ignored.add(topic)

    def scan(self) -> None:
        for name, copies in self._copies():
            self._survivors[name].scan(copies)
        for name, copies in self._copies(_FORMER_SEGMENT):
            for broker in sorted(copies.keys() - {BUCKET}):
                self._survivors[name].scan_former(copies[broker])

    def check_preview(self, previews: Sequence[LogLoss]) -> None:
        for preview in previews:
            faults = self._survivors[partition_of(preview)].preview_faults(preview)
            self.faults += [fault for fault in faults if fault not in self.faults]

    def accept(self, name: str, preview: LogLoss | None) -> None:
        self._survivors[name].accept(preview)

    async def check_consumers(self) -> None:
        """Reads all partitions, and removes the records that were lost with good reason from the workload's ledgers.

        Raises `WrongDataError`, `NotHealedError`.
        """
        for name, copies in self._copies(_SEGMENT_OR_SET_ASIDE):
            survivors = self._survivors[name]
            start = await self._client.start_offset(*split_name(name))
            consumed = await self._client.read(*split_name(name))
            lost = survivors.lost(consumed)
            if split_name(name)[0] not in self._ignored:
                self.faults += survivors.faults(consumed, start, has_other_writers=has_other_writers(name))
                self.faults += survivors.destruction_faults(consumed, copies)
                self.lost_records += len(lost)

            end = await self._client.end_offset(*split_name(name))
            if split_name(name)[0] in (SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC):  # their coordinators rewrite keys
                lost |= survivors.given_up()
            if start < self._starts[name]:  # an empty replica has replaced the log, without its deleted records
                deleted = self._workload.ledgers_by_partition[name].committed.items()
                lost |= {at: record for at, record in deleted if at < self._starts[name] and consumed.get(at) != record}
            self._workload.forget(name, lost, range(start, end))
        if self.faults:
            raise WrongDataError(self.faults[0])

    def _copies(self, pattern: re.Pattern[str] = _SEGMENT) -> Iterator[tuple[str, Copies]]:
        by_partition: dict[str, dict[int, list[bytes]]] = defaultdict(lambda: defaultdict(list))
        for broker in self._site.shape.brokers:
            for path, data in self._site.listing(broker).items():
                if match := pattern.fullmatch(path):
                    by_partition[match[1]][broker].append(data)

        bucket = self._site.bucket_listing()
        for topic, folder in self._workload.bucket_folders.items():
            uploaded = [key for key in segments_in(bucket, folder) if key.removesuffix(LOG) + MANIFEST in bucket]
            by_partition[f"{topic}-0"][BUCKET] = [bucket[key] for key in uploaded]

        for name in self._workload.ledgers_by_partition:
            yield name, by_partition[name] or {BUCKET: []}
