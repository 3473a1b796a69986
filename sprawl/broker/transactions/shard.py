"""The transactional IDs of one `__transaction_state` partition that a broker leads.

`TransactionStateMachine` decides on a request. The shard writes the decision, and responds once it is committed. It
passes a decided transaction to the marker sender, and completes it when all markers are written.

After loading, the shard resends the markers of all decided transactions, because the previous coordinator may have
failed between the decision and the markers.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from functools import partial
from typing import Final

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.coordinators.writer import CoordinatorWriter, settle
from sprawl.broker.internal_topics.keyed_log import KeyedRecord, KeyValue
from sprawl.broker.transactions.markers import MarkerSender, PendingMarkers
from sprawl.broker.transactions.metadata import (
    ProducerIdentity,
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
    TransactionStatus,
)
from sprawl.broker.transactions.owed_markers import OwedMarkers
from sprawl.broker.transactions.records import TransactionRecord, decode, encode
from sprawl.broker.transactions.state_machine import TransactionStateMachine
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError

log: Final = logging.getLogger(__name__)

TakeProducerId = Callable[[], Awaitable[int]]
"""Returns a producer ID that no producer has. Raises `ApiError`."""

_MARKER_WAIT_SECONDS: Final = 0.05
"""Time that the next transaction waits for the markers of the last one. Clients pause for 20 ms after a rejection,
while markers take a few milliseconds."""
_SCANS_PER_ITERATION: Final = 1000
"""Number of transactional IDs that a periodic check handles before it pauses for other requests."""
_WRITES_PER_ITERATION: Final = 100


class TransactionShard:
    def __init__(
        self,
        writer: CoordinatorWriter,
        now_ms: Callable[[], int],
        take_producer_id: TakeProducerId,
        sender: MarkerSender,
        retry_seconds: float,
        first_valid_id: int,
    ) -> None:
        """Creates an empty shard.

        Producer IDs below `first_valid_id` predate a quorum recovery, which may have lost their later epochs.
        """
        self._first_valid_id = first_valid_id
        self._writer = writer
        self._now_ms = now_ms
        self._take_producer_id = take_producer_id
        self._sender = sender
        self._retry_seconds = retry_seconds
        self._machines: dict[str, TransactionStateMachine] = {}
        self._open: set[str] = set()
        """Transactional IDs with an open transaction."""
        self._markers: dict[str, PendingMarkers] = {}
        """Decided transactions whose markers are not all written."""
        self._completions: dict[str, asyncio.Future[None]] = {}
        """Futures on which a producer's next transaction waits until the previous one completes."""
        self._retries: dict[str, asyncio.TimerHandle] = {}
        """Transactions with all markers whose completion could not be written."""
        self._owed = OwedMarkers(writer, sender, retry_seconds)
        self._ended = False

    # Lifecycle

    def replay(self, record: KeyedRecord) -> bool:
        if record.is_control:
            return False
        try:
            decoded = decode(record.key, record.value)
        except ProtocolError as error:
            log.error("%s: skipped a damaged record (key %r): %s", self._writer.name, record.key, error)
            return False
        if decoded is None:
            return False
        if decoded.owed_to is not None:
            self._owed.replay(decoded.transactional_id, decoded.owed_to, decoded.metadata)
            return True
        if decoded.metadata is None:
            self._machines.pop(decoded.transactional_id, None)
        else:
            self._machines[decoded.transactional_id] = TransactionStateMachine(decoded.metadata, self._first_valid_id)
        if decoded.metadata is None or decoded.metadata.is_finished:
            self._open.discard(decoded.transactional_id)
        else:
            self._open.add(decoded.transactional_id)
        return True

    async def loaded(self) -> None:
        await self._owed.loaded()
        async for transactional_id in cooperatively(tuple(self._open)):
            self._follow_up(transactional_id, self._machines[transactional_id].metadata)

    def snapshot(self) -> Iterator[Sequence[KeyValue]]:
        return ([record] for record in self._records())

    def _records(self) -> Iterator[KeyValue]:
        for transactional_id, machine in tuple(self._machines.items()):
            if machine.metadata is not None and self._machines.get(transactional_id) is machine:
                yield encode(TransactionRecord(transactional_id, machine.metadata))
        yield from self._owed.records()

    def end(self, error: ApiError) -> None:
        self._ended = True
        self._owed.end()
        for markers in self._markers.values():
            markers.cancel()
        for timer in self._retries.values():
            timer.cancel()
        for completion in self._completions.values():
            completion.set_result(None)
        self._markers.clear()
        self._retries.clear()
        self._completions.clear()

    # Requests

    async def init_producer_id(
        self, transactional_id: str, timeout_ms: int, claimed: ProducerIdentity | None
    ) -> ProducerIdentity:
        """Handles InitProducerId, and returns the new producer ID and epoch. Raises `ApiError`."""
        self._writer.check_queue_limit()
        fresh_id = await self._allocate_id_if_needed(self._machines.get(transactional_id))
        machine = self._machines.setdefault(transactional_id, TransactionStateMachine())
        metadata = machine.init_producer_id(timeout_ms, claimed, fresh_id, self._now_ms())
        await self._write(transactional_id, machine, metadata)
        if metadata.is_decided:
            log.info("%s: aborting its open transaction, because a new producer uses this ID", transactional_id)
            raise ApiError(
                ErrorCode.CONCURRENT_TRANSACTIONS, "the transaction of the previous producer is being aborted: retry"
            )
        return metadata.identity

    async def add_partitions(
        self,
        transactional_id: str,
        identity: ProducerIdentity,
        partitions: AbstractSet[TransactionPartition],
        protocol: TransactionProtocol,
        *,
        may_wait: bool,
    ) -> None:
        """Adds partitions to the transaction, unless they are already part of it. Raises `ApiError`."""
        self._writer.check_queue_limit()
        if may_wait:
            await self._until_complete(transactional_id)
        machine = self._require_machine(transactional_id)
        self._owed.check_none_owed(transactional_id, partitions)
        metadata = machine.add_partitions(identity, partitions, protocol, self._now_ms())
        if metadata is not None:
            await self._write(transactional_id, machine, metadata)

    def missing(
        self, transactional_id: str, identity: ProducerIdentity, partitions: AbstractSet[TransactionPartition]
    ) -> AbstractSet[TransactionPartition]:
        """Returns the partitions that do not take part in the open transaction. Raises `ApiError`."""
        return self._require_machine(transactional_id).missing(identity, partitions)

    async def end_transaction(
        self, transactional_id: str, identity: ProducerIdentity, protocol: TransactionProtocol, *, commit: bool
    ) -> ProducerIdentity:
        """Handles EndTxn, and returns the next producer ID and epoch once the decision is stored. Raises `ApiError`."""
        self._writer.check_queue_limit()
        fresh_id = await self._allocate_id_if_needed(self._require_machine(transactional_id))
        machine = self._require_machine(transactional_id)
        metadata = machine.end(identity, commit=commit, protocol=protocol, fresh_id=fresh_id, now_ms=self._now_ms())
        if metadata is not None:
            await self._write(transactional_id, machine, metadata)
        else:
            metadata = machine.metadata
            assert metadata is not None, "a transaction that has ended has a state"
        return metadata.next_identity

    # Views

    def describe(self, transactional_id: str) -> TransactionMetadata | None:
        """Returns the state of a transactional ID, or None if it is unknown.

        A decided transaction has the partitions that still need their markers.
        """
        machine, markers = self._machines.get(transactional_id), self._markers.get(transactional_id)
        metadata = None if machine is None else machine.metadata
        if metadata is None or markers is None:
            return metadata
        return replace(metadata, partitions=frozenset(markers.remaining))

    def all_metadata(self) -> Iterator[tuple[str, TransactionMetadata]]:
        for transactional_id, machine in tuple(self._machines.items()):
            if machine.metadata is not None:
                yield transactional_id, machine.metadata

    def unfinished(self) -> Mapping[str, TransactionMetadata]:
        """Returns the open and the decided transactions."""
        descriptions = {
            transactional_id: self.describe(transactional_id) for transactional_id in (*self._open, *self._markers)
        }
        return {name: metadata for name, metadata in descriptions.items() if metadata is not None}

    def producers_awaiting_markers(self) -> list[int]:
        return [metadata.producer_id for metadata in self.unfinished().values()] + self._owed.producer_ids()

    # Periodic work

    async def abort_overdue(self) -> None:
        """Aborts the transactions that are open for longer than their timeout. Raises `ApiError`."""
        writes: list[asyncio.Future[None]] = []
        for number, transactional_id in enumerate(tuple(self._open)):
            if number % _SCANS_PER_ITERATION == 0:
                await sleep(0)
            machine = self._machines.get(transactional_id)
            if machine is None or not machine.is_overdue(self._now_ms()):
                continue
            fresh_id = await self._allocate_id_if_needed(machine)
            metadata = machine.abort_overdue(fresh_id, self._now_ms())
            if metadata is not None:
                too_long = f"was open for longer than its timeout ({metadata.timeout_ms} ms)"
                reason = "began before the quorum recovery" if machine.predates_recovery else too_long
                log.warning("%s: transaction aborted, because it %s", transactional_id, reason)
                writes.append(self._write(transactional_id, machine, metadata))
        await asyncio.gather(*writes)

    async def expire(self, expiration_ms: int) -> None:
        """Expires the transactional IDs that have been unused for the given time. Raises `ApiError`."""
        writes: list[asyncio.Future[None]] = []
        for number, (transactional_id, machine) in enumerate(tuple(self._machines.items())):
            if number % _SCANS_PER_ITERATION == 0:
                await sleep(0)
            if machine.expire(self._now_ms() - expiration_ms):
                log.info("%s: transactional ID expired, not used for %d ms", transactional_id, expiration_ms)
                writes.append(self._write(transactional_id, machine, None))
                if len(writes) % _WRITES_PER_ITERATION == 0:
                    await sleep(0)
        await asyncio.gather(*writes)

    # Writes

    def _write(
        self, transactional_id: str, machine: TransactionStateMachine, metadata: TransactionMetadata | None
    ) -> asyncio.Future[None]:
        """Writes a state. The write continues even if the caller is cancelled."""
        written: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def done(error: ApiError | None) -> None:
            if error is None:
                machine.written(metadata)
                self._follow_up(transactional_id, metadata)
            else:
                machine.not_written()
            if machine.is_blank and self._machines.get(transactional_id) is machine:
                del self._machines[transactional_id]
            settle(written, error)

        self._writer.write_encoded(partial(encode, TransactionRecord(transactional_id, metadata)), done)
        return written

    def _follow_up(self, transactional_id: str, metadata: TransactionMetadata | None) -> None:
        """Handles a committed state: tracks an open transaction, sends markers, or wakes the next transaction."""
        if metadata is not None and metadata.status is TransactionStatus.ONGOING:
            self._open.add(transactional_id)
            return
        self._open.discard(transactional_id)
        if metadata is not None and metadata.is_decided:
            self._send_markers(transactional_id, metadata)
            return
        completion = self._completions.pop(transactional_id, None)
        if completion is not None:
            completion.set_result(None)

    def _send_markers(self, transactional_id: str, metadata: TransactionMetadata) -> None:
        targets = self._sender.targets(metadata.partitions)
        not_owed = frozenset(partition for partition in targets if not self._owed.covers(transactional_id, partition))
        decision = replace(metadata, partitions=not_owed)
        complete = partial(self._complete, transactional_id)
        markers = PendingMarkers.of(transactional_id, decision, self._writer.epoch, complete)
        markers.owe = partial(self._owed.owe, markers, decision)
        self._markers[transactional_id] = markers
        self._sender.send(markers)

    async def _until_complete(self, transactional_id: str) -> None:
        """Waits for a moment if the last transaction is decided, but not all of its markers are written."""
        metadata = self.describe(transactional_id)
        if metadata is None or not metadata.is_decided or self._ended:
            return
        completion = self._completions.get(transactional_id)
        if completion is None:
            completion = self._completions[transactional_id] = asyncio.get_running_loop().create_future()
        await asyncio.wait({completion}, timeout=_MARKER_WAIT_SECONDS)

    def _complete(self, transactional_id: str) -> None:
        """Completes a transaction whose markers are all written."""
        if self._ended:
            return
        self._markers.pop(transactional_id, None)
        self._retries.pop(transactional_id, None)
        machine = self._machines[transactional_id]
        completed = self._write(transactional_id, machine, machine.complete(self._now_ms()))
        completed.add_done_callback(lambda written: self._check_completed(transactional_id, written.exception()))

    def _check_completed(self, transactional_id: str, problem: BaseException | None) -> None:
        if problem is None or self._ended:
            return
        log.warning("%s: cannot record the completion of its transaction, retrying: %s", transactional_id, problem)
        loop = asyncio.get_running_loop()
        self._retries[transactional_id] = loop.call_later(self._retry_seconds, self._complete, transactional_id)

    # Lookups

    def _require_machine(self, transactional_id: str) -> TransactionStateMachine:
        machine = self._machines.get(transactional_id)
        if machine is None:
            raise ApiError(
                ErrorCode.INVALID_PRODUCER_ID_MAPPING,
                f"transactional ID {transactional_id!r} is unknown or has expired: initialize the producer first",
            )
        if machine.predates_recovery:
            raise ApiError(
                ErrorCode.INVALID_PRODUCER_ID_MAPPING,
                f"the producer ID of {transactional_id!r} was invalidated by a quorum recovery: initialize the "
                "producer again",
            )
        return machine

    async def _allocate_id_if_needed(self, machine: TransactionStateMachine | None) -> int | None:
        return await self._take_producer_id() if machine is None or machine.needs_producer_id else None
