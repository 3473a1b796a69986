"""Runs transactions of both protocol versions across two partitions, with a `read_committed` consumer.

Raises `HistoryError` for a partial, lost or duplicated transaction, and for a visible record or offset that was never
committed.

Some producers stall until their transaction times out. Others abort it while a batch is in flight. With `late_markers`,
markers arrive after their coordinator has abandoned the request, and producers that keep their epoch reuse sequences,
as librdkafka does.
"""

from __future__ import annotations

import asyncio
from typing import Final

from sprawl.broker.transactions import state_machine
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import WriteTxnMarkersRequest
from tools.history.ledger import HistoryError
from tools.history.transactions import TransactionHistory
from tools.simulate.late_requests import LateRequests
from tools.simulate.losses import NamedLosses, ValuePlace, WrittenTransaction, WrittenValue
from tools.simulate.reading import read_numbers
from tools.simulate.transactions import TransactionError, TransactionWriter, read_committed, stable_offset
from tools.simulate.workload import ClientStage, Workload

TOPIC: Final = "transfers"
_PARTITIONS: Final = range(2)
_VERSIONS: Final = {f"transfers-v{version}-{number}": version for version in (1, 2) for number in range(2)}
"""The protocol version of each transactional ID. Several producers have open transactions at a time."""
_TIMEOUTS_MS: Final = (2_000, 10_000)
_FINAL_TIMEOUT_MS: Final = 300_000
"""The timeout of the final transactions, which must not expire."""
_ABORT_RATE: Final = 0.3
_OFFSET_COMMIT_RATE: Final = 0.5
_STALL_RATES: Final = (0.04, 0.04, 0.4)
_ABANDON_RATE: Final = 0.2
"""The fraction of transactions that are aborted with a batch in flight."""
_MAX_STALL_FACTOR: Final = 3.0
"""The longest stall, as a multiple of the transaction timeout."""
_ABANDON_SECONDS: Final = (0.001, 0.01, 0.1)
"""Average times after which a producer abandons a batch. There are several, because worlds differ in latency."""
_BATCHES_IN_A_ROW: Final = 5
"""Batches to one partition in an abandoned transaction, so that a new leader gets some after a duplicate."""
_MAX_RESTART_DELAY: Final = 1.0
"""The longest time from an abandoned transaction to the producer's restart, which fences late batches.

Until then, only the verification with the coordinator rejects them.
"""
_POLL_SECONDS: Final = 5.0
"""Seconds between two reads of the committed records."""
_FENCED: Final = frozenset(
    {ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.TRANSACTION_ABORTABLE}
)
"""Errors after a transaction has timed out. The producer then restarts, as Kafka's clients do."""
_SEQUENCE_REUSE_RATE: Final = 0.3
"""The fraction of aborted transactions whose producer treats its last batch as lost."""


class Transfers(Workload):
    name = "transactions"
    share = 0.4

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._late_markers = None
        if stage.choices.chance("late_markers", 0.5):
            self._late_markers = LateRequests(
                stage.cluster, stage.choices.rng("markers"), WriteTxnMarkersRequest, share=0.15, most_seconds=3
            )
        self._stall_rate = stage.choices.option("silent", stage.choices.rng("silent").choice(_STALL_RATES))
        self._names = stage.names
        self._pause = stage.pace.records
        self._bookings: dict[int, WrittenTransaction] = {}
        self._history = TransactionHistory()
        self._offsets = dict.fromkeys(_VERSIONS, -1)
        """The number of each producer's newest transaction that committed this number as a group offset."""

    @property
    def acknowledged(self) -> int:
        return self._history.commits

    async def run(self) -> None:
        """Runs all clients. Raises `HistoryError`, or `TransactionError` for an error that no fault explains."""
        async with asyncio.TaskGroup() as group:
            for transactional_id in _VERSIONS:
                group.create_task(self._produce_loop(transactional_id))
            group.create_task(self._consume_loop())
            if self._late_markers is not None:
                group.create_task(self._late_markers.run())

    async def begin(self) -> None:
        await self._stage.create(TOPIC, len(_PARTITIONS))

    async def check(self, losses: NamedLosses) -> None:
        producers = [self._producer(transactional_id, _FINAL_TIMEOUT_MS) for transactional_id in _VERSIONS]
        for transactional_id, producer in zip(_VERSIONS, producers, strict=True):
            await producer.start()
            if not losses:
                await self._check_offset(transactional_id)
        last = await self._transfer(next(iter(_VERSIONS)), producers[0], commit=True, silence=0.0)
        read = {
            partition: [number for _, number in await read_numbers(self._links, TOPIC, partition)]
            for partition in _PARTITIONS
        }
        for number, booking in self._bookings.items() if losses else ():
            is_gone = not any(number in numbers for numbers in read.values())
            may_be_gone = losses.may_abort(booking) or not any(map(losses.keeps, booking.parts))
            if number != last and (losses.may_split(booking) or (is_gone and may_be_gone)):
                self._history.excuse(number)
        self._history.judge(read)

    def _producer(self, transactional_id: str, timeout_ms: int) -> TransactionWriter:
        return TransactionWriter(
            self._runtime,
            self._names,
            transactional_id,
            version=_VERSIONS[transactional_id],
            timeout_ms=timeout_ms,
            topic=TOPIC,
        )

    async def _produce_loop(self, transactional_id: str) -> None:
        rng = self._runtime.rng
        while True:
            timeout_ms = rng.choice(_TIMEOUTS_MS)
            producer = self._producer(transactional_id, timeout_ms)
            try:
                await producer.start()
                await self._check_offset(transactional_id)
                while rng.random() >= _ABANDON_RATE:
                    is_silent = rng.random() < self._stall_rate
                    silence = rng.random() * _MAX_STALL_FACTOR * timeout_ms / 1000 if is_silent else 0.0
                    await self._transfer(
                        transactional_id, producer, commit=rng.random() >= _ABORT_RATE, silence=silence
                    )
                    await asyncio.sleep(self._pause * (0.5 + rng.random()))
                await self._abort_with_batch_in_flight(producer)
                await asyncio.sleep(rng.random() * _MAX_RESTART_DELAY)
            except TransactionError as problem:
                reused_sequence = problem.code is ErrorCode.UNKNOWN_PRODUCER_ID and self._late_markers is not None
                if (
                    problem.code not in _FENCED
                    and not reused_sequence
                    and not _has_exhausted_epochs(producer, problem.code)
                ):
                    raise

    async def _transfer(
        self, transactional_id: str, producer: TransactionWriter, *, commit: bool, silence: float
    ) -> int:
        """Runs a transaction that stalls for `silence` seconds before it ends, and returns its number."""
        number = self._history.begin(_PARTITIONS)
        world, value = self._stage.cluster.world, b"%d" % number
        booking = self._bookings[number] = WrittenTransaction(producer.producer_id)
        for partition in _PARTITIONS:
            sent_at = world.now
            offset = await producer.write(partition, value)
            booking.parts.append(WrittenValue(value, ValuePlace(TOPIC, partition), offset, sent_at, world.now))
        with_offset = self._runtime.rng.random() < _OFFSET_COMMIT_RATE
        if with_offset:
            await producer.commit_offset(transactional_id, number)
        await asyncio.sleep(silence)
        if commit:
            self._history.request_commit(number)
        await producer.end(commit=commit)
        if producer.epoch > state_machine.LAST_EPOCH:
            raise HistoryError(f"{transactional_id} got epoch {producer.epoch}, in which no transaction can begin")
        if commit:
            self._history.acknowledge_commit(number)
            booking.committed_at = world.now
            if with_offset:
                self._offsets[transactional_id] = number
        elif (
            self._late_markers
            and _VERSIONS[transactional_id] == 1
            and self._runtime.rng.random() < _SEQUENCE_REUSE_RATE
        ):
            producer.take_back_sequence(_PARTITIONS[-1])
        return number

    async def _abort_with_batch_in_flight(self, producer: TransactionWriter) -> None:
        """Aborts a transaction while one of its batches is in flight. Raises `TransactionError`."""
        number = self._history.begin(_PARTITIONS)
        rng = self._runtime.rng
        first, second = rng.sample(_PARTITIONS, 2)
        await producer.repeat(first)
        for _ in range(_BATCHES_IN_A_ROW):
            await producer.write(first, b"%d" % number)
        await producer.write_in_vain(second, b"%d" % number, rng.expovariate(1 / rng.choice(_ABANDON_SECONDS)))
        await producer.end(commit=False)

    async def _check_offset(self, transactional_id: str) -> None:
        """Checks that the group's stable offset matches the committed transactions. Raises `HistoryError`."""
        number = await stable_offset(self._links, transactional_id, TOPIC)
        if number >= 0 or not self._stage.offsets_expire:
            self._history.check_offset(number, self._offsets[transactional_id])
        self._offsets[transactional_id] = number

    async def _consume_loop(self) -> None:
        while True:
            for partition in _PARTITIONS:
                self._history.check(partition, await self._read(partition))
            await asyncio.sleep(_POLL_SECONDS)

    async def _read(self, partition: int) -> list[int]:
        """Reads as many records as are known to be committed."""
        values = await read_committed(self._links, partition, count=self._history.committed_in(partition), topic=TOPIC)
        return [int(value) for value in values]


def _has_exhausted_epochs(producer: TransactionWriter, code: ErrorCode) -> bool:
    """Returns True if the transaction timed out in the last epoch of its producer id. The next one has another id."""
    return code is ErrorCode.INVALID_PRODUCER_ID_MAPPING and producer.epoch >= state_machine.LAST_EPOCH
