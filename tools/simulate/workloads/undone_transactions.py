"""Runs transactions that are open while their topic is deleted, recreated with the same name, and undeleted.

Raises `HistoryError` if a read_committed consumer sees an uncommitted record, or misses a committed one. Producers
address the topic by name, so a record may go to the recreated topic. Only records in the original are checked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl_protocol.batches import CONTROL, TRANSACTIONAL
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.records import headers, records_of
from sprawl_protocol.transaction_markers import ReadCommitted
from tools.history.ledger import HistoryError
from tools.simulate.clients import PAUSE, ClientLinks
from tools.simulate.transactions import TransactionError, TransactionWriter
from tools.simulated_runtime import SimulatedRuntime

_VERSIONS: Final = (1, 2)
_TIMEOUTS_MS: Final = (2_000, 60_000)
_MAX_SECONDS_OPEN: Final = (0.1, 1.0, 5.0)
_WRITE_SECONDS: Final = 5.0
"""A producer restarts after this time, because the topic's name may never exist again."""


class UndoneTransactions:
    def __init__(self, runtime: SimulatedRuntime, names: list[str], topic: Callable[[], str]) -> None:
        self._runtime = runtime
        self._names = names
        self._links = ClientLinks(runtime, names)
        self._topic = topic
        self._committed: dict[bytes, bool | None] = {}
        """The outcome of each transaction by its record's value, or None if the commit got no response."""

    async def run(self) -> None:
        await asyncio.gather(*map(self._produce_loop, _VERSIONS))

    async def abort_open(self) -> None:
        for version in _VERSIONS:
            await self._producer(version).start()

    def judge(self, data: PartitionData) -> int | None:
        """Checks that exactly the committed records are visible in a fetch response. Returns the next
        offset, if any.
        """
        batches = bytes(data.records or b"")
        consumer = ReadCommitted(data.aborted_transactions)
        next_offset = None
        for position, header in headers(batches):
            visible = consumer.sees(batches, position, header)
            next_offset = header.last_offset + 1
            if header.attributes & (TRANSACTIONAL | CONTROL) != TRANSACTIONAL:
                continue
            for record in records_of(batches, position):
                committed = self._committed[bytes(record.value or b"")]
                if committed is not None and committed != visible:
                    outcome = "committed, but is hidden" if committed else "not committed, but is visible"
                    raise HistoryError(f"{self._topic()}: the transaction at offset {record.offset} was {outcome}")
        return next_offset

    def _producer(self, version: int) -> TransactionWriter:
        timeout_ms = self._runtime.rng.choice(_TIMEOUTS_MS)
        return TransactionWriter(
            self._runtime, self._names, f"undone-v{version}", version=version, timeout_ms=timeout_ms, keyed=True
        )

    async def _produce_loop(self, version: int) -> None:
        """Runs transactions, and restarts the producer after each error.

        A re-created topic breaks its sequence numbers, and a transaction timeout fences it.
        """
        while True:
            producer = self._producer(version)
            with suppress(TransactionError, TimeoutError):
                await producer.start()
                while True:
                    await self._transact(producer)
            await asyncio.sleep(PAUSE)

    async def _transact(self, producer: TransactionWriter) -> None:
        rng = self._runtime.rng
        value = b"transaction %d" % len(self._committed)
        self._committed[value] = False
        producer.topic = await self._existing_name()
        async with asyncio.timeout(_WRITE_SECONDS):
            await producer.write(0, value)
        await asyncio.sleep(rng.choice(_MAX_SECONDS_OPEN) * rng.random())
        commit = rng.random() < 0.5
        if commit:
            self._committed[value] = None
        await producer.end(commit=commit)
        self._committed[value] = commit

    async def _existing_name(self) -> str:
        while True:
            with suppress(ClientError, OSError):
                if (name := self._topic()) and await self._links.leaders(name):
                    return name
            await asyncio.sleep(PAUSE)
