"""Mistakes that the bucket's data must survive: stale disk copies, forgotten settings, a lifecycle rule, and a bug."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.tiers.backup.backup import BadBackup
from sprawl.tiers.backup.backup_reading import read_backup
from sprawl.tiers.catalog.segments import MANIFEST, ROOT
from sprawl.tiers.objects.marker import MARKER
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.trash_reading import read_trash, trashed_batches
from sprawl_protocol.messages import (
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
)
from sprawl_protocol.records import Record, records_of
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import COPY_REFUSED, PORT, SimulatedMember
from tools.simulate.link_incidents import eventually
from tools.simulate.links import delete_records
from tools.simulate.losses import CLOCKS_DIFFER_MS
from tools.simulate.objects import InMemory
from tools.simulate.operators.repairs import (
    lose_all_but,
    recover_on,
    restore_all,
    restore_plan,
    resume,
    until_three_voters,
)
from tools.simulate.operators.world import OperatorStory, OperatorWorld
from tools.simulate.planting import Mutant, planted
from tools.simulate.reading import read_log, write_one
from tools.simulate.tier import TOPIC_SETTINGS
from tools.simulate.transactions import ask_coordinator, stable_offset
from tools.simulate.workload import SETTLING
from tools.simulated_runtime.disk import SimulatedDisk

ARCHIVE: Final = "archive"
READERS: Final = "archivists"
_WITNESSED_SECONDS: Final = 11.0
"""The minimum age at which witnesses can distinguish a copy of a disk from its original."""
_MONTH_MS: Final = 30 * 86_400_000
_DELETING_BUGS: Final = (
    Mutant(
        "retention of another topic",
        "sprawl.tiers.upload.trimming:TierTrimming._log_start",
        "return min(start, ",
        f"return min(catalog.end_offset if local_log.topic == '{ARCHIVE}' else start, ",
    ),
    Mutant(
        "segments above the log's start",
        "sprawl.tiers.upload.trimming:TierTrimming._is_deletable",
        "return self._deletes_on_disable or",
        f"return self.partition.topic == '{ARCHIVE}' or",
    ),
)


class MistakeStory(OperatorWorld):
    name = "mistake"
    turns = 3

    def draw(self, rng: random.Random) -> OperatorStory:
        steps = {step.__name__: step for step in _CLUSTER_SIZES}
        step = steps[self.choices.option("mistake", rng.choice(list(steps)))]
        nodes = rng.choice(_CLUSTER_SIZES[step])
        return OperatorStory(
            (step,),
            nodes=nodes,
            replicas=nodes,
            min_isr=min(nodes, 2),
            loses_replicas=step is revert_voter,
            tiered=step not in (revert_voter, start_clone) or rng.random() < 0.4,
            fault_pause=rng.choice([4.0, 15.0]),
        )


# -- copies of disks --------------------------------------------------------------------------------------------------


async def revert_voter(world: OperatorWorld) -> None:
    """Crashes all machines, and restarts one from a disk snapshot, so that it could form a majority with a second."""
    await until_three_voters(world)
    reverted, second, third = world.rng.sample(world.members, 3)
    snapshot = await _snapshot(world, reverted)
    async with world.calm:
        await until_in_sync(world)
        await asyncio.sleep(_WITNESSED_SECONDS)
        for member in world.members:
            member.held = True
            member.crash()
        second.restart()
        await _start_copy(world, reverted, snapshot)
        reverted.crash()
        reverted.machine.disk.wipe()
        reverted.machine.boot()
        world.cluster.prepare(reverted)
        reverted.start()
        third.restart()
        for member in world.members:
            member.held = False
        await until_in_sync(world)


async def revert_single_node(world: OperatorWorld) -> None:
    """Restarts the only node from a snapshot, and then applies one of the fixes that its error suggests."""
    (member,) = world.members
    await until_backed_up(world)
    snapshot = await _snapshot(world, member)
    async with world.calm:
        await until_backed_up(world)
        await asyncio.sleep(_WITNESSED_SECONDS)
        await lose_all_but(world, ())
        await _start_copy(world, member, snapshot)
    if world.rng.random() < 0.5:
        await restore_all(world)
    else:
        await resume(world, [member], await recover_on(world, member))


async def start_clone(world: OperatorWorld) -> None:
    """Starts a copy of a disk, which may be only a moment old, on another machine while its original runs."""
    original = world.rng.choice(world.members)
    older = await _snapshot(world, original) if world.rng.random() < 0.5 else None
    config = original.config | {"listeners": f"PLAINTEXT://clone:{PORT}"}
    clone = SimulatedMember(world.simulation, original.node_id, config, world.tier.open, "clone")
    async with world.calm:
        await until_in_sync(world)
        await asyncio.sleep(_WITNESSED_SECONDS)
        epoch = world.image.brokers[original.node_id].epoch
        await _start_copy(world, clone, older or original.machine.disk.copy())
        clone.crash()
        if not original.ready or world.image.brokers[original.node_id].epoch != epoch:
            raise HistoryError("a clone has displaced its original")


async def _snapshot(world: OperatorWorld, member: SimulatedMember) -> SimulatedDisk:
    """Copies a disk at an arbitrary moment, and lets the faults continue for a while."""
    snapshot = member.machine.disk.copy()
    await asyncio.sleep(world.rng.uniform(0, 6))
    return snapshot


async def _start_copy(world: OperatorWorld, member: SimulatedMember, disk: SimulatedDisk) -> None:
    member.crash()
    member.machine.disk = disk
    disk.lose_power()  # a snapshot lacks what was not synced
    member.restart()
    await world.until("the copy serves or stops", lambda: member.ready or not member.up, seconds=30)
    if member.up or COPY_REFUSED not in member.endings.pop():
        raise HistoryError(f"{member.name} was not refused as a copy")
    world.done["copy refused"] += 1


async def until_in_sync(world: OperatorWorld) -> None:
    def behind() -> list[str]:
        topics = world.image.topics.values() if world.image else ()
        return [member.name for member in world.members if not member.ready] + [
            f"{topic.name}-{partition.index} (in sync: {partition.isr} of {partition.replicas})"
            for topic in topics
            for partition in topic.partitions
            if len(partition.isr) < len(partition.replicas)
        ]

    try:
        await world.until("all replicas are in sync", lambda: not behind())
    except HistoryError as timeout:
        raise HistoryError(f"{timeout}; behind are {behind()}") from None


# -- settings ---------------------------------------------------------------------------------------------------------


async def forget_retention(world: OperatorWorld) -> None:
    """Checks that old records survive a restore without the static broker setting that retained them."""
    async with world.calm:
        for member in world.members:
            member.config[world.rng.choice(["log.retention.ms", "log.retention.hours"])] = "-1"
            member.restart()
        await until_in_sync(world)
        values = await fill_archive(world, {"remote.storage.enable": "true"}, age_ms=_MONTH_MS)
        await until_backed_up(world)
    await restore_all(world)
    async with world.calm:
        await until_backed_up(world)
        if await read_log(world.stage.links(), ARCHIVE) != values:
            raise HistoryError("the restored cluster has deleted old records by its own default")


async def join_without_tier(world: OperatorWorld) -> None:
    async with world.calm:
        member = world.cluster.join()
        member.config |= {"remote.log.storage.system.enable": "false", "diskless.storage.system.enable": "false"}
        member.held = True
        member.start()
        await world.until("the new node serves or stops", lambda: member.ready or not member.up)
        if member.up or "--bucket" not in str(member.life.exception()):
            raise HistoryError("a node without the tier was not refused")
        member.crash()
        del world.cluster.members[member.node_id]
    world.done["join refused"] += 1


async def expire_marker(world: OperatorWorld) -> None:
    """A lifecycle rule deletes the marker while the cluster runs, and again after its loss."""
    await until_backed_up(world)
    await _store(world).delete(MARKER)
    await world.until("the marker is back", lambda: MARKER in world.tier.bucket.objects, seconds=60)
    await lose_all_but(world, ())
    await _store(world).delete(MARKER)
    await restore_all(world)


async def lose_first_upload(world: OperatorWorld) -> None:
    """Enables the backup of an existing topic, and loses the cluster before its records are uploaded."""
    async with world.calm:
        await fill_archive(world, {})
        await until_backed_up(world)
        slow = Mutant(
            "slow upload",
            "sprawl.tiers.upload.archiver:Archiver._copy",
            "async with",
            f"await asyncio.sleep(60 * (self.partition.topic == '{ARCHIVE}'))\n    async with",
        )
        with planted(slow):
            await eventually("the tier of the topic", partial(_enable_tier, world))
            await asyncio.sleep(world.rng.uniform(5, 10))
            await lose_all_but(world, ())
        plan = await restore_plan(world)
        if plan.moment_set_by == f"{ARCHIVE}-0" or ARCHIVE not in plan.topics_without_backup:
            raise HistoryError(f"a first upload rewinds the groups of other topics: {plan.commits_rewound}")
    await restore_all(world)


async def recover_behind_groups(world: OperatorWorld) -> None:
    """Recovers from a survivor that has missed a new group and a record deletion, both of which the bucket has."""
    await until_three_voters(world)
    survivor = world.rng.choice(world.members)
    async with world.calm:
        await until_in_sync(world)
        start, position = sorted(world.rng.sample(sorted(await fill_archive(world, TOPIC_SETTINGS))[1:], 2))
        await until_backed_up(world)
        world.take_out(survivor)
        await eventually("the trim", partial(delete_records, world.stage.links(), 0, start, topic=ARCHIVE))
        await commit(world.stage.links(), ARCHIVE, position)
        await until_backed_up(world)
        await lose_all_but(world, [survivor])
    await resume(world, [survivor], await recover_on(world, survivor))
    async with world.calm:
        if min(await read_log(world.stage.links(), ARCHIVE)) < start:
            raise HistoryError("trimmed records are back")
        if not start <= (offset := await stable_offset(world.stage.links(), READERS, ARCHIVE)) <= position:
            raise HistoryError(f"a group had offset {position} in the bucket, and is at {offset}")


async def delete_by_a_bug(world: OperatorWorld) -> None:
    """Deletes all segments of a topic, as a bug might, and checks that the trash has every record."""
    values = await fill_archive(world, {**TOPIC_SETTINGS, "internal.segment.bytes": "300"})
    await until_backed_up(world)
    await asyncio.sleep(10)
    async with world.calm:
        await until_backed_up(world)
        topic_id, objects = world.image.topics[ARCHIVE].id, world.tier.bucket.objects
        manifests = {name for name in objects if name.startswith(f"{ROOT}{topic_id}") and name.endswith(MANIFEST)}
        with planted(world.rng.choice(_DELETING_BUGS)):
            await write_one(world.stage, ARCHIVE)
            await world.until("the bug has deleted all", lambda: manifests.isdisjoint(objects))
        notes = [note for note in await read_trash(_store(world)) if note.topic_id == topic_id]
        batches = trashed_batches(_store(world), notes)
        back = {record.offset: bytes(record.value) async for batch in batches for record in records_of(batch, 0)}
    if lost := values.items() - back.items():
        raise HistoryError(f"the trash lacks {len(lost)} of {len(values)} deleted records")
    world.done["undeletion from the trash"] += 1


_CLUSTER_SIZES: Final = {
    revert_voter: (3,),
    revert_single_node: (1,),
    start_clone: (3,),
    forget_retention: (1, 1, 3),
    join_without_tier: (1,),
    expire_marker: (1, 1, 3),
    lose_first_upload: (1,),
    recover_behind_groups: (3,),
    delete_by_a_bug: (1, 1, 3),
}
"""The mistakes, with the sizes of their clusters."""


def _store(world: OperatorWorld) -> ObjectStore:
    return ObjectStore(InMemory(world.tier.bucket, world.stage.runtime), world.stage.runtime)


async def until_backed_up(world: OperatorWorld) -> None:
    """Waits until the backup is marked as complete for all current records and offsets."""
    wanted_ms = world.stage.runtime.clock.wall_ms() + CLOCKS_DIFFER_MS
    for _ in range(int(SETTLING)):
        await asyncio.sleep(2)
        with suppress(BadBackup):
            complete = (await read_backup(_store(world))).completeness
            if complete is not None and complete.until_ms >= wanted_ms:
                return
    raise HistoryError("the backup stands still")


async def fill_archive(world: OperatorWorld, settings: Mapping[str, str], age_ms: int = 0) -> dict[int, bytes]:
    stage = world.stage
    await create(stage.links(), topic=ARCHIVE, partitions=1, replicas=stage.replicas, min_isr=1, settings=settings)
    for number in range(12):
        await write_one(stage, ARCHIVE, 0, Record(0, stage.runtime.clock.wall_ms() - age_ms, None, b"%d" % number))
    return await read_log(stage.links(), ARCHIVE)


async def _enable_tier(world: OperatorWorld) -> None:
    await set_on_archive(world, "remote.storage.enable", "true")


async def set_on_archive(world: OperatorWorld, name: str, value: str) -> None:
    change = IncrementalAlterConfigsRequestAlterableConfig(name=name, config_operation=0, value=value)
    resource = IncrementalAlterConfigsRequestAlterConfigsResource(
        resource_type=ConfigKind.TOPIC, resource_name=ARCHIVE, configs=[change]
    )
    client = await world.stage.links().any()
    answer = await client.request(
        IncrementalAlterConfigsRequest(resources=[resource]), expect=IncrementalAlterConfigsResponse
    )
    if answer.responses[0].error_code:
        raise ClientError(str(answer))


async def commit(links: ClientLinks, name: str, offset: int) -> None:
    partition = OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
    topic = OffsetCommitRequestTopic(name=name, partitions=[partition])
    request = OffsetCommitRequest(group_id=READERS, generation_id_or_member_epoch=-1, topics=[topic])
    await ask_coordinator(
        links,
        READERS,
        request,
        OffsetCommitResponse,
        8,
        lambda answer: answer.topics[0].partitions[0].error_code,
        key_type=0,
    )
