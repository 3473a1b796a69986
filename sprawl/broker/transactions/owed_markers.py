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

log: Final = logging.getLogger(__name__)

_OwedKey = tuple[str, UUID]
"""Transactional ID and topic ID."""


class OwedMarkers:
    """The owed markers of one `__transaction_state` partition."""

    def __init__(self, writer: CoordinatorWriter, sender: MarkerSender, retry_seconds: float) -> None:
        self._writer = writer
        self._sender = sender
        self._retry_seconds = retry_seconds
        self._decisions: dict[_OwedKey, TransactionMetadata] = {}
        """The decided transactions as the log has them, each with its partitions of one topic."""
        self._markers: dict[_OwedKey, PendingMarkers] = {}
        self._ended = False

    def replay(self, transactional_id: str, topic_id: UUID, decision: TransactionMetadata | None) -> None:
        if decision is None:
            self._decisions.pop((transactional_id, topic_id), None)
        else:
            self._decisions[transactional_id, topic_id] = decision

    async def loaded(self) -> None:
        async for key in cooperatively(tuple(self._decisions)):
            self._send(key)

    def records(self) -> Iterator[KeyValue]:
        for key in tuple(self._decisions):
            if key in self._decisions:
                yield _encoded(key, self._decisions[key])

    def end(self) -> None:
        self._ended = True
        for markers in self._markers.values():
            markers.cancel()

    def producer_ids(self) -> list[int]:
        return [decision.producer_id for decision in self._decisions.values()]

    def covers(self, transactional_id: str, partition: TransactionPartition) -> bool:
        return bool(self._decisions) and (transactional_id, partition.topic_id) in self._decisions

    def check_none_owed(self, transactional_id: str, partitions: Collection[TransactionPartition]) -> None:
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
        key = markers.transactional_id, topic_id
        partitions = frozenset(partition for partition in decision.partitions if partition.topic_id == topic_id)
        topic_decision = replace(decision, partitions=partitions)

        def stored() -> None:
            if key not in self._decisions:
                log.info("%s: keeping the transaction's outcome in case topic %s is undeleted", *key)
                self._decisions[key] = topic_decision
                self._send(key)
            markers.written(partitions)

        self._write(key, topic_decision, stored)

    def _send(self, key: _OwedKey) -> None:
        def settled() -> None:
            del self._decisions[key], self._markers[key]

        write_tombstone = partial(self._write, key, None, settled)
        self._markers[key] = PendingMarkers.of(key[0], self._decisions[key], self._writer.epoch, write_tombstone)
        self._sender.send(self._markers[key])

    def _write(self, key: _OwedKey, decision: TransactionMetadata | None, written: Callable[[], None]) -> None:
        """Repeats the write until it succeeds, or until this node no longer coordinates."""

        def done(error: ApiError | None) -> None:
            if self._ended:
                return
            if error is None:
                written()
            else:
                asyncio.get_running_loop().call_later(self._retry_seconds, self._write, key, decision, written)

        if not self._ended:
            self._writer.write_encoded(partial(_encoded, key, decision), done)


def _encoded(key: _OwedKey, decision: TransactionMetadata | None) -> KeyValue:
    transactional_id, topic_id = key
    return encode(TransactionRecord(transactional_id, decision, owed_to=topic_id))
