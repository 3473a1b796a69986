"""Stories with two linked clusters. Both get faults, after which their logs must be equal.

All replicas of both clusters are compared batch by batch, which also detects a follower that diverges from its leader.
The workloads run on the source, and the copy must get the committed records of their topics.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from itertools import product
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.mirrors import STALE
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster, services_of
from tools.simulate.damage import excuse_nothing
from tools.simulate.faults import FaultKind, Nemesis, schedule
from tools.simulate.link_incidents import LinkIncidents, eventually
from tools.simulate.links import (
    EpochReader,
    LinkedGroups,
    StoredBatch,
    clients_of,
    delete_records,
    following_cluster,
    log_bounds,
    names_of,
    replica_batches,
    replicas_of,
    send,
    set_distance,
    start_of,
)
from tools.simulate.moving import CONSUMERS, SimulatedMove
from tools.simulate.paces import ClientPace
from tools.simulate.planting import Mutant, planted
from tools.simulate.reading import read_log, read_records
from tools.simulate.replica_churn import ReplicaChurn
from tools.simulate.story import Story
from tools.simulate.workload import SETTLING, ClientStage, RunningWorkloads
from tools.simulate.workloads import delays
from tools.simulate.workloads.streams_group import streams_settings

_NODES: Final = 3
_KINDS: Final = (
    FaultKind.KILL,
    FaultKind.CRASH,
    FaultKind.BLACKOUT,
    FaultKind.PAUSE,
    FaultKind.LOSS,
    FaultKind.DELAY,
    FaultKind.RESET,
    FaultKind.ISOLATION,
    FaultKind.SPLIT,
    FaultKind.FULL_DISK,
    FaultKind.ELECT,
)
_ROUND_TRIPS: Final = (0.03, 0.0, 0.03, 0.1, 0.25)
_UNCLEAN: Final = {"unclean.leader.election.enable": "true"}
_NO_MARGIN: Final = Mutant("", "sprawl.features.links.changes:_ahead_of", "+ EPOCHS_AHEAD", "+ 0")
"""A harmless change, with which each election on the source needs a new leader epoch on the copy."""


class LinkedLogsError(AssertionError):
    """The copy differs from its source."""


class _TwoClusters(Story):
    _min_isr: int

    def build(self) -> ClientStage:
        world, choices = self.simulation, self.choices
        self._rng = rng = choices.rng("linked")
        self._low_epochs = choices.chance("low_epochs", 0.5)
        self.limit_seconds += choices.plan.seconds
        world.links.default.latency = choices.option("latency", rng.choice((0.0003, 0.003, 0.03)))
        pace = ClientPace.drawn(choices.rng("pace"))
        settings = {
            "leader.imbalance.check.interval.seconds": "10",
            "replica.lag.time.max.ms": "1000",
            "min.insync.replicas": str(self._min_isr),
            **streams_settings(pace),
        }
        self.source = SimulatedCluster(world, _NODES, settings, settings_of=choices.start_settings)
        self.copy = following_cluster(world, self.source, _NODES, settings, settings_of=choices.start_settings)
        set_distance(self.source, self.copy, choices.option("round_trip", rng.choice(_ROUND_TRIPS)))
        self._runtime = world.driver.runtime
        self._partitions = choices.option("partitions", rng.randint(1, 3))
        self._at_source = clients_of(self.source)
        self._at_copy = clients_of(self.copy)
        return ClientStage(self.source, names_of(self.source), pace, choices)

    def clusters(self) -> Collection[SimulatedCluster]:
        return [self.source, self.copy]

    def patched(self) -> AbstractContextManager[object]:
        return planted(_NO_MARGIN) if self._low_epochs else nullcontext()

    async def _inject_into_both(self) -> None:
        nemeses = [self._nemesis(each) for each in (self.source, self.copy)]
        cutting = asyncio.create_task(self._cut_link())
        await asyncio.gather(*(self._inject_faults(each) for each in nemeses))
        cutting.cancel()
        for nemesis in nemeses:
            nemesis.heal()

    async def _cut_link(self) -> None:
        """Repeatedly blocks some connections between the clusters, but none within a cluster."""
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / 8))
            some = [
                self._rng.sample(list(each.members.values()), self._rng.randint(1, _NODES))
                for each in (self.source, self.copy)
            ]
            pairs = [self._rng.sample([one.name, other.name], 2) for one, other in product(*some)]
            for pair in pairs:
                self.simulation.links.block(*pair, both_ways=False)
            await asyncio.sleep(self._rng.uniform(0.1, 8))
            for pair in pairs:
                self.simulation.links.between(*pair).tcp_blocked = False

    def _nemesis(self, cluster: SimulatedCluster) -> Nemesis:
        losing_logs = self.stage.losing_logs if cluster is self.source else excuse_nothing
        return Nemesis(self.simulation, cluster, lambda: False, list, list, self.done, losing_logs)

    async def _inject_faults(self, nemesis: Nemesis) -> None:
        await nemesis.run(schedule(self._rng, self.choices.plan.seconds, _KINDS, self._rng.choice((2.0, 6.0))))

    # -- the judge --------------------------------------------------------------------------------------------------

    async def _until_equal(self, difference: Callable[[int], Awaitable[str]]) -> None:
        """Waits until `difference` reports none for each partition. Raises `LinkedLogsError` on timeout."""
        for index in range(self._partitions):
            until, problem, pause = self.simulation.now + SETTLING, "no comparison yet", 0.5
            while problem:
                if self.simulation.now > until:
                    raise LinkedLogsError(f"{TOPIC}-{index}: {problem}")
                await asyncio.sleep(pause := pause * 1.5)  # each comparison reads all replicas
                problem = await difference(index)

    async def _compare_workloads(self) -> None:
        for topic, partitions in self.stage.topics.items():
            if topic == delays.DELAY_TOPIC:  # a link copies only its target
                continue
            settings = self.stage.invariants.newest_known_image().config(ConfigKind.TOPIC, topic)
            compare = self._differing_keys if settings.get("cleanup.policy") == "compact" else self._missing_offsets
            for index in range(partitions):
                differences = partial(compare, topic, index)
                await eventually(f"no difference in the copy of {topic}-{index}", differences, lambda found: not found)

    async def _missing_offsets(self, topic: str, index: int) -> list[int]:
        original = await read_log(self._at_source, topic, index)
        copied = await read_log(self._at_copy, topic, index)
        return [offset for offset, value in original.items() if copied.get(offset) != value]

    async def _differing_keys(self, topic: str, index: int) -> list[bytes]:
        """Compares each key's current record, because each cluster compacts at its own pace.

        Only a mirror that reports itself as stale may keep a deleted key.
        """
        original = await _current_records(self._at_source, topic, index)
        copied = await _current_records(self._at_copy, topic, index)
        is_stale = any(
            STALE in services_of(member).image().config(ConfigKind.TOPIC, topic)
            for member in self.copy.members.values()
            if member.ready
        )
        keys = original.keys() if is_stale else original.keys() | copied.keys()
        return sorted(key for key in keys if original.get(key) != copied.get(key))


async def _current_records(links: ClientLinks, topic: str, index: int) -> dict[bytes, tuple[int, bytes]]:
    """Returns the offset and the value of each key that is not deleted."""
    newest = {bytes(record.key or b""): record for record in await read_records(links, topic, index)}
    return {key: (record.offset, bytes(record.value)) for key, record in newest.items() if record.value is not None}


class MoveStory(_TwoClusters):
    """Producers, consumers and a topic move to the copy and back (`moving.py`)."""

    name = "move"
    _min_isr = 2

    def build(self) -> ClientStage:
        stage = super().build()
        ambush = self.choices.option("ambush", "")
        self._has_churn = self.choices.chance("churn", 0 if ambush else 0.4)
        consumers = self.choices.option("consumers", self._rng.choice(("", *CONSUMERS)))
        pauses = self.choices.option("pauses", (0.005,) if ambush else (0.05, 0.2))
        self._move = SimulatedMove(
            self._runtime, self.source, self.copy, self._partitions, self._rng, ambush, consumers, pauses
        )
        return stage

    async def begin(self) -> None:
        self.source.start()
        await create(self._at_source, partitions=self._partitions, replicas=_NODES, min_isr=2)
        self.copy.start()

    async def play(self, workloads: RunningWorkloads) -> None:
        if not self._has_churn:
            await self._move.run(self._inject_into_both)
            return

        def is_moved(topic: str) -> bool:
            """Pauses once a minute, because a promotion needs leaders that have watched the source for 3 s."""
            return topic == TOPIC and self._runtime.clock.monotonic() % 60 < 50

        at_source, at_copy = (ReplicaChurn(cluster, self._rng, self.done) for cluster in self.clusters())
        async with at_source.running(is_moved), at_copy.running(is_moved):
            await self._move.run(self._inject_into_both)
        for churn, index in product((at_source, at_copy), range(self._partitions)):
            await churn.place(TOPIC, range(1, _NODES + 1), index)

    async def finish(self) -> None:
        await self._move.judge()
        await self._until_equal(self._move.difference)
        await self._compare_workloads()


class LinkStory(_TwoClusters):
    """Mirrors a topic, with unclean elections on the source in half of the worlds. Ends with `link_incidents.py`."""

    name = "link"
    _min_isr = 1

    def build(self) -> ClientStage:
        stage = super().build()
        self._unclean = self.choices.chance("unclean", 0.5)
        self._unconfirmed_deletions: dict[int, int] = {}
        """By partition, the highest offset of a DeleteRecords request that has failed and was not superseded."""
        self._readers = [EpochReader(self._at_copy, index) for index in range(self._partitions)]
        self._groups = LinkedGroups(self._at_source, self._at_copy, self._rng)
        self._incidents = LinkIncidents(self.source, self.copy, self._at_source, self._at_copy, self._rng)
        return stage

    async def begin(self) -> None:
        self.source.start()
        topic = {"min.insync.replicas": "1", **(_UNCLEAN if self._unclean else {})}
        replicas = 2 if self._unclean else _NODES  # with three, the quorum would be lost with the last but one
        await create(self._at_source, partitions=self._partitions, replicas=replicas, min_isr=1, settings=topic)
        self.copy.start()

    async def play(self, workloads: RunningWorkloads) -> None:
        async with asyncio.TaskGroup() as tasks:
            clients = [
                tasks.create_task(work)
                for work in (
                    *(self._produce(index) for index in range(self._partitions)),
                    self._delete_records(),
                    self._groups.commit(TOPIC, self._partitions),
                    *(() if self._unclean else (self._groups.watch(TOPIC),)),
                )
            ]
            reading = [tasks.create_task(reader.run()) for reader in self._readers]
            await self._inject_into_both()
            if self._unclean:
                await self._incidents.elect_uncleanly()
            await asyncio.sleep(5)
            await workloads.stop()
            for client in clients:
                client.cancel()
            if not self._unclean:
                await self._repeat_deletions()
            await self._until_equal(self._difference)
            for reader in reading:
                reader.cancel()
        self._readers = []

    async def finish(self) -> None:
        await self._compare_workloads()
        await self._incidents.expire_records()
        await self._incidents.move_group()
        if self._rng.random() < 0.3:
            await self._until_equal(self._difference)  # the new topic would hide a difference of the old one
            await self._incidents.recreate_topic(self._partitions)
        await self._until_equal(self._difference)
        await self._incidents.lose_source()

    async def _produce(self, partition: int) -> None:
        """Produces records with acks=1, without retries and ignoring errors."""
        while True:
            with suppress(ClientError, OSError, KeyError):
                await send(self._at_source, partition, self._runtime.clock.wall_ms(), self._rng.randint(1, 3), acks=1)
            await asyncio.sleep(self._rng.random() * 0.3)

    async def _delete_records(self) -> None:
        """Deletes old records, also some that the copy lacks."""
        while True:
            await asyncio.sleep(self._rng.uniform(5, 20))
            index = self._rng.randrange(self._partitions)
            with suppress(ClientError, OSError, KeyError):
                first, last = await log_bounds(self._at_source, TOPIC, index)
                offset = self._rng.randint(first, last)
                highest = self._unconfirmed_deletions[index] = max(offset, self._unconfirmed_deletions.get(index, 0))
                await delete_records(self._at_source, index, offset)
                if offset == highest:
                    del self._unconfirmed_deletions[index]

    async def _repeat_deletions(self) -> None:
        """Repeats the failed deletions, which may have reached only a former leader."""
        for index, offset in self._unconfirmed_deletions.items():
            await eventually(f"a trim of {TOPIC}-{index}", partial(delete_records, self._at_source, index, offset))

    async def _difference(self, index: int) -> str:
        try:
            bounds = await log_bounds(self._at_source, TOPIC, index)
            copied = await log_bounds(self._at_copy, TOPIC, index)
            if self._unclean and bounds[0] <= copied[0]:  # the source's leader may have missed a deletion
                start = max(
                    start_of(each, index) for side in (self.source, self.copy) for each in replicas_of(side, index)
                )
                bounds, copied = (start, bounds[1]), (start, copied[1])
            if copied != bounds:
                return f"the source has offsets {bounds}, the copy {copied}"
            expected = await self._batches_by_replica(self.source, self._at_source, index, bounds)
            found = await self._batches_by_replica(self.copy, self._at_copy, index, bounds)
        except (ClientError, OSError, KeyError) as problem:
            return f"not readable: {problem!r}"
        reference = next(iter(expected.values()))
        for name, batches in {**expected, **found}.items():
            if batches != reference:
                at = next((two for two in zip(reference, batches, strict=False) if two[0] != two[1]), None)
                return f"{name} differs from the source at {at}, {len(batches)} batches against {len(reference)}"
        if not self._readers:
            return ""
        read = [each for each in self._readers[index].batches if each.base_offset >= bounds[0]]
        if reference and (not read or read != reference[-len(read) :]):
            return f"a consumer read {len(read)} batches, which are not the last ones of {len(reference)}"
        return ""

    async def _batches_by_replica(
        self, cluster: SimulatedCluster, links: ClientLinks, index: int, bounds: tuple[int, int]
    ) -> Mapping[str, list[StoredBatch]]:
        """Returns the batches of each replica, by node name."""
        return {
            member.name: await replica_batches(links, member.name, index, *bounds)
            for member in replicas_of(cluster, index)
        }
