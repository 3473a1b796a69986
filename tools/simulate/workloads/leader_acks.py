"""A topic whose producers are content with the leader's word (acks=1), and keep several requests under way.

In: a cluster. Out: journals for `tools.history`. A leader may take such records with it when it dies. But a node that
was paused, or cut off, must not acknowledge any that its successor does not have: requests lie in its sockets when it
wakes up, and it does not know yet that it was replaced.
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
from tools.simulate.clients import PAUSE, last_reading
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_numbers
from tools.simulate.workload import ClientStage, Workload, run_all

TOPIC: Final = "clicks"
_PARTITIONS: Final = 2
_UNDER_WAY: Final = 4
_BY_THE_LEADER: Final = 1
_BY_ALL: Final = -1
_UNKNOWN_LEADER: Final = -2
"""A node has passed the request on."""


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
        """With Kafka's default of 1, a partition has no leader once the disk of its last in-sync replica is lost."""
        stage = self._stage
        min_isr = stage.min_isr if stage.loses_replicas else 1
        await stage.create(TOPIC, _PARTITIONS, {**stage.settings_of(TOPIC), "min.insync.replicas": str(min_isr)})

    async def run(self) -> None:
        await run_all(self._write_on(partition) for partition in range(_PARTITIONS) for _ in range(_UNDER_WAY))

    async def _write_on(self, partition: int) -> None:
        while True:
            await self._write(partition, _BY_THE_LEADER)
            await asyncio.sleep(_UNDER_WAY * self._pause * (0.5 + self._runtime.rng.random()))

    async def _write(self, partition: int, acks: int) -> int:
        """One record, sent until it is acknowledged. Returns its offset."""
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
                    told = answer.responses[0].partition_responses[0]
                    if not told.error_code:
                        self._observe(partition, value, told.base_offset, leader, acks)
                        return told.base_offset
            except (ClientError, OSError):
                pass
            if self._leaders.get(partition) == leader:
                self._leaders.pop(partition, None)
            await asyncio.sleep(PAUSE)

    def _observe(self, partition: int, value: int, offset: int, leader: str, acks: int) -> None:
        self._acknowledged += 1
        entry: Entry = ["ack", self._runtime.clock.monotonic(), partition, value, offset]
        if acks == _BY_THE_LEADER:
            members = self._stage.cluster.members.values()
            (member,) = (member for member in members if leader in (member.name, member.machine.address))
            entry.append(_UNKNOWN_LEADER if member.config.get("sprawl.routing") == "any" else member.node_id)
        self._journal.append(entry)

    async def check(self, losses: NamedLosses) -> None:
        self._leaders.clear()
        found: dict[int, list[tuple[int, int]]] = {}
        for partition in range(_PARTITIONS):
            await self._write(partition, _BY_ALL)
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
        """Names the leader of a record that was passed on. Without a later leader, nothing excuses its loss."""
        if entry[-1] != _UNKNOWN_LEADER:
            return entry
        _, at, partition, *_ = entry
        leaders = [(since, node) for since, index, node in terms if index == partition]
        if leaders[-1][0] < at - self._stage.grace and not losses:
            return entry[:-1]
        return [*entry[:-1], [node for since, node in leaders if since <= at][-1]]
