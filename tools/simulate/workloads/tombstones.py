"""An old compacted topic, whose tombstones and transaction markers expire within a second.

A deleted key or an aborted record must never return, on any in-sync replica, and every other key must have its value.
The log has a wide gap that ends just before offset 2^31 or 2^32. Values contain batches, and timestamps are far off.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from typing import Final

from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.batches import empty_batches
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.produced import IMPORT
from sprawl_protocol.records import Record, build_batch, headers, records_of
from tools.history.ledger import HistoryError
from tools.simulate.clients import ProducerHistory, SimulatedProducer
from tools.simulate.link_incidents import eventually
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_records
from tools.simulate.tier import TOPIC_SETTINGS
from tools.simulate.transactions import TransactionError, TransactionWriter
from tools.simulate.workload import ClientStage, Workload, run_all

TOPIC: Final = "sessions"
_FIRST_OFFSETS: Final = (0, 2**31 - 20, 2**32 - 20)
_DAY_MS: Final = 86_400_000
_TIME_SHIFTS_MS: Final = (0, 0, 0, -30 * _DAY_MS, 365 * _DAY_MS)
_ABORTED: Final = b"aborted"
_DELETION_DELAY: Final = 9


def _key_of(number: int) -> bytes:
    """Even numbers write a new key, and odd ones delete an earlier key, unless that one is to stay."""
    earlier = number - _DELETION_DELAY
    return b"%d" % (earlier if number % 2 and earlier % 3 else number)


def _value_of(number: int) -> bytes | None:
    return None if number % 2 else bytes(build_batch([Record(number, 0, b"inner", b"%d" % number)]))


class _SessionProducer(SimulatedProducer):
    def record_of(self, value: int) -> Record:
        timestamp = self._runtime.clock.wall_ms() + random.Random(value).choice(_TIME_SHIFTS_MS)
        return Record(0, timestamp, _key_of(value), _value_of(value))


class ExpiringTombstones(Workload):
    name = "tombstones"

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._seen = ProducerHistory()
        self._producer = _SessionProducer(
            stage.runtime, stage.names, 0, self._seen, topic=TOPIC, pause=stage.pace.records
        )
        self._writer = TransactionWriter(stage.runtime, stage.names, "aborting", topic=TOPIC, keyed=True)
        self._first_offset = stage.choices.rng("first offset").choice(_FIRST_OFFSETS)

    @property
    def acknowledged(self) -> int:
        return len(self._seen.acknowledged)

    async def begin(self) -> None:
        usual = self._stage.settings_of(TOPIC)
        settings = {
            **(TOPIC_SETTINGS if "diskless.enable" in usual else usual),
            "internal.segment.bytes": "1000",
            "cleanup.policy": "compact",
            "min.cleanable.dirty.ratio": "0.01",
            "delete.retention.ms": "1000",
            "message.timestamp.after.max.ms": str(2 * max(_TIME_SHIFTS_MS)),
        }
        await self._stage.create(TOPIC, settings=settings)
        if self._first_offset:
            done = (ErrorCode.NONE, ErrorCode.OFFSET_OUT_OF_RANGE)
            await eventually(f"a gap in {TOPIC}", self._import_gap, done.__contains__)

    async def _import_gap(self) -> ErrorCode:
        data = PartitionProduceData(index=0, records=b"".join(empty_batches(0, self._first_offset, 0)))
        topics = [TopicProduceData(name=TOPIC, partition_data=[data])]
        request = ProduceRequest(transactional_id=IMPORT, acks=-1, timeout_ms=2000, topic_data=topics)
        leader = await self._links.to((await self._links.leaders(TOPIC))[0])
        response = await leader.request(request, version=12, expect=ProduceResponse)
        return ErrorCode(response.responses[0].partition_responses[0].error_code)

    async def run(self) -> None:
        await run_all([self._producer.run(), self._abort_transactions()])

    async def _abort_transactions(self) -> None:
        while True:
            with suppress(TransactionError):  # the next start aborts what is open
                await self._writer.start()
                await self._writer.write(0, _ABORTED)
                await asyncio.sleep(self._runtime.rng.uniform(0, 2))
                await self._writer.end(commit=False)
            await asyncio.sleep(10 * self._stage.pace.records)

    async def check(self, losses: NamedLosses) -> None:
        await self._writer.start()
        kept = losses.kept_offsets(TOPIC, self._seen.journal)
        deleted = {_key_of(number) for number in kept if number % 2}
        may_be_deleted = {_key_of(number) for number in range(1, self._producer.next_value + 1, 2)}

        state = {bytes(record.key or b""): record for record in await read_records(self._links, TOPIC)}
        if _ABORTED in state:
            raise HistoryError(f"{TOPIC}: the aborted record at offset {state[_ABORTED].offset} is readable")
        _check_deleted("its consumers", state, deleted)
        for number, offset in kept.items():
            record = state.get(_key_of(number))
            is_intact = record is not None and record.value == _value_of(number) and offset in (-1, record.offset)
            if not is_intact and _key_of(number) not in may_be_deleted:
                raise HistoryError(f"{TOPIC}: record {number} at offset {offset} is lost or changed")
        await self._check_replicas({_key_of(number): offset for number, offset in kept.items() if number % 2})

    async def _check_replicas(self, tombstones: dict[bytes, int]) -> None:
        invariants = self._stage.invariants
        topic = invariants.newest_known_image().topics[TOPIC]
        for broker, replica in invariants.partitions((topic.id, 0)).items():
            if broker in topic.partitions[0].isr:
                end = replica.log.log_end_offset
                with suppress(ApiError):  # the story has damaged this disk, or moves the replica
                    state = await self._stage.cluster.members[broker].machine.run(_local_state(replica, end))
                    _check_deleted(f"broker {broker}", state, {key for key, at in tombstones.items() if 0 <= at < end})


async def _local_state(replica: Partition, end: int) -> dict[bytes, Record]:
    """Returns each key's last record on a replica's disk."""
    state = {}
    offset = replica.log.local_start_offset
    while offset < end and (data := b"".join((await replica.log.reader.read(offset, 1 << 22, end)).buffers)):
        for position, header in headers(data):
            if not header.is_control:
                state |= {bytes(record.key or b""): record for record in records_of(data, position)}
            offset = header.next_offset
    return state


def _check_deleted(reader: str, state: dict[bytes, Record], deleted: set[bytes]) -> None:
    if revived := sorted(key for key in deleted & state.keys() if state[key].value is not None):
        raise HistoryError(f"{TOPIC}: the deleted keys {revived} have returned for {reader}")
