"""Planned leader moves under producers that never retry, first undisturbed, and then with a fault in each handover.

An undisturbed move must not fail, lose or reorder any record. With faults, no record may be duplicated, and
acknowledged acks=all records must be stored in order. The options `steps` and `faults` list methods of the story.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from math import inf
from typing import Final
from unittest.mock import patch

from sprawl.base.contract.nodes import HOLD_SECONDS
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions import handover
from sprawl.cluster.metadata.image import MetadataImage, Move, PartitionImage
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    ElectLeadersRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of
from tools.simulate.links import names_of
from tools.simulate.paces import ClientPace
from tools.simulate.reading import read_numbers
from tools.simulate.single_attempt import SingleAttemptProducer
from tools.simulate.story import Story
from tools.simulate.tier import DISKLESS_TOPIC_SETTINGS, SimulatedTier
from tools.simulate.workload import SETTLING, ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

_STEPS: Final = ("elect", "elect_twice", "reassign", "restart", "abandon_transfer", "stall_follower")
_FAULTS: Final = ("crash_leader", "crash_successor", "crash_controller", "cut_successor", "pause_successor")
_UNMOVED: Final = "unmoved"
_PAUSING_INTERVAL: Final = 0.1
"""The interval of the producers whose connections are idle between two records."""
_ELECTION_DELAY: Final = 0.25
_UNMOVED_DELAY: Final = 0.1


@dataclass(frozen=True, slots=True)
class _PlannedStep:
    name: str
    began: float
    ended: float


class HandoverStory(Story):
    """Moves leaders under load.

    With the option `graceful=false`, brokers neither hold nor forward batches, and failures are only counted.
    """

    name = "handovers"

    def build(self) -> ClientStage:
        choices = self.choices
        rng = self._rng = choices.rng("handovers")
        self._steps = choices.option("steps", rng.sample(_STEPS, 4))
        self._faults = choices.option("faults", rng.sample(_FAULTS, 2))
        self._is_diskless = choices.chance("diskless", 0.25)
        self._is_graceful = choices.option("graceful", True)
        self._is_local = choices.chance("local", 0.6)
        self._played: list[_PlannedStep] = []

        self.simulation.links.default.latency = 0.0003 if self._is_local else 0.002
        self.simulation.links.default.jitter = 0.0003 if self._is_local else 0.004
        pace = ClientPace.drawn(choices.rng("pace"))
        settings = streams_settings(pace) | {
            "sprawl.routing": choices.option("routing", rng.choice(["direct", "direct", "any"])),
            "min.insync.replicas": "2",
        }
        if not self._is_graceful:
            settings["sprawl.produce.forwarding.ms"] = "0"

        cluster = SimulatedCluster(
            self.simulation,
            4,
            settings,
            settings_of=choices.start_settings,
            tier=SimulatedTier() if self._is_diskless else None,
        )
        topic_settings = DISKLESS_TOPIC_SETTINGS if self._is_diskless else {}
        stage = ClientStage(cluster, names_of(cluster), pace, choices, lambda _: topic_settings, partitions=2)
        self._members = cluster.members
        self._producers = [
            SingleAttemptProducer(
                stage, "pipelined", acks=choices.option("acks", rng.choice([-1, 0, 1])), interval=0.02
            ),
            *(
                SingleAttemptProducer(stage, f"acks{acks}", acks=acks, interval=_PAUSING_INTERVAL)
                for acks in (-1, 0, 1)
            ),
            SingleAttemptProducer(stage, _UNMOVED, acks=-1, interval=_PAUSING_INTERVAL),
        ]
        return stage

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        return [*drawn, self._rng.choice(["transactions", "share-group", "delays"])]

    def patched(self) -> AbstractContextManager[object]:
        return nullcontext() if self._is_graceful else patch.object(handover, "HOLD_SECONDS", 0.0)

    async def begin(self) -> None:
        await super().begin()
        await self._until_healthy()
        for producer in self._producers:
            await self.stage.create(producer.topic)

    async def play(self, workloads: RunningWorkloads) -> None:
        await self._until_healthy()
        producing = [self.spawn(producer.run()) for producer in self._producers]
        await asyncio.sleep(1)

        for name in self._steps:
            began = self.stage.runtime.clock.monotonic()
            await getattr(self, f"_{name}")()
            await self._until_healthy()
            await asyncio.sleep(1 + self._rng.random())
            self._played.append(_PlannedStep(name, began, self.stage.runtime.clock.monotonic()))
            self.done[name] += 1

        await asyncio.sleep(1)
        for name in self._faults:
            await self._elect_with_fault(name)
            await self._until_healthy()
            self.done[name] += 1

        for producer in self._producers:
            producer.is_stopping = True
        await asyncio.gather(*producing)

    # -- planned steps ----------------------------------------------------------------------------------------------

    async def _elect(self, shift: int = 1) -> None:
        def rotated(partition: PartitionImage) -> list[int]:
            replicas = list(Move.of(partition).target)
            first = (replicas.index(partition.leader) + shift) % len(replicas) if partition.leader in replicas else 0
            return replicas[first:] + replicas[:first]

        await self._assign(rotated)
        await self._elect_preferred()

    async def _elect_preferred(self) -> None:
        await self._request(ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=10_000))

    async def _elect_twice(self) -> None:
        await self._elect()
        await asyncio.sleep(self._rng.choice([0, 0.02, 0.3]))
        await self._elect(shift=self._rng.choice([-1, 1]))

    async def _reassign(self) -> None:
        await self._assign(lambda partition: [broker for broker in self._members if broker != partition.leader][:3])
        await self._until(
            lambda: "a reassignment is in progress" if Move.of(self._watched_partition()).under_way else ""
        )

    async def _restart(self) -> None:
        member = self._leader()
        await member.stop()
        member.start()

    async def _abandon_transfer(self) -> None:
        """Starts a handover of a broker's partitions that is never completed, as if the controller had failed."""
        leader = self._leader()
        partitions = [(self._image().topics[producer.topic].id, 0) for producer in self._producers]
        await leader.machine.run(services_of(leader).records.partitions.hand_over(partitions))
        await asyncio.sleep(HOLD_SECONDS)

    async def _stall_follower(self) -> None:
        """Delays replication until the drain has timed out."""
        replica = services_of(self._successor()).records.partitions.find(self._producers[0].topic, 0)
        async with nullcontext() if replica is None else replica.replica.lock:
            await asyncio.sleep(0.1)
            await self._elect()

    # -- faults -----------------------------------------------------------------------------------------------------

    async def _elect_with_fault(self, name: str) -> None:
        leader = self._leader()
        successor = self._successor()
        partition = services_of(leader).records.partitions.find(self._producers[0].topic, 0)

        election = self.spawn(self._elect())
        while not election.done():
            if partition is None or partition.replica.hold is not None:
                break
            await asyncio.sleep(0.001)
        await asyncio.sleep(self._rng.choice([0, 0.01, 0.1, 0.5]) * self._rng.random())
        await getattr(self, f"_{name}")(leader, successor)
        await election

    async def _crash(self, member: SimulatedMember) -> None:
        member.crash()
        await asyncio.sleep(3 * self._rng.random())
        member.start()

    async def _crash_leader(self, leader: SimulatedMember, _: SimulatedMember) -> None:
        await self._crash(leader)

    async def _crash_successor(self, _: SimulatedMember, successor: SimulatedMember) -> None:
        await self._crash(successor)

    async def _crash_controller(self, *_: SimulatedMember) -> None:
        await self._crash(max(self._members.values(), key=lambda member: services_of(member).quorum.leading))

    async def _cut_successor(self, leader: SimulatedMember, successor: SimulatedMember) -> None:
        self.simulation.links.block(leader.name, successor.name)
        await asyncio.sleep(6 * self._rng.random())
        self.simulation.links.heal()

    async def _pause_successor(self, _: SimulatedMember, successor: SimulatedMember) -> None:
        successor.machine.pause()
        await asyncio.sleep(6 * self._rng.random())
        successor.machine.resume()

    # -- the cluster ------------------------------------------------------------------------------------------------

    def _image(self) -> MetadataImage:
        images = (services_of(member).image() for member in self._members.values() if member.ready)
        return max(images, key=lambda image: image.offset)

    def _watched_partition(self) -> PartitionImage:
        return self._image().topics[self._producers[0].topic].partitions[0]

    def _leader(self) -> SimulatedMember:
        return self._members[self._watched_partition().leader]

    def _successor(self) -> SimulatedMember:
        partition = self._watched_partition()
        return self._members[
            partition.replicas[(partition.replicas.index(partition.leader) + 1) % len(partition.replicas)]
        ]

    async def _assign(self, replicas_of: Callable[[PartitionImage], list[int]]) -> None:
        topics = []
        for name, topic in self._image().topics.items():
            if name in self.stage.topics and name != _UNMOVED:
                moves = [
                    ReassignablePartition(partition_index=each.index, replicas=replicas_of(each))
                    for each in topic.partitions
                ]
                topics.append(ReassignableTopic(name=name, partitions=moves))
        await self._request(AlterPartitionReassignmentsRequest(timeout_ms=10_000, topics=topics))

    async def _request(self, request: Request) -> None:
        """Sends an operator's request, which may fail only once the faults have begun."""
        has_faults = len(self._played) == len(self._steps)
        with suppress(ClientError, OSError) if has_faults else nullcontext():
            client = await self.stage.links().any()
            await client.request(request, timeout=15)

    async def _until_healthy(self) -> None:
        await self._until(self.stage.invariants.unhealthy_reason)

    async def _until(self, obstacle: Callable[[], str]) -> None:
        deadline = self.simulation.now + SETTLING
        while reason := obstacle():
            assert self.simulation.now < deadline, f"after {SETTLING:g} s: {reason}"
            self.stage.invariants.poll()
            await asyncio.sleep(0.1)

    # -- checks -----------------------------------------------------------------------------------------------------

    async def finish(self) -> None:
        for producer in self._producers:
            stored = [number for _, number in await read_numbers(self.stage.links(), producer.topic)]
            check_safety(producer, stored)
            for step in self._played:
                self._check_step(step, producer, stored)

        for member in self._members.values():
            if (former_leader := services_of(member).records.former_leader) is not None:
                self.done["forwarded batch"] += former_leader.forwarded_batches
        self.simulation.check_errors()

    def _check_step(self, step: _PlannedStep, producer: SingleAttemptProducer, stored: list[int]) -> None:
        subject = f"{step.name}, {producer.topic} with acks={producer.acks}"
        attempts = {
            number: sent for number, sent in enumerate(producer.attempts) if step.began <= sent.sent_at < step.ended
        }
        stored_in_step = [number for number in stored if number in attempts]
        errors = {number: attempt.error for number, attempt in attempts.items() if attempt.error}
        lost = attempts.keys() - set(stored_in_step)
        self.done["failed record"] += len(lost | errors.keys())

        has_idle_moments = producer.interval == _PAUSING_INTERVAL and self._is_local and not self._is_diskless
        if not self._is_graceful or (step.name == "restart" and not has_idle_moments):
            return
        assert attempts, f"{subject}: the producer stalled"
        assert not errors, f"{subject}: {len(errors)} errors, the first in {attempts[min(errors)]}"
        assert not lost, f"{subject}: lost {sorted(lost)}"
        assert stored_in_step == list(attempts), f"{subject}: records were reordered"

        latency = max(attempt.latency for attempt in attempts.values())
        assert latency <= self._latency_limit(step, producer), f"{subject}: a record took {latency:.3f} s"

    def _latency_limit(self, step: _PlannedStep, producer: SingleAttemptProducer) -> float:
        if self._is_diskless:
            return inf
        if step.name == "elect" and self._is_local:
            return _UNMOVED_DELAY if producer.topic == _UNMOVED else _ELECTION_DELAY
        return HOLD_SECONDS + 1


def check_safety(producer: SingleAttemptProducer, stored: list[int]) -> None:
    duplicates = [number for number, copies in Counter(stored).items() if copies > 1]
    assert not duplicates, f"{producer.topic}: duplicated {duplicates}"

    if producer.acks == -1:
        acknowledged = [number for number, attempt in enumerate(producer.attempts) if not attempt.error]
        present = [number for number in stored if not producer.attempts[number].error]
        assert present == acknowledged, f"{producer.topic}: acknowledged records were lost or reordered"
