"""The operator's repairs: `recover-quorum` on any survivor and `cluster restore`, interrupted and repeated."""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import Callable, Collection, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final

from sprawl.admin.cluster_restore import RestoreRequest, restore
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import SECRET_FILE
from sprawl.base.contract.restore import RestoreReport
from sprawl.base.runtime import Runtime
from sprawl.cluster.controller.survivors import PartitionFate
from sprawl.server.recover_quorum import recover_nodes
from sprawl.server.recovery.plan import RecoveryPlan
from sprawl.server.recovery.stopped_nodes import RecoveryRefusedError
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.objects.store import ObjectStore
from tools.history.ledger import HistoryError
from tools.simulate.cluster import DIRECTORY, SimulatedMember
from tools.simulate.losses import (
    PlanPromise,
    ValuePlace,
    WrittenTransaction,
    WrittenValue,
    promise_of_restore,
    world_time,
)
from tools.simulate.objects import InMemory
from tools.simulate.operators.applications import INVOICES, LEDGER
from tools.simulate.operators.world import NOTES, OperatorStory, OperatorWorld, Step
from tools.simulate.tier import SETTINGS
from tools.simulate.workloads import fleeting
from tools.simulated_runtime import NodeDownError
from tools.simulated_runtime.tripwire import Tripwire

LATE_UPLOADS: Final = {"sprawl.tier.backup.age.ms": "15000", "sprawl.tier.backup.interval.ms": "1000"}
"""Offsets reach the bucket much sooner than records, as with the defaults."""
NO_TRASH: Final = {"sprawl.tier.trash.ms": "0"}
"""The trash would hide a wrong deletion until the world has ended."""
_RECOVERY_DISK_OPERATIONS: Final = 170
_RESTORE_DISK_OPERATIONS: Final = 350
"""The approximate number of disk operations that a repair performs."""


class RepairStory(OperatorWorld):
    name = "repair"
    turns = 4

    def draw(self, rng: random.Random) -> OperatorStory:
        tiered = rng.random() < 0.8
        first: Step = rng.choice([recover, recover, recover, recover_two, *[restore_all] * 3 * tiered])
        later: list[Sequence[Step]] = [(), (), (replace_machines, recover), *[(restore_all,)] * tiered]
        if first is recover:
            later += [(lost_machines_return,), (recover_again,)] * 2
        nodes = 4 if first is recover_two else rng.choice([1, 3, 3]) if first is restore_all else 3
        replicas = min(nodes, rng.choice([1, 2, 3, 3, 3]))
        lacks_trash = self.choices.chance("no_trash", 0.5)
        return OperatorStory(
            (first, *rng.choice(later)),
            nodes=nodes,
            replicas=replicas,
            min_isr=min(replicas, rng.choice([1, 2])),
            fault_pause=rng.choice([3.0, 6.0, 15.0]),
            settings=(LATE_UPLOADS if first is restore_all else {}) | (NO_TRASH if lacks_trash else {}),
            tiered=tiered,
            diskless=[topic for topic in (INVOICES, LEDGER, "late") if tiered and rng.random() < 0.3],
            second_region=tiered and rng.random() < 0.3,
            tables=(NOTES, "late") if tiered and rng.random() < 0.3 else (),
        )


# -- recovery ---------------------------------------------------------------------------------------------------------


async def recover(world: OperatorWorld) -> None:
    """Loses all machines but one, which may have left the cluster some time before."""
    await until_three_voters(world)
    survivor = world.rng.choice(world.members)
    if world.happens("stale survivor", 0.7):
        await _make_stale(world, survivor)
    await lose_all_but(world, [survivor])
    await resume(world, [survivor], await recover_on(world, survivor))


async def recover_again(world: OperatorWorld) -> None:
    """Loses the recovered machine too, and recovers from another's disk, which predates the first recovery."""
    found = world.rng.choice([member for member in world.cluster.members.values() if member not in world.members])
    await lose_all_but(world, [found])
    world.applications.forget_all()
    await resume(world, [found], await recover_on(world, found))


async def recover_two(world: OperatorWorld) -> None:
    """Recovers from two survivors of four hosts, either from one while keeping the other, or from both."""
    voters = await until_three_voters(world)
    lost = world.rng.sample(voters, 2)
    survivors = [member for member in world.members if member.node_id not in lost]
    world.rng.shuffle(survivors)
    first, second = survivors
    if world.happens("stale survivor", 0.5):
        await _make_stale(world, first)
    await lose_all_but(world, survivors)
    if world.happens("kept node", 0.5):
        promise = await recover_on(world, first, [second.node_id])
        await _start_without_clients(world, survivors, lambda: second.ready or second.is_given_up)
        if second.is_given_up:  # it has newer metadata, and says to recover from it
            world.done["kept node was newer"] += 1
            world.take_out(first)
            await resume(world, [second], await recover_on(world, second))
        else:
            await resume(world, survivors, promise)
        return
    world.done["recovery on both"] += 1
    promises = {member.node_id: await recover_on(world, member) for member in survivors}
    head_start = math.inf if world.happens("first recovery serves", 0.5) else world.rng.uniform(0, 2)
    second_start = world.simulation.now + head_start
    await _start_without_clients(world, [first], lambda: first.ready or world.simulation.now >= second_start)
    await _start_without_clients(
        world, survivors, lambda: all(member.ready or member.is_given_up for member in survivors)
    )
    await asyncio.sleep(1)
    if first.is_given_up == second.is_given_up:
        raise HistoryError("the nodes of two recoveries both serve clients, or both stop")
    winner, loser = sorted(survivors, key=lambda member: member.is_given_up)
    world.take_out(loser)
    await resume(world, [winner], promises[winner.node_id])


async def _start_without_clients(
    world: OperatorWorld, members: Sequence[SimulatedMember], done: Callable[[], bool]
) -> None:
    """Starts nodes that clients cannot reach yet, and waits until `done` returns True."""
    async with world.calm:
        for member in members:
            if not member.up:
                member.restart()
        await world.until("the survivors serve or refuse to", done)


async def lost_machines_return(world: OperatorWorld) -> None:
    """Restarts the machines that a recovery has abandoned. At first they reach only each other and the bucket."""
    lost = [member for member in world.cluster.members.values() if member not in world.members]
    async with world.calm:
        world.simulation.links.split([member.name for member in lost], [*world.names, world.simulation.driver.name])
        for member in lost:
            member.restart()
        await asyncio.sleep(world.rng.choice([3, 30]))
        for member in lost:
            for name in world.names:
                for link in map(world.simulation.links.between, (member.name, name), (name, member.name), strict=False):
                    link.tcp_blocked = link.udp_blocked = False
        await world.until("the lost nodes stop", lambda: not any(member.up for member in lost))
    world.done["return of lost machines"] += 1


async def replace_machines(world: OperatorWorld) -> None:
    while len(world.members) < 3:
        world.add_machine()
    await until_three_voters(world)


async def until_three_voters(world: OperatorWorld) -> list[int]:
    def voters() -> list[list[int]]:
        nodes = (member.node for member in world.members if member.ready)
        return [sorted(node.services.quorum.voters.ids) for node in nodes if node and node.services]

    await world.until("all know three voters", lambda: list(map(len, voters())) == [3] * len(world.members))
    return voters()[0]


async def _make_stale(world: OperatorWorld, member: SimulatedMember) -> None:
    world.done["stale survivor"] += 1
    member.held = True
    if member.ready and world.rng.random() < 0.25:
        await member.stop()
    if world.happens("survivor runs on", 0.35):  # it reaches the clients, the bucket, and perhaps one other node
        others = [name for name in world.names if name != member.name]
        world.simulation.links.split([member.name], world.rng.sample(others, len(others) - world.rng.randrange(2)))
    else:
        world.take_out(member)
    await asyncio.sleep(world.rng.uniform(1, 16))
    if world.happens("newer topic", 0.35) and ValuePlace("late", 0) not in world.places:
        with suppress(TimeoutError):
            async with asyncio.timeout(12):
                await world.create("late", 2)
                await world.applications.produce("late")


async def lose_all_but(world: OperatorWorld, survivors: Collection[SimulatedMember]) -> None:
    for member in world.members:
        if member not in survivors:
            world.take_out(member)
    for member in survivors:
        member.held = True
        if member.ready and world.rng.random() < 0.5:
            await member.stop()
        world.take_out(member)
    world.names[:] = [next(member.name for member in world.cluster.members.values() if member not in survivors)]
    await world.running.stop()
    await world.pause_billing()
    await asyncio.sleep(world.rng.uniform(1, 3))
    world.simulation.links.heal()
    world.judge.note_buckets()
    await world.tables.note_rows()


async def resume(world: OperatorWorld, members: Sequence[SimulatedMember], promise: PlanPromise) -> None:
    world.names[:] = [member.name for member in members]
    for member in members:
        member.held = False
        if not member.up:
            member.restart()
    await world.check(promise)


async def _run_on[T](
    member: SimulatedMember, command: Callable[[Runtime], Coroutine[Any, Any, T]], cut_at: int = -1
) -> T:
    """Runs a command on a stopped node. Cuts the power before disk operation `cut_at`, and raises
    `NodeDownError` then.
    """
    member.kill()
    wire = Tripwire(cut_at, member.machine.crash)
    wire.armed = True
    return await member.machine.run(command(wire.runtime(member.machine.boot())))


async def recover_on(world: OperatorWorld, member: SimulatedMember, kept: Collection[int] = ()) -> PlanPromise:
    """Runs `recover-quorum`, with --accept-loss if it requires that, and returns the guarantees of its plan."""
    config = BrokerConfig.of({"log.dirs": DIRECTORY})
    accept_loss = False

    async def run(*, execute: bool, cut_at: int = -1) -> RecoveryPlan | None:
        def command(runtime: Runtime) -> Coroutine[Any, Any, RecoveryPlan | None]:
            options = {"execute": execute, "accept_loss": accept_loss}
            return recover_nodes(config, runtime, [DIRECTORY], kept, lambda _: None, world.tier.open, **options)

        return await _run_on(member, command, cut_at)

    async with world.calm:
        in_bucket = await _ends_in_bucket(world)
        try:
            plan = await run(execute=False)
        except RecoveryRefusedError:
            accept_loss = True
            plan = await run(execute=False)
        assert plan is not None, "a majority is lost"
        if accept_loss:  # for the topics that the plan lacks, and for those of kept nodes
            in_bucket = {
                place: end for place, end in in_bucket.items() if place.topic in plan.image.topics and not kept
            }
        for _ in range(world.rng.choice([0, 0, 1, 2])):
            world.done["interrupted repair"] += 1
            with suppress(NodeDownError):
                await run(execute=True, cut_at=world.rng.randrange(_RECOVERY_DISK_OPERATIONS))
        await run(execute=True)
    world.done["recovery with --accept-loss" if accept_loss else "recovery"] += 1
    return _promise_of_recovery(world, plan, in_bucket)


async def _ends_in_bucket(world: OperatorWorld) -> dict[ValuePlace, int]:
    """Returns the end offsets that a restore would have.

    A recovery must reach them, except in a topic that may have been recreated with the same name.
    """
    if not world.story.tiered:
        return {}
    report = await restore_plan(world)
    rows = (row for row in report.partitions if row.last_offset is not None and row.topic != fleeting.TOPIC)
    return {ValuePlace(row.topic, row.partition): row.next_offset for row in rows}


def _promise_of_recovery(world: OperatorWorld, plan: RecoveryPlan, in_bucket: dict[ValuePlace, int]) -> PlanPromise:
    caught_up_at = world_time(world.simulation, plan.caught_up_ms / 1000)
    parts = {ValuePlace(part.topic.name, part.index): part for part in plan.partitions}

    def complete_until(topic: str) -> float:
        fates = {part.fate for place, part in parts.items() if place.topic == topic}
        return caught_up_at if fates <= {PartitionFate.COMPLETE} else -math.inf

    def keeps(written: WrittenValue) -> bool:
        part = parts.get(written.place)
        if written.offset < in_bucket.get(written.place, 0):
            return True
        if part is None or part.fate is PartitionFate.COMPLETE:
            return written.acknowledged_at < caught_up_at
        return (
            written.offset < (part.end_offset or 0) and written.acknowledged_at < caught_up_at and not part.may_diverge
        )

    def may_split(transaction: WrittenTransaction) -> bool:
        topics = {"__transaction_state", *(part.place.topic for part in transaction.parts)}
        return transaction.committed_at >= min(map(complete_until, topics))

    return PlanPromise(
        world.simulation.now,
        keeps,
        may_split,
        schemas_until=complete_until("_schemas"),
        commits_until=complete_until("__consumer_offsets"),
        moved_offsets=plan.logs.moved_offsets,
        may_skip=lambda group: True,
        complete_until=complete_until,
        has_topic=lambda topic: ValuePlace(topic, 0) in parts,
    )


# -- restore ----------------------------------------------------------------------------------------------------------


async def restore_plan(world: OperatorWorld) -> RestoreReport:
    runtime = world.simulation.driver.runtime
    request = RestoreRequest("/unused", 1, (), "", accept_loss=True, execute=False)
    return await restore(ObjectStore(InMemory(world.tier.bucket, runtime), runtime), runtime, request)


async def restore_all(world: OperatorWorld) -> None:
    """Loses all disks, and restores the cluster on a new machine."""
    await asyncio.sleep(world.rng.uniform(0, 8))
    await lose_all_but(world, ())
    async with world.calm:
        member, plan = await _restore_on_new_machine(world)
    await resume(world, [member], promise_of_restore(world.simulation, plan, world.is_diskless))


async def _restore_on_new_machine(world: OperatorWorld) -> tuple[SimulatedMember, RestoreReport]:
    plan = await restore_plan(world)
    member = world.cluster.join()
    member.held = True
    member.config["sprawl.seeds"] = ""

    async def command(runtime: Runtime) -> RestoreReport:
        request = RestoreRequest(DIRECTORY, member.node_id, (), "", accept_loss=True, execute=True)
        runtime.files.make_dirs(DIRECTORY)
        runtime.files.sync_dir("/")
        return await restore(await world.tier.open(SETTINGS["sprawl.tier.url"], runtime), runtime, request)

    async def run(cut_at: int = -1) -> RestoreReport:
        member.crash()
        member.machine.disk.wipe()
        return await _run_on(member, command, cut_at)

    if world.rng.random() < 0.4:
        world.done["interrupted repair"] += 1
        with suppress(NodeDownError, StoreError):
            await run(world.rng.randrange(_RESTORE_DISK_OPERATIONS))
    report = await run()
    recent_topics = (
        f"all of topic {fleeting.TOPIC},",
        "all of topic undone-",
    )  # workloads create these until the last moment
    if damages := [text for text in report.damages if not text.startswith(recent_topics)]:
        raise HistoryError(f"the bucket lacks records: {damages}")
    assert report.new_cluster_id is not None, "it was carried out"
    world.cluster.become(report.new_cluster_id, member.machine.runtime.files.read_bytes(f"{DIRECTORY}/{SECRET_FILE}"))
    world.done["restore"] += 1
    return member, plan
