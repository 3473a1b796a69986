"""Simulated consumers and offset committers, which check each response as it arrives.

They raise `HistoryError` if two consumers read different records at one offset, if an offset is skipped, or if a
committed offset is lost. They run during faults, so they also detect transient errors.
"""

from __future__ import annotations

import asyncio
from typing import Final

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
)
from sprawl_protocol.records import headers, records_of
from tools.history.entries import Entry
from tools.history.ledger import HistoryError, Ledger
from tools.simulate.clients import ClientLinks
from tools.simulate.commits import CommitJournal
from tools.simulated_runtime import SimulatedRuntime

_BACKOFF_SECONDS: Final = 0.1
_MAX_WAIT_MS: Final = 1000
_INVALID_EPOCH_RATE: Final = 0.02
"""The fraction of fetches with a future leader epoch, which the broker must reject (KIP-320)."""
_INVALID_EPOCH_OFFSET: Final = 100_000
_RETURN_TO_LEADER_RATE: Final = 0.05
"""The fraction of fetches from a follower after which the consumer returns to the leader, as after a metadata refresh.
"""


class SimulatedReader:
    """Consumes one partition from its start, and occasionally seeks back."""

    def __init__(
        self,
        runtime: SimulatedRuntime,
        links: ClientLinks,
        topic: str,
        partition: int,
        ledger: Ledger,
        pause: float,
        rack: str,
    ) -> None:
        """Creates a consumer that fetches every `pause` seconds, or long-polls if that is 0.

        It follows the leader's preferred read replica for its `rack` (KIP-392).
        """
        self._rack = rack
        self._preferred_replica = ""
        self.redirects = 0
        self._runtime = runtime
        self._interval = pause
        self._links = links
        self._topic = topic
        self._partition = partition
        self._ledger = ledger
        self._leader = ""
        self._epoch = -1
        self.position = 0
        self.journal: list[Entry] = [["client", "consumer", {"kind": "consumer"}]]
        self._seek(0)

    async def run(self) -> None:
        while True:
            try:
                await self._poll_once()
            except ClientError, OSError:
                self._leader = self._preferred_replica = ""
                await asyncio.sleep(_BACKOFF_SECONDS)
            if self._interval and self._leader:
                await asyncio.sleep(self._interval * (0.5 + self._runtime.rng.random()))

    async def _poll_once(self) -> None:
        if not self._leader:
            name, epoch = (await self._links.leadership(self._topic)).get(self._partition, ("", -1))
            if not name or epoch < self._epoch:  # like real clients, ignore stale metadata
                await asyncio.sleep(_BACKOFF_SECONDS)
                return
            self._leader, self._epoch = name, epoch
        broker = self._preferred_replica or self._leader
        client = await self._links.to(broker)
        has_invalid_epoch = self._runtime.rng.random() < _INVALID_EPOCH_RATE
        requested = FetchPartition(
            partition=self._partition,
            current_leader_epoch=self._epoch + (_INVALID_EPOCH_OFFSET if has_invalid_epoch else 0),
            fetch_offset=self.position,
            partition_max_bytes=1 << 18,
        )
        request = FetchRequest(
            max_wait_ms=0 if self._interval else _MAX_WAIT_MS,
            min_bytes=1,
            topics=[FetchTopic(topic=self._topic, partitions=[requested])],
            rack_id=self._rack,
        )
        answer = await client.request(request, version=12, expect=FetchResponse)
        if answer.error_code:
            self._leader = self._preferred_replica = ""
            await asyncio.sleep(_BACKOFF_SECONDS)
            return
        data = answer.responses[0].partitions[0]
        error = ErrorCode(data.error_code)
        if has_invalid_epoch:
            if data.records:  # a relay whose leader is silent answers without an error, and without records
                raise HistoryError(f"{self._ledger.name}: {broker} answers in a leader epoch that does not exist yet")
            return
        if self._preferred_replica and (
            error is not ErrorCode.NONE or self._runtime.rng.random() < _RETURN_TO_LEADER_RATE
        ):
            self._preferred_replica = ""  # after any error from a follower, ask the leader
            if error is not ErrorCode.NONE:
                return
        if error is ErrorCode.OFFSET_OUT_OF_RANGE:
            raise HistoryError(
                f"{self._ledger.name}: node {self._leader} says that offset {self.position}, up to which all was read, "
                f"does not exist (it has {data.log_start_offset} to {data.high_watermark})"
            )
        if error is not ErrorCode.NONE:
            self._leader = ""
            await asyncio.sleep(_BACKOFF_SECONDS)
            return
        if data.preferred_read_replica >= 0:
            self._preferred_replica = f"n{data.preferred_read_replica}"
            self.redirects += 1
            return
        if any(header.base_offset >= data.high_watermark for _, header in headers(data.records or b"")):
            raise HistoryError(f"{self._ledger.name}: {broker} sends records behind its high watermark")
        self._consume(bytes(data.records or b""))
        if self.position and self._runtime.rng.random() < 0.01:
            self._seek(self._runtime.rng.randrange(self.position))

    def _seek(self, offset: int) -> None:
        self.position = offset
        self.journal.append(["seek", self._runtime.clock.monotonic(), self._partition, offset])

    def _consume(self, records: bytes) -> None:
        read: list[tuple[int, int, int]] = []
        for position, header in headers(records):
            if header.next_offset <= self.position:
                continue
            for record in records_of(records, position):
                if record.offset < self.position:
                    continue
                if record.offset > self.position:
                    gap = f"after offset {self.position - 1} comes {record.offset}"
                    raise HistoryError(f"{self._ledger.name}: {gap}: something is left out")
                value = int(bytes(record.value or b""))
                self._ledger.record_read(record.offset, value)
                read.append((self._partition, record.offset, value))
                self.position = record.offset + 1
        if read:
            self.journal.append(["poll", self._runtime.clock.monotonic(), read])


class SimulatedCommitter:
    """Commits increasing offsets for a group of its own, and checks that OffsetFetch returns them."""

    def __init__(
        self,
        runtime: SimulatedRuntime,
        links: ClientLinks,
        group: str,
        topic: str,
        partition: int,
        pause: float,
    ) -> None:
        self._runtime = runtime
        self._links = links
        self._group = group
        self._topic = topic
        self._partition = partition
        self._interval = pause
        self._coordinator = ""
        self.acknowledged = -1
        self.sent = -1
        self.journal = CommitJournal(group, topic, partition)
        self.unknown: set[int] = set()
        """Commits without a response, which may still take effect."""

    async def run(self) -> None:
        while True:
            try:
                await self._poll_once()
            except ClientError, OSError:
                self._coordinator = ""
            await asyncio.sleep(self._interval * (0.5 + self._runtime.rng.random()))

    async def _poll_once(self) -> None:
        client = await self._client()
        if client is None:
            return
        if self._runtime.rng.random() < 0.5:
            await self._commit(client)
        elif not await self.poll(client):
            self._coordinator = ""

    async def _client(self) -> KafkaClient | None:
        if not self._coordinator:
            client = await self._links.any()
            answer = await client.request(
                FindCoordinatorRequest(key_type=0, coordinator_keys=[self._group]), expect=FindCoordinatorResponse
            )
            found = answer.coordinators[0]
            if found.error_code:
                return None
            self._coordinator = found.host
        return await self._links.to(self._coordinator)

    async def _commit(self, client: KafkaClient) -> None:
        requested = self.sent = self.sent + 1
        self.unknown.add(requested)
        self.journal.sent(requested)
        partition = OffsetCommitRequestPartition(partition_index=self._partition, committed_offset=requested)
        answer = await client.request(
            OffsetCommitRequest(
                group_id=self._group, topics=[OffsetCommitRequestTopic(name=self._topic, partitions=[partition])]
            ),
            version=8,
            expect=OffsetCommitResponse,
        )
        if answer.topics[0].partitions[0].error_code:
            self._coordinator = ""
        else:
            self.acknowledged = requested
            self.unknown.discard(requested)
            self.journal.acknowledged(requested, self._runtime.clock.monotonic())

    async def poll(self, client: KafkaClient) -> bool:
        """Fetches the committed offset, and returns False on an error. Raises `HistoryError` if a commit is lost."""
        before = self.acknowledged
        topic = OffsetFetchRequestTopics(name=self._topic, partition_indexes=[self._partition])
        answer = await client.request(
            OffsetFetchRequest(
                groups=[OffsetFetchRequestGroup(group_id=self._group, topics=[topic])], require_stable=False
            ),
            version=8,
            expect=OffsetFetchResponse,
        )
        group = answer.groups[0]
        if group.error_code or group.topics[0].partitions[0].error_code:
            return False
        found = group.topics[0].partitions[0].committed_offset
        if found < before and found not in self.unknown:
            raise HistoryError(f"group {self._group}: offset {before} was committed, {found} is remembered")
        if found > self.sent:
            raise HistoryError(f"group {self._group}: offset {found} is remembered, which was never committed")
        return True
