"""The client applications of the operator stories, and the history of everything that was acknowledged to them.

Every value is unique, so that the checks can find it in any partition and in any object of a bucket.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Mapping
from contextlib import suppress
from itertools import count
from typing import Any, Final, NamedTuple

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ClientError
from sprawl.cluster.calls.node_calls import CallUser
from sprawl_protocol import messages
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import Record, build_batch
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.losses import ValuePlace, WrittenTransaction, WrittenValue
from tools.simulate.transactions import TransactionError, TransactionWriter, ask_coordinator
from tools.simulated_runtime import NodeDownError

ORDERS: Final = "orders"
INVOICES: Final = "invoices"
LEDGER: Final = "ledger"
"""A topic with two partitions, both of which each transaction writes to."""
GROUP: Final = "billing"
VALUE: Final = re.compile(rb"<value \d+>")
RETRY_SECONDS: Final = 0.4
_PADDING: Final = b"." * 1000
"""Makes one partition of the ledger roll its segments sooner, so that its uploads are ahead of the other's."""
_PAUSE: Final = 0.8
_REQUEST_TIMEOUT_SECONDS: Final = 3.0


class AcknowledgedSchema(NamedTuple):
    text: str
    at: float


class Applications:
    def __init__(self, cluster: SimulatedCluster, names: list[str]) -> None:
        """Prepares the applications. `names` are their bootstrap servers, which the caller may change later."""
        self._cluster = cluster
        self._world = cluster.world
        self._runtime = cluster.world.driver.runtime
        self._names = names
        self._numbers = count()
        self._runs_transactions = True
        self.written: list[WrittenValue] = []
        self.bookings: list[WrittenTransaction] = []
        self.invoices: dict[bytes, bytes] = {}
        """The invoice of each order."""
        self.commits: list[tuple[float, int]] = []
        """Time and offset of the group's commits."""
        self.schemas: dict[int, AcknowledgedSchema] = {}
        self._schema_ids: set[int] = set()
        self._identities: set[tuple[int, int]] = set()

    def forget_all(self) -> None:
        """Clears the history except for the allocated IDs, because the cluster's history is replaced by another."""
        for journal in (self.written, self.bookings, self.invoices, self.commits, self.schemas):
            journal.clear()

    def stop_booking(self) -> None:
        """Lets the transactional producer finish without a restart, so that no transaction stays open."""
        self._runs_transactions = False

    def links(self) -> ClientLinks:
        return ClientLinks(self._runtime, self._names)

    def _value(self) -> bytes:
        return b"<value %d>" % next(self._numbers)

    async def _pause(self, factor: float = 1.0) -> None:
        await asyncio.sleep(2 * factor * _PAUSE * self._runtime.rng.random())

    async def write(self, links: ClientLinks, place: ValuePlace) -> WrittenValue:
        """Sends new values with acks=all until one is acknowledged."""
        while True:
            value, sent_at = self._value(), self._world.now
            batch = bytes(build_batch([Record(0, self._runtime.clock.wall_ms(), None, value)]))
            data = messages.PartitionProduceData(index=place.partition, records=batch)
            topic = messages.TopicProduceData(name=place.topic, partition_data=[data])
            request = messages.ProduceRequest(acks=-1, timeout_ms=2000, topic_data=[topic])
            with suppress(ClientError, OSError, KeyError):
                leader = await links.to((await links.leaders(place.topic))[place.partition])
                response = await leader.request(request, version=12, expect=messages.ProduceResponse)
                answer = response.responses[0].partition_responses[0]
                if not answer.error_code:
                    self.written.append(WrittenValue(value, place, answer.base_offset, sent_at, self._world.now))
                    return self.written[-1]
            await asyncio.sleep(RETRY_SECONDS)

    async def produce(self, topic: str) -> None:
        links = self.links()
        while True:
            await self.write(links, ValuePlace(topic, 0))
            await self._pause(2)

    async def bill(self) -> None:
        """Produces some orders, and then an invoice for each, after which it commits the order's offset."""
        links = self.links()
        while True:
            orders = [await self.write(links, ValuePlace(ORDERS, 0)) for _ in range(self._runtime.rng.randint(1, 6))]
            for order in orders:
                await self._pause()
                self.invoices[order.value] = (await self.write(links, ValuePlace(INVOICES, 0))).value
                await self._commit(links, order.offset + 1)

    async def _commit(self, links: ClientLinks, offset: int) -> None:
        partition = messages.OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
        topic = messages.OffsetCommitRequestTopic(name=ORDERS, partitions=[partition])
        request = messages.OffsetCommitRequest(group_id=GROUP, generation_id_or_member_epoch=-1, topics=[topic])

        def error_of(answer: messages.OffsetCommitResponse) -> int:
            return answer.topics[0].partitions[0].error_code

        await ask_coordinator(links, GROUP, request, messages.OffsetCommitResponse, 8, error_of, key_type=0)
        self.commits.append((self._world.now, offset))

    async def book(self, version: int) -> None:
        """Runs successive instances of a transactional producer, and checks that each gets a unique ID and epoch."""
        while self._runs_transactions:
            writer = TransactionWriter(self._runtime, self._names, "booker", version=version, topic=LEDGER)
            with suppress(TransactionError):
                await writer.start()
                self._check_unique_identity(writer)
                for _ in range(self._runtime.rng.randint(1, 6)):
                    await self._run_transaction(writer)
            await self._pause()

    def _check_unique_identity(self, writer: TransactionWriter) -> None:
        identity = (writer.producer_id, writer.epoch)
        if identity in self._identities:
            raise HistoryError(f"producer id and epoch {identity} were given out twice")
        self._identities.add(identity)

    async def _run_transaction(self, writer: TransactionWriter) -> None:
        booking = WrittenTransaction(writer.producer_id)
        self.bookings.append(booking)
        for index in range(2):
            value, sent_at = self._value(), self._world.now
            value += _PADDING * (index == 0)
            offset = await writer.write(index, value)
            booking.parts.append(WrittenValue(value, ValuePlace(LEDGER, index), offset, sent_at, self._world.now))
            await self._pause(0.7)
        if self._runtime.rng.random() < 0.2:
            await writer.end(commit=False)
            return
        booking.commit_sent_at = self._world.now
        await writer.end(commit=True)
        booking.committed_at = self._world.now

    async def register(self) -> None:
        """Registers schemas in a loop, and checks that no schema ID is reused. Raises `HistoryError`."""
        while True:
            name = f"S{next(self._numbers)}"
            text = json.dumps({"type": "enum", "name": "E", "symbols": [name]})
            schema_id = (await self.ask_registry("POST", f"/subjects/{name}/versions", {"schema": text}))["id"]
            if schema_id in self._schema_ids:
                raise HistoryError(f"schema id {schema_id} has two meanings")
            self._schema_ids.add(schema_id)
            self.schemas[schema_id] = AcknowledgedSchema(text, self._world.now)
            await self._pause(4)

    async def ask_registry(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        request = RestRequest(method, path, body="" if body is None else json.dumps(body))
        while True:
            ready = [member for member in self._cluster.up if member.name in self._names and member.ready]
            member = self._runtime.rng.choice(ready) if ready else None
            if member is not None and member.node is not None and member.node.services is not None:
                with suppress(ApiError, ClientError, OSError, NodeDownError):
                    asking = member.node.services.registry.service.answer(CallUser(ANONYMOUS), request)
                    return json.loads(
                        (await asyncio.wait_for(member.machine.run(asking), _REQUEST_TIMEOUT_SECONDS)).body
                    )
            await asyncio.sleep(RETRY_SECONDS)
