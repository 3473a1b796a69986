"""Markers that a coordinator owes to deleted topics that can still be restored.

A transaction completes without the markers of such a topic, after its outcome has been stored in a separate record.

    decided --topic is kept--> owed --topic is undeleted, markers written--> gone
                                 '----topic is purged--> gone

While markers are owed, the transactional ID cannot add partitions of that topic, because the records of two
transactions would otherwise share one marker.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.internal_topics.keyed_log import KeyValue
from sprawl.broker.transactions.markers import MarkerSender, PendingMarkers
from sprawl.broker.transactions.metadata import TransactionMetadata, TransactionPartition
from sprawl.broker.transactions.records import TransactionRecord, encode
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger("sprawl.transactions.owed_markers")

_Debt = tuple[str, UUID]
"""Transactional id and topic id."""


class OwedMarkers:
    """The owed markers of one `__transaction_state` partition."""

    def __init__(self, writer: CoordinatorWriter, sender: MarkerSender, retry_seconds: float) -> None:
        self._writer = writer
        self._sender = sender
        self._retry_seconds = retry_seconds
        self._decisions: dict[_Debt, TransactionMetadata] = {}
        """The decided transactions as the log has them, each with its partitions of one topic."""
        self._markers: dict[_Debt, PendingMarkers] = {}
        self._ended = False

    def replay(self, transactional_id: str, topic_id: UUID, decision: TransactionMetadata | None) -> None:
        if decision is None:
            self._decisions.pop((transactional_id, topic_id), None)
        else:
            self._decisions[transactional_id, topic_id] = decision

    async def loaded(self) -> None:
        async for debt in cooperatively(tuple(self._decisions)):
            self._send(debt)

    def records(self) -> Iterator[KeyValue]:
        for debt in tuple(self._decisions):
            if debt in self._decisions:
                yield _encoded(debt, self._decisions[debt])

    def end(self) -> None:
        self._ended = True
        for markers in self._markers.values():
            markers.cancel()

    def producer_ids(self) -> list[int]:
        return [decision.producer_id for decision in self._decisions.values()]

    def covers(self, transactional_id: str, partition: TransactionPartition) -> bool:
        return bool(self._decisions) and (transactional_id, partition.topic_id) in self._decisions

    def check_none_for(self, transactional_id: str, partitions: Collection[TransactionPartition]) -> None:
        """Checks that none of the partitions still awaits an earlier transaction's marker. Raises `ApiError`."""
        for partition in partitions:
            if self.covers(transactional_id, partition):
                raise ApiError(
                    ErrorCode.CONCURRENT_TRANSACTIONS,
                    f"topic {partition.topic} was undeleted, and the markers of an earlier transaction are still "
                    "being written: retry",
                )

    def owe(self, markers: PendingMarkers, decision: TransactionMetadata, topic_id: UUID) -> None:
        """Takes over the markers of one topic from a decided transaction, which can complete once they are stored."""
        debt = markers.transactional_id, topic_id
        partitions = frozenset(partition for partition in decision.partitions if partition.topic_id == topic_id)
        narrowed = replace(decision, partitions=partitions)

        def stored() -> None:
            if debt not in self._decisions:
                log.info("%s: keeping the transaction's outcome in case topic %s is undeleted", *debt)
                self._decisions[debt] = narrowed
                self._send(debt)
            markers.written(partitions)

        self._write(debt, narrowed, stored)

    def _send(self, debt: _Debt) -> None:
        def settled() -> None:
            del self._decisions[debt], self._markers[debt]

        forget = partial(self._write, debt, None, settled)
        self._markers[debt] = PendingMarkers.of(debt[0], self._decisions[debt], self._writer.epoch, forget)
        self._sender.send(self._markers[debt])

    def _write(self, debt: _Debt, decision: TransactionMetadata | None, written: Callable[[], None]) -> None:
        """Repeats the write until it succeeds, or until this node no longer coordinates."""

        def done(error: ApiError | None) -> None:
            if self._ended:
                return
            if error is None:
                written()
            else:
                asyncio.get_running_loop().call_later(self._retry_seconds, self._write, debt, decision, written)

        if not self._ended:
            self._writer.write_encoded(partial(_encoded, debt, decision), done)


def _encoded(debt: _Debt, decision: TransactionMetadata | None) -> KeyValue:
    transactional_id, topic_id = debt
    return encode(TransactionRecord(transactional_id, decision, owed_to=topic_id))
