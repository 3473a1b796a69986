"""Produces with acks=1 and several requests in flight, and checks the history with `tools.history`.

Such records may be lost when a leader dies. But a leader that was paused or isolated must not acknowledge records that
its successor lacks, although it resumes with requests in its sockets and with stale metadata.
"""

from __future__ import annotations

import asyncio
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tools.history.entries import Entry
from tools.history.judge import judge
from tools.history.ledger import HistoryError
from tools.simulate.clients import PAUSE, last_reading, min_isr_setting
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_numbers
from tools.simulate.workload import ClientStage, Workload, run_all

TOPIC: Final = "clicks"
_PARTITIONS: Final = 2
_MAX_IN_FLIGHT: Final = 4
_ACKS_LEADER: Final = 1
_ACKS_ALL: Final = -1
_UNKNOWN_LEADER: Final = -2
"""Marks an acknowledgment of a request that may have been relayed to another node."""


class LeaderAcks(Workload):
    name = "leader-acks"

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        self._pause = stage.pace.records
        self._leaders: dict[int, str] = {}
        self._next_value = 0
        self._journal: list[Entry] = [["client", "acks=1", {"kind": "acks=1 producer", "grace": stage.grace}]]
        self._acknowledged = 0

    @property
    def acknowledged(self) -> int:
        return self._acknowledged

    async def begin(self) -> None:
        """Creates the topic with min.insync.replicas=1, unless disks may be lost.

        With 1, a partition stays offline once the disk of its last in-sync replica is lost.
        """
        stage = self._stage
        min_isr = stage.min_isr if stage.loses_replicas else 1
        await stage.create(TOPIC, _PARTITIONS, {**stage.settings_of(TOPIC), **min_isr_setting(min_isr)})

    async def run(self) -> None:
        await run_all(self._produce_loop(partition) for partition in range(_PARTITIONS) for _ in range(_MAX_IN_FLIGHT))

    async def _produce_loop(self, partition: int) -> None:
        while True:
            await self._write(partition, _ACKS_LEADER)
            await asyncio.sleep(_MAX_IN_FLIGHT * self._pause * (0.5 + self._runtime.rng.random()))

    async def _write(self, partition: int, acks: int) -> int:
        """Retries one record until it is acknowledged, and returns its offset."""
        value = self._next_value
        self._next_value += 1
        self._journal.append(["send", self._runtime.clock.monotonic(), partition, value])
        batch = bytes(build_batch([Record(0, self._runtime.clock.wall_ms(), None, b"%d" % value)]))
        data = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=partition, records=batch)])
        while True:
            leader = self._leaders.get(partition)
            try:
                if leader is None:
                    self._leaders.update(await self._links.leaders(TOPIC))
                else:
                    client = await self._links.to(leader)
                    request = ProduceRequest(acks=acks, timeout_ms=3000, topic_data=[data])
                    answer = await client.request(request, version=12, expect=ProduceResponse)
                    result = answer.responses[0].partition_responses[0]
                    if not result.error_code:
                        self._record_ack(partition, value, result.base_offset, leader, acks)
                        return result.base_offset
            except ClientError, OSError:
                pass
            if self._leaders.get(partition) == leader:
                self._leaders.pop(partition, None)
            await asyncio.sleep(PAUSE)

    def _record_ack(self, partition: int, value: int, offset: int, leader: str, acks: int) -> None:
        self._acknowledged += 1
        entry: Entry = ["ack", self._runtime.clock.monotonic(), partition, value, offset]
        if acks == _ACKS_LEADER:
            members = self._stage.cluster.members.values()
            (member,) = (member for member in members if leader in (member.name, member.machine.address))
            entry.append(_UNKNOWN_LEADER if member.config.get("sprawl.routing") == "any" else member.node_id)
        self._journal.append(entry)

    async def check(self, losses: NamedLosses) -> None:
        self._leaders.clear()
        found: dict[int, list[tuple[int, int]]] = {}
        for partition in range(_PARTITIONS):
            await self._write(partition, _ACKS_ALL)
            found[partition] = await read_numbers(self._links, TOPIC, partition)
        terms = self._stage.invariants.terms(TOPIC)
        journal = [self._with_leader(entry, terms, losses) for entry in losses.without_lost(TOPIC, self._journal)]
        observed: list[Entry] = [["client", "leaders", {"kind": "observer"}]]
        observed += [["leader", since, partition, node] for since, partition, node in terms]
        reading = last_reading(self._runtime.clock.monotonic(), found)
        problems = judge({"acks=1": journal, "leaders": observed, "reader": reading}).problems
        if problems:
            raise HistoryError(f"{TOPIC}: {'; '.join(problems)}")

    def _with_leader(self, entry: Entry, terms: list[tuple[float, int, int]], losses: NamedLosses) -> Entry:
        """Fills in the leader of a relayed record. Its loss is allowed only if the leader changed later."""
        if entry[-1] != _UNKNOWN_LEADER:
            return entry
        _, at, partition, *_ = entry
        leaders = [(since, node) for since, index, node in terms if index == partition]
        if leaders[-1][0] < at - self._stage.grace and not losses:
            return entry[:-1]
        return [*entry[:-1], [node for since, node in leaders if since <= at][-1]]
