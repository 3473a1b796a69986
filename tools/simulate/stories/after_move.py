"""The former or the new leader pauses or dies some time after a planned move, without and then with forwarding.

No producer may fail more records with forwarding. The exception is the loss of a former leader that still forwards for
the producer, which it may do for ten seconds, or for longer if it reports the producer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Final

from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of
from tools.simulate.links import names_of
from tools.simulate.paces import ClientPace
from tools.simulate.reading import read_numbers
from tools.simulate.single_attempt import SingleAttemptProducer
from tools.simulate.stories.handovers import HandoverStory, check_safety
from tools.simulate.workload import ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

_RELEASE_SECONDS: Final = 10.0
_FAULT_SECONDS: Final = {"pause": 5.0, "hang": 20.0, "kill": 5.0}
"""A pause is too short for a failover, and a hang is long enough."""
_BUSY: Final = "busy"
"""The topic of the producer that is too busy to be disconnected safely."""
_FAILOVER_JITTER_SECONDS: Final = 1.0
"""The amount by which the same failover can differ between the two variants."""


class AfterMoveStory(HandoverStory):
    name = "after-move"
    variants = 2

    def build(self) -> ClientStage:
        choices = self.choices
        rng = self._rng = choices.rng("after-move")
        self._victim = choices.option("victim", rng.choice(["former", "new"]))
        self._fault = choices.option("fault", rng.choice(list(_FAULT_SECONDS)))
        self._delay = choices.option("delay", rng.choice([1, 5, 11, 11, 70]))
        self._steps = ["elect"]
        self._played = []
        self._is_graceful = True
        self._fault_at = 0.0
        self._forwarded_topics: set[str] = set()
        self.failures: dict[str, int] = {}
        """The number of lost or failed records by topic."""

        pace = ClientPace.drawn(choices.rng("pace"))
        settings = streams_settings(pace) | {"min.insync.replicas": "2", "broker.session.timeout.ms": "9000"}
        if self.earlier is None:
            settings["sprawl.produce.forwarding.ms"] = "0"
        cluster = SimulatedCluster(self.simulation, 3, settings, settings_of=choices.start_settings)
        stage = ClientStage(cluster, names_of(cluster), pace, choices, lambda _: {}, partitions=1)
        self._members = cluster.members
        self._producers = [
            SingleAttemptProducer(stage, _BUSY, acks=-1, interval=0.2),
            SingleAttemptProducer(stage, "slow", acks=-1, interval=0.5),
            SingleAttemptProducer(stage, "acks0", acks=0, interval=0.2),
            SingleAttemptProducer(stage, "librdkafka-acks0", acks=0, interval=0.2, software="librdkafka"),
        ]
        return stage

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        return drawn

    async def play(self, workloads: RunningWorkloads) -> None:
        await self._until_healthy()
        former, new, _ = order = self._rng.sample(list(self._members), 3)
        await self._move_to(order)
        await asyncio.sleep(1)
        producing = [self.spawn(producer.run()) for producer in self._producers]
        await asyncio.sleep(1)

        await self._move_to([*order[1:], former])
        await asyncio.sleep(self._delay)
        self._check_release(self._members[former])
        await self._inject_fault(self._members[former if self._victim == "former" else new])
        await self._until_healthy()
        await asyncio.sleep(2)

        for producer in self._producers:
            producer.is_stopping = True
        await asyncio.gather(*producing)

    async def _move_to(self, replicas: list[int]) -> None:
        await self._assign(lambda _: replicas)
        await self._elect_preferred()

    def _check_release(self, former: SimulatedMember) -> None:
        self._forwarded_topics = {producer.topic for producer in self._producers if producer.broker == former.name}
        if self.earlier is not None and self._delay > _RELEASE_SECONDS:
            assert self._forwarded_topics == {_BUSY}, f"still forwarded: {sorted(self._forwarded_topics)}"
            traffic = services_of(former).records.forwarded_producers.traffic(former.machine.runtime.clock.monotonic())
            assert traffic.clients, "the former leader does not report its forwarded producer"

    async def _inject_fault(self, victim: SimulatedMember) -> None:
        self._fault_at = self.stage.runtime.clock.monotonic()
        self.done[f"{self._fault} of the {self._victim} leader"] += 1
        begin, end = (
            (victim.kill, victim.start) if self._fault == "kill" else (victim.machine.pause, victim.machine.resume)
        )
        begin()
        await asyncio.sleep(_FAULT_SECONDS[self._fault])
        end()

    async def finish(self) -> None:
        for producer in self._producers:
            stored = [number for _, number in await read_numbers(self.stage.links(), producer.topic)]
            check_safety(producer, stored)
            present = set(stored)
            failed = [
                attempt for number, attempt in enumerate(producer.attempts) if attempt.error or number not in present
            ]
            early = [attempt for attempt in failed if attempt.sent_at < self._fault_at - producer.interval]
            self.failures[producer.topic] = len(failed) - len(early)
            if self.earlier is not None:
                assert not early, f"{producer.topic}: the move failed {early}"
                self._compare(producer, self.earlier.failures[producer.topic])
        self.simulation.check_errors()

    def _compare(self, producer: SingleAttemptProducer, without_forwarding: int) -> None:
        has_failover = self._fault != "pause"
        if has_failover and self._victim == "former" and producer.topic in self._forwarded_topics:
            return

        jitter = _FAILOVER_JITTER_SECONDS / producer.interval if has_failover and self._victim == "new" else 0
        failures = self.failures[producer.topic]
        assert failures <= without_forwarding + jitter, (
            f"{producer.topic}: {failures} records failed, but only {without_forwarding} without forwarding"
        )
