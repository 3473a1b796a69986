"""Compares the cluster with the history of its applications. Only the plan of a repair allows a loss.

- Everything that the plan did not report as lost exists: records at their offsets, transactions, commits and schemas.
- A `read_committed` consumer reaches the end, and sees no partial transaction that the plan did not report.
- No restore makes a group skip unprocessed records.
- A value that a bucket had before a repair is still in a bucket or in its topic after all sweeps.

The applications themselves detect reused IDs.
"""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from sprawl_protocol.records import headers, records_of
from sprawl_protocol.transaction_markers import ReadCommitted
from tools.history.ledger import HistoryError
from tools.simulate.losses import PlanPromise, ValuePlace, WrittenValue
from tools.simulate.objects import Bucket
from tools.simulate.operators.applications import (
    GROUP,
    ORDERS,
    RETRY_SECONDS,
    VALUE,
    Applications,
)
from tools.simulate.transactions import stable_offset

_READ_SECONDS: Final = 120.0


class OperatorJudge:
    def __init__(self, applications: Applications, buckets: Sequence[Bucket], now: Callable[[], float]) -> None:
        self._journal = applications
        self._buckets = buckets
        self._now = now
        self._links = applications.links()
        self._stored: dict[str, set[bytes]] = {bucket.name: set() for bucket in buckets}
        """Acknowledged values that each bucket had before a repair."""
        self._offsets: Mapping[bytes, int] = {}
        """The offset of each value in the last full read."""

    def replace_bucket(self, first: Bucket) -> None:
        """Gives the first region another bucket."""
        self._buckets = [first, *self._buckets[1:]]
        self._stored[first.name] = set()

    def note_buckets(self) -> None:
        acknowledged = {written.value for written in self._journal.written}
        for bucket in self._buckets:
            self._stored[bucket.name] |= _values_in(bucket) & acknowledged

    def check_buckets(self) -> None:
        """Checks that each value which a bucket had before a repair is still in it or in its topic."""
        for bucket in self._buckets:
            if destroyed := self._stored[bucket.name] - _values_in(bucket) - self._offsets.keys():
                raise HistoryError(f"{bucket.name} had {len(destroyed)} records that are destroyed: {min(destroyed)!r}")

    async def check(self, places: Collection[ValuePlace], promise: PlanPromise) -> None:
        """Checks all partitions, offsets and schemas, and removes the plan's losses from the history."""
        began = self._now()
        readings = await asyncio.gather(*map(self._read, places))
        self._offsets = {value: offset for reading in readings for value, offset in reading.items()}
        self._check_records(promise, began)
        self._check_transactions(promise, began)
        await self._check_group(promise, began)
        await self._check_schemas(promise)

    def _is_stored(self, written: WrittenValue) -> bool:
        return self._offsets.get(written.value) == written.offset

    def _check_records(self, promise: PlanPromise, began: float) -> None:
        for written in list(self._journal.written):
            if written.acknowledged_at < began and not self._is_stored(written):
                if promise.covers(written):
                    raise HistoryError(f"a record is lost without a word: {written}")
                self._journal.written.remove(written)

    def _check_transactions(self, promise: PlanPromise, began: float) -> None:
        for booking in list(self._journal.bookings):
            seen = sum(map(self._is_stored, booking.parts))
            is_new = promise.at < booking.commit_sent_at < math.inf
            is_former = bool(booking.parts) and booking.parts[0].sent_at < promise.at and not is_new
            if is_former and promise.may_split(booking):
                if booking.commit_sent_at < math.inf or seen:
                    self._journal.bookings.remove(booking)
            elif seen and booking.commit_sent_at == math.inf:
                raise HistoryError(f"a transaction is visible without a commit: {booking}")
            elif seen == 1 and booking.parts[-1].acknowledged_at < began:
                raise HistoryError(f"a transaction is split without a word: {booking}")
            elif not seen and booking.committed_at < began:
                if is_new or (any(map(promise.covers, booking.parts)) and not promise.may_abort(booking)):
                    raise HistoryError(f"a committed transaction has vanished: {booking}")
                self._journal.bookings.remove(booking)

    async def _check_group(self, promise: PlanPromise, began: float) -> None:
        journal = self._journal
        committed = await stable_offset(self._links, GROUP, ORDERS)
        promised = max((offset for at, offset in journal.commits if at < min(began, promise.commits_until)), default=-1)
        if committed < min(promised, promise.moved_offsets.get((GROUP, ORDERS, 0), promised)):
            raise HistoryError(f"the group is at {committed}, but has committed {promised}")
        for order, invoice in list(journal.invoices.items()):
            if invoice not in self._offsets:
                if not promise.may_skip(GROUP) and self._offsets.get(order, committed) < committed:
                    raise HistoryError(f"work is skipped: the group is at {committed}, and {order!r} has no invoice")
                del journal.invoices[order]
        journal.commits.clear()

    async def _check_schemas(self, promise: PlanPromise) -> None:
        for schema_id, schema in list(self._journal.schemas.items()):
            answer = await self._journal.ask_registry("GET", f"/schemas/ids/{schema_id}")
            if "schema" not in answer and promise.schemas_until <= schema.at < promise.at:
                del self._journal.schemas[schema_id]
            elif json.loads(answer.get("schema", "null")) != json.loads(schema.text):
                raise HistoryError(f"schema {schema_id} was {schema}, and is {answer}")

    async def _read(self, place: ValuePlace) -> dict[bytes, int]:
        """Produces a record, and returns the offset of each committed value up to it."""
        offsets: dict[bytes, int] = {}
        links, position, step = self._journal.links(), 0, "takes no record"
        with suppress(TimeoutError):
            async with asyncio.timeout(_READ_SECONDS):
                last = await self._journal.write(links, place)
                leader = ""
                while position <= last.offset:
                    step = f"cannot be read from offset {position} to {last.offset}"
                    before = position
                    with suppress(ClientError, OSError, LookupError):
                        # A search before each fetch would wait for a dead machine each third time.
                        leader = leader or (await links.leaders(place.topic))[place.partition]
                        client = await links.to(leader)
                        answer = await client.request(_fetch(place, position), version=12, expect=FetchResponse)
                        position = _collect_committed(answer, position, offsets)
                    if position == before:
                        leader = ""
                        await asyncio.sleep(RETRY_SECONDS)
                return offsets
        raise HistoryError(f"{place.topic}-{place.partition} {step}")


def _fetch(place: ValuePlace, offset: int) -> FetchRequest:
    partition = FetchPartition(partition=place.partition, fetch_offset=offset, partition_max_bytes=1 << 20)
    topic = FetchTopic(topic=place.topic, partitions=[partition])
    return FetchRequest(max_wait_ms=500, min_bytes=1, isolation_level=1, topics=[topic])


def _collect_committed(answer: FetchResponse, position: int, offsets: dict[bytes, int]) -> int:
    """Adds the committed records to `offsets`, and returns the next position."""
    data = answer.responses[0].partitions[0]
    if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
        return max(position, data.log_start_offset)
    committed, batches = ReadCommitted(data.aborted_transactions), bytes(data.records or b"")
    for at, header in headers(batches):
        for record in records_of(batches, at) if committed.sees(batches, at, header) else ():
            if offsets.setdefault(bytes(record.value or b""), record.offset) != record.offset:
                raise HistoryError(f"a record is there twice: {record}")
        position = header.next_offset
    return position


def _values_in(bucket: Bucket) -> set[bytes]:
    return {value for content, _ in bucket.objects.values() for value in VALUE.findall(content)}
