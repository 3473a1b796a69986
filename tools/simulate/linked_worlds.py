"""Worlds with two clusters, of which one follows the other: faults strike both, then both logs must be equal.

In: a seed. Out: the first thing that was wrong, or nothing. All replicas of both clusters are compared batch by batch,
so that a follower with other records than its leader is found too. In half of the worlds, the source elects leaders
that lack records. Its clients also delete records and commit offsets. `link_incidents.py` ends these worlds.

    python -m tools.simulate.linked_worlds --seeds 100
    python -m tools.simulate.linked_worlds --mutants
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import random
import sys
import warnings
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from itertools import product
from typing import Annotated, Final

import typer

from sprawl.wire.client import ClientError
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.faults import FaultKind, Nemesis, schedule
from tools.simulate.link_incidents import LinkIncidents
from tools.simulate.links import (
    EpochReader,
    LinkedGroups,
    StoredBatch,
    delete_records,
    following_cluster,
    log_bounds,
    replica_batches,
    replicas_of,
    send,
    set_distance,
    start_of,
)
from tools.simulate.moving import CONSUMERS, SimulatedMove
from tools.simulate.planting import Mutant, planted
from tools.simulate.workers import results
from tools.simulated_runtime import SimulatedRuntime, Simulation

_NODES: Final = 3
_SETTLING: Final = 120.0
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


class LinkedLogsError(AssertionError):
    """The copy differs from its source."""


@dataclass(frozen=True, slots=True)
class LinkedPlan:
    seed: int
    seconds: float = 20.0
    unclean: bool | None = None
    """True if the source may elect leaders that lack records; None: the seed decides."""
    low_epochs: bool | None = None
    """True if each election at the source needs a new leader epoch at the copy; None: the seed decides."""
    moves: bool | None = None
    """True if producers and the topic move to the copy (`moving.py`); None: the seed decides."""
    consumers: str | None = None
    """The consumers that move, too (`moving.CONSUMERS`); empty: none; None: the seed decides."""
    round_trip: float | None = None
    """Seconds that the distance between the clusters adds; None: the seed decides."""
    ambush: str = ""
    """The fault that aims at promotions; empty: the seed decides."""


def run_linked(plan: LinkedPlan) -> str:
    """Returns the first problem; empty if all was well."""
    gc.collect()  # a world is full of cycles; while one runs nothing of those before it would be found
    low_epochs = plan.seed % 2 if plan.low_epochs is None else plan.low_epochs
    margin = planted(_NO_MARGIN) if low_epochs else nullcontext()
    with warnings.catch_warnings(), margin, Simulation(plan.seed, strict=False) as world:
        warnings.simplefilter("ignore", RuntimeWarning)  # of coroutines that the end of the world left unawaited
        try:
            world.run(_LinkedWorld(world, plan).story(), limit=plan.seconds + 6 * _SETTLING)
        except Exception as problem:  # noqa: BLE001 - whatever it is, this seed has failed
            while isinstance(problem, ExceptionGroup):
                problem = problem.exceptions[0]
            return f"{type(problem).__name__}: {problem}"
    return ""


class _LinkedWorld:
    def __init__(self, world: Simulation, plan: LinkedPlan) -> None:
        self._world = world
        self._plan = plan
        self._rng = rng = random.Random(f"linked {plan.seed}")
        self._unclean = rng.random() < 0.5 if plan.unclean is None else plan.unclean
        self._moves = plan.seed % 4 < 2 if plan.moves is None else plan.moves
        world.links.default.latency = rng.choice((0.0003, 0.003, 0.03))
        settings = {"leader.imbalance.check.interval.seconds": "10", "replica.lag.time.max.ms": "1000"}
        if self._moves:
            settings["min.insync.replicas"] = "2"
        self.source = SimulatedCluster(world, _NODES, settings)
        self.copy = following_cluster(world, self.source, _NODES, settings)
        round_trip = _ROUND_TRIPS[plan.seed // 4 % len(_ROUND_TRIPS)] if plan.round_trip is None else plan.round_trip
        set_distance(self.source, self.copy, round_trip)
        self._runtime: SimulatedRuntime = world.driver.runtime
        self._partitions = rng.randint(1, 3)
        self._at_source, self._at_copy = (
            ClientLinks(self._runtime, [member.name for member in each.members.values()])
            for each in (self.source, self.copy)
        )
        self._readers = [EpochReader(self._at_copy, index) for index in range(self._partitions)]
        self._groups = LinkedGroups(self._at_source, self._at_copy, rng)

    async def story(self) -> None:
        await (self._move() if self._moves else self._follow())

    async def _move(self) -> None:
        self.source.start()
        await create(self._at_source, partitions=self._partitions, replicas=_NODES, min_isr=2)
        self.copy.start()
        plan = self._plan
        consumers = self._rng.choice(("", *CONSUMERS)) if plan.consumers is None else plan.consumers
        move = SimulatedMove(self._runtime, self.source, self.copy, self._partitions, self._rng, plan.ambush, consumers)
        await move.run(self._strike_both)
        await move.judge()
        await self._until_equal(move.difference)

    async def _strike_both(self) -> None:
        nemeses = [self._nemesis(each) for each in (self.source, self.copy)]
        cutting = asyncio.create_task(self._cut_link())
        await asyncio.gather(*(self._strike(each) for each in nemeses))
        cutting.cancel()
        for nemesis in nemeses:
            nemesis.heal()

    async def _follow(self) -> None:
        self.source.start()
        topic = {"min.insync.replicas": "1", **(_UNCLEAN if self._unclean else {})}
        replicas = 2 if self._unclean else _NODES  # with three, the quorum would be lost with the last but one
        await create(self._at_source, partitions=self._partitions, replicas=replicas, min_isr=1, settings=topic)
        incidents = LinkIncidents(self.source, self.copy, self._at_source, self._at_copy, self._rng)
        self.copy.start()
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
            await self._strike_both()
            if self._unclean:
                await incidents.elect_uncleanly()
            await asyncio.sleep(5)
            for client in clients:
                client.cancel()
            await self._until_equal(self._difference)
            for reader in reading:
                reader.cancel()
        self._readers = []
        await incidents.expire_records()
        await incidents.move_group()
        if self._rng.random() < 0.3:
            await self._until_equal(self._difference)  # the new topic would hide a difference of the old one
            await incidents.recreate_topic(self._partitions)
        await self._until_equal(self._difference)
        await incidents.lose_source()

    async def _cut_link(self) -> None:
        """Cuts the connections between some nodes of both clusters, now and then, while each cluster stays whole."""
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / 8))
            some = [
                self._rng.sample(list(each.members.values()), self._rng.randint(1, _NODES))
                for each in (self.source, self.copy)
            ]
            pairs = [self._rng.sample([one.name, other.name], 2) for one, other in product(*some)]
            for pair in pairs:
                self._world.links.block(*pair, both_ways=False)
            await asyncio.sleep(self._rng.uniform(0.1, 8))
            for pair in pairs:
                self._world.links.between(*pair).tcp_blocked = False

    def _nemesis(self, cluster: SimulatedCluster) -> Nemesis:
        return Nemesis(self._world, cluster, lambda: False, list, list)

    async def _strike(self, nemesis: Nemesis) -> None:
        await nemesis.run(schedule(self._rng, self._plan.seconds, _KINDS, self._rng.choice((2.0, 6.0))))

    # -- clients of the source --------------------------------------------------------------------------------------

    async def _produce(self, partition: int) -> None:
        """Sends records once each, whatever becomes of them."""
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
                await delete_records(self._at_source, index, self._rng.randint(first, last))

    # -- the judge --------------------------------------------------------------------------------------------------

    async def _until_equal(self, difference: Callable[[int], Awaitable[str]]) -> None:
        """Raises `LinkedLogsError` if `difference` still finds one after a while."""
        for index in range(self._partitions):
            until, problem, pause = self._world.now + _SETTLING, "no comparison yet", 0.5
            while problem:
                if self._world.now > until:
                    raise LinkedLogsError(f"{TOPIC}-{index}: {problem}")
                await asyncio.sleep(pause := pause * 1.5)  # each comparison reads all replicas
                problem = await difference(index)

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
            expected = await self._whole(self.source, self._at_source, index, bounds)
            found = await self._whole(self.copy, self._at_copy, index, bounds)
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

    async def _whole(
        self, cluster: SimulatedCluster, links: ClientLinks, index: int, bounds: tuple[int, int]
    ) -> Mapping[str, list[StoredBatch]]:
        """Returns what each replica has."""
        return {
            member.name: await replica_batches(links, member.name, index, *bounds)
            for member in replicas_of(cluster, index)
        }


_FETCHER: Final = "sprawl.links.fetcher:MirrorFetcher"
_NO_MARGIN: Final = Mutant("", "sprawl.links.changes:_ahead_of", "+ EPOCHS_AHEAD", "+ 0")
"""Each election at the source needs a new leader epoch at the copy. This is no bug."""
_FORWARDER: Final = "sprawl.links.writes.forwarder:WriteForwarder"
_ANSWER_CONFIRMED: Final = "sprawl.links.writes.mirror_writes:MirrorWrites.answer_confirmed"
_UNCHECKED_END: Final = Mutant(
    "", "sprawl.links.homes.promoting_leader:PromotingLeader._check_end", "if broker is not None and", "if 1 or"
)
"""Removes the second guard against records that only the source has."""
_LOSES_RECORDS: Final = {"unclean": True, "low_epochs": False, "moves": False}
_FOLLOWS: Final = {"moves": False}
_MOVES: Final = {"moves": True, "seconds": 5, "consumers": "", "round_trip": 0.0}
MUTANTS: Final = (
    Mutant(
        "epoch-not-raised",
        "sprawl.links.follower:LinkFollower._locate_some",
        "> self.mirrors[key].partition.leader_epoch",
        "> 2**31",
        world={"low_epochs": True, "moves": False},
    ),
    Mutant(
        "truncation-in-the-old-epoch",
        f"{_FETCHER}._truncate",
        "await self._events.new_epoch(partition)",
        "pass",
        world=_LOSES_RECORDS,
    ),
    Mutant(
        "last-fetched-epoch-not-sent",
        f"{_FETCHER}._look_at_changes",
        "mirror.last_fetched_epoch, -1",
        "-1, -1",
        world=_LOSES_RECORDS,
    ),
    Mutant(
        "offsets-copied-without-a-limit",
        "sprawl.links.group_offsets:offsets_to_copy",
        "committed if committed.offset <= end else",
        "committed if True else",
        world=_FOLLOWS,
    ),
    Mutant(
        "held-records-appended-before-the-last-read",
        "sprawl.links.homes.promoting_leader:PromotingLeader.prepare",
        "last = await self._catch_up(key, mirror)",
        "last = partition.high_watermark",
        also=_UNCHECKED_END,
        world={**_MOVES, "ambush": "distant_source"},
    ),
    Mutant(
        "home-changed-before-the-replicas-have-everything",
        "sprawl.links.homes.promoting_leader:PromotingLeader._catch_up",
        "while partition.high_watermark < end",
        "while partition.log.log_end_offset < end",
        also=_UNCHECKED_END,
        world={**_MOVES, "ambush": "lagging_follower"},
    ),
    Mutant(
        "unanswered-request-forgotten",
        "sprawl.links.homes.promoting_leader:PromotingLeader.prepare",
        "await self._forwarder.answered(partition)",
        "pass",
        world={**_MOVES, "ambush": "slow_source"},
        also=Mutant(
            "",
            _ANSWER_CONFIRMED,
            "not replica.leads_in(self.confirmed[0].leader_epoch)",
            "False",
            also=Mutant(
                "",
                f"{_FORWARDER}.latest_answered",
                "while newest in queue.in_flight",
                "while False",
                also=_UNCHECKED_END,
            ),
        ),
    ),
    Mutant(
        "passed-on-write-answered-without-a-lease",
        _ANSWER_CONFIRMED,
        "elif replica.surely_leads",
        "elif True",
        world={**_MOVES, "ambush": "isolated_leader"},
        also=Mutant("", f"{_FORWARDER}._ready_streams", "writes.partition.replica.surely_leads", "True"),
    ),
    Mutant(
        "producers-unknown-after-the-way-back",
        "sprawl.links.writes.way_back:WayBack.plan",
        "header.producer_id >= 0 and offset != self._refused_at",
        "False",
        world=_MOVES,
    ),
    Mutant(
        "offsets-of-transactions-sent-back",
        "sprawl.links.group_offsets:offsets_to_send",
        "if commits_in_transactions(here)",
        "if False",
        world={**_MOVES, "consumers": "transactions"},
    ),
    Mutant(
        "share-group-not-copied",
        "sprawl.links.group_follower:GroupFollower._commit_here",
        "reset_share_offsets(name, starts)",
        "reset_share_offsets(name, {})",
        world={**_MOVES, "consumers": "share"},
    ),
    Mutant(
        "ids-from-0",
        "sprawl.links.changes:create_link",
        "if image.next_producer_id < RANGE",
        "if False",
        world=_MOVES,
    ),
    Mutant(
        "group-with-members-overwritten",
        "sprawl.links.group_offsets:offsets_to_copy",
        "if here.had_members or reads_here",
        "if False",
        world=_FOLLOWS,
    ),
    Mutant(
        "marker-missing-after-failover",
        "sprawl.links.homes.open_transactions:_abort",
        "if not markers",
        "if True",
        world=_FOLLOWS,
    ),
    Mutant("gap-without-an-event", f"{_FETCHER}._note_gap", "if not 0 < begin < offset:", "if True:", world=_FOLLOWS),
    Mutant(
        "start-not-followed",
        f"{_FETCHER}._follow_starts",
        "partition.log.start.advance(reached)",
        "pass",
        world=_FOLLOWS,
    ),
)
"""Bugs that the worlds must find."""


def _tried(seed: int) -> tuple[int, str]:
    return seed, run_linked(LinkedPlan(seed))


def _caught(mutant: Mutant, first: int, seeds: int) -> tuple[int, str] | None:
    """Returns the first seed that finds a planted bug, and what it says."""
    with planted(mutant):
        for seed in range(first, first + seeds):
            if problem := run_linked(LinkedPlan(seed, **mutant.world)):
                return seed, problem
    return None


def main(
    seeds: Annotated[int, typer.Option(help="Number of worlds, or of worlds for each planted bug.", min=1)] = 10,
    first: Annotated[int, typer.Option(help="The first seed.")] = 1,
    mutants: Annotated[bool, typer.Option("--mutants", help="Plant bugs, and check that worlds find them.")] = False,
    only: Annotated[list[str] | None, typer.Option(help="Name of a bug to plant; may be repeated.")] = None,
    jobs: Annotated[int, typer.Option(help="Processes; planted bugs have one.", min=1)] = 1,
) -> None:
    """Run worlds with two clusters, and exit with 1 if something was wrong."""
    logging.disable(logging.CRITICAL)
    failed = 0
    if mutants:
        for mutant in (each for each in MUTANTS if not only or each.name in only):
            found = _caught(mutant, first, seeds)
            failed += found is None
            typer.echo(f"{mutant.name}: " + ("not found" if found is None else f"seed {found[0]}: {found[1][:150]}"))
    else:
        for seed, problem in results([partial(_tried, seed) for seed in range(first, first + seeds)], jobs):
            failed += bool(problem)
            typer.echo(f"seed {seed}: {problem or 'well'}")
    raise typer.Exit(int(failed > 0))


if __name__ == "__main__":
    if "PYTHONHASHSEED" not in os.environ:  # a world follows from the order of sets, too
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "tools.simulate.linked_worlds", *sys.argv[1:]])
    typer.run(main)
