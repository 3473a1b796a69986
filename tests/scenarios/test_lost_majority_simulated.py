"""`sprawl recover-quorum`: the surviving machine becomes the cluster, new machines join it, and lost nodes stay out."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Collection
from contextlib import closing, suppress
from unittest.mock import AsyncMock

import pytest

from sprawl.admin.cluster_restore import RestoreRequest, restore
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import SECRET_FILE, establish, open_kept_twice
from sprawl.base.contract.tiers import TrashReason
from sprawl.base.runtime import Runtime
from sprawl.cluster.controller.survivors import PartitionFate, given_up_directories
from sprawl.cluster.controller.wanted_replicas import all_wanted
from sprawl.cluster.metadata import recoveries
from sprawl.cluster.metadata.cluster_state import schema_id_floor
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.recoveries import last_recovery_id
from sprawl.features.tables.feature import TablesFeature
from sprawl.server.recover_quorum import describe, recover_nodes
from sprawl.server.recovery.plan import RecoveryPlan
from sprawl.server.recovery.stopped_nodes import RecoveryRefusedError
from sprawl.tiers.bucket.former_objects import former_backup
from sprawl.tiers.objects.marker import read_marker
from sprawl.tiers.objects.opening import open_store
from sprawl.tiers.restore.release import release_former_objects
from sprawl.tiers.restore.trash_reading import read_trash, trashed_batches
from sprawl.tiers.upload.backups import Backups
from sprawl_protocol import messages
from tests.scenarios.cluster_state import commit, is_ready, quorum_of
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import CLUSTER_ID, DIRECTORY, SimulatedCluster, SimulatedMember
from tools.simulate.tier import DISKLESS_TOPIC_SETTINGS, TOPIC_SETTINGS, SimulatedTier
from tools.simulate.transactions import TransactionError, TransactionWriter, read_committed
from tools.simulated_runtime import NodeDownError
from tools.simulated_runtime.tripwire import Tripwire

PARTITIONS = 4
SECOND_DIRECTORY = "/second"


class Disaster:
    """Node 1 survives. With `neighbour`, node 2 is on its machine, and so on its disk."""

    def __init__(self, cluster: SimulatedCluster, *, neighbour: bool) -> None:
        self.world = cluster.world
        self.cluster = cluster
        self.members = self.cluster.members
        self.survivor = self.members[1]
        self.here = [self.survivor, self.members[2]] if neighbour else [self.survivor]
        self.names = [member.name for member in self.members.values()]
        self.seen = [ProducerHistory() for _ in range(PARTITIONS)]
        self.producers: list[asyncio.Task[None]] = []
        if neighbour:
            self._share_disk(self.members[2])

    def _share_disk(self, member: SimulatedMember) -> None:
        member.machine.kill()
        member.machine.disk = self.survivor.machine.disk
        member.config["log.dirs"] = SECOND_DIRECTORY
        runtime = member.machine.boot()
        runtime.files.make_dirs(SECOND_DIRECTORY)
        runtime.files.sync_dir("/")
        with closing(open_kept_twice(runtime, SECOND_DIRECTORY)) as state:
            establish(state, runtime, node_id=member.node_id, cluster_id=CLUSTER_ID)
        secret = runtime.files.read_bytes(f"{DIRECTORY}/{SECRET_FILE}")
        runtime.files.write_atomic(f"{SECOND_DIRECTORY}/{SECRET_FILE}", secret)

    @property
    def links(self) -> ClientLinks:
        return ClientLinks(self.world.driver.runtime, self.names)

    @property
    def image(self) -> MetadataImage:
        return quorum_of(self.survivor).image

    async def begin(self, replicas: int = 3, settings: dict[str, str] | None = None) -> None:
        self.cluster.start()
        await eventually(
            lambda: all(map(is_ready, self.members.values())) and len(quorum_of(self.survivor).voters) >= 3
        )
        await create(self.links, partitions=PARTITIONS, replicas=replicas, min_isr=2, settings=settings)
        runtime = self.world.driver.runtime
        self.producers = [
            asyncio.create_task(SimulatedProducer(runtime, self.names, index, seen, pause=0.1).run())
            for index, seen in enumerate(self.seen)
        ]
        await self.until_more_is_acknowledged(10)

    async def until_more_is_acknowledged(self, count: int = 3) -> None:
        wanted = [len(seen.acknowledged) + count for seen in self.seen]
        while any(len(seen.acknowledged) < minimum for seen, minimum in zip(self.seen, wanted, strict=True)):
            for producer in self.producers:
                if producer.done():
                    producer.result()
            await asyncio.sleep(0.1)

    async def stop_producers(self) -> None:
        for producer in self.producers:
            producer.cancel()
        await asyncio.gather(*self.producers, return_exceptions=True)

    def lose_all_but(self, *survivors: SimulatedMember) -> list[SimulatedMember]:
        lost = [member for member in self.members.values() if member not in survivors]
        for member in lost:
            member.crash()
        self.names[:] = [member.name for member in survivors]
        return lost

    async def command(
        self,
        kept: Collection[int] = (),
        *,
        accept_loss: bool = False,
        wired: Callable[[Runtime], Runtime] = lambda runtime: runtime,
    ) -> RecoveryPlan | None:
        async def run(runtime: Runtime) -> RecoveryPlan | None:
            config, tier = BrokerConfig.of({"log.dirs": DIRECTORY}), self.cluster.tier
            directories = [member.config["log.dirs"] for member in self.here]
            opened = open_store if tier is None else tier.open
            return await recover_nodes(
                config, runtime, directories, kept, print, opened, execute=True, accept_loss=accept_loss
            )

        machine = self.survivor.machine
        return await machine.run(run(wired(machine.runtime if machine.process.alive else machine.boot())))

    async def restart(self, *members: SimulatedMember) -> None:
        for member in members:
            member.restart()
        await eventually(lambda: all(map(is_ready, members)))

    async def check_records(self) -> None:
        await self.stop_producers()
        for index, seen in enumerate(self.seen):
            check(index, seen, await read_whole(self.links, index, max(seen.acknowledged.values()) + 1))


def run_story(
    story: Callable[[Disaster], Awaitable[None]],
    seed: int = 1,
    nodes: int = 3,
    *,
    neighbour: bool = False,
    tiered: bool = False,
) -> None:

    async def scenario(cluster: SimulatedCluster) -> None:
        disaster = Disaster(cluster, neighbour=neighbour)
        await story(disaster)
        await disaster.stop_producers()

    run_cluster(
        scenario,
        nodes,
        {"sprawl.rebuild.grace.ms": "20000", "sprawl.quorum.voters.max": "5"},
        tier=SimulatedTier() if tiered else None,
        settings_of=lambda node: {"sprawl.host": f"machine-{1 if neighbour and node == 2 else node}"},
        seed=seed,
        limit=400,
        start=False,
    )


@pytest.mark.long
@pytest.mark.parametrize(("seed", "nodes"), [(1, 3), (2, 4)])
def test_survivor_keeps_all_records_takes_new_ones_and_new_machines_get_replicas(seed: int, nodes: int) -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin()
        await eventually(
            lambda: all(len(part.isr) == 3 for topic in disaster.image.topics.values() for part in topic.partitions)
        )
        lost = disaster.lose_all_but(*disaster.here)
        with pytest.raises(RecoveryRefusedError, match="a running broker is using /data"):
            await disaster.command()
        await asyncio.gather(*(member.stop() for member in disaster.here))
        plan = await disaster.command()
        assert plan is not None
        assert [key.node_id for key in plan.lost] == [member.node_id for member in lost]
        assert [part for part in plan.partitions if part.fate is not PartitionFate.COMPLETE] == []
        assert "transactions" not in "".join(describe(plan))
        assert await disaster.command() is None, "a second run changes nothing"
        await disaster.restart(*disaster.here)
        await disaster.until_more_is_acknowledged()
        assert {len(part.replicas) for part in disaster.image.topics[TOPIC].partitions} == {1}
        for member in lost:  # new disks under the former ids, as in Kubernetes
            member.machine.disk.wipe()
            member.machine.boot()
            disaster.cluster.prepare(member)
            member.start()
            disaster.names.append(member.name)
        await eventually(lambda: not any(all_wanted(disaster.image)) and len(quorum_of(disaster.survivor).voters) == 3)
        await eventually(
            lambda: all(len(part.isr) == 3 for topic in disaster.image.topics.values() for part in topic.partitions)
        )
        for member in disaster.here:
            member.kill()
            disaster.names.remove(member.name)
        if nodes == 3:
            await disaster.until_more_is_acknowledged()
        else:
            await disaster.restart(*disaster.here)
        await disaster.check_records()

    run_story(story, seed, nodes, neighbour=nodes == 4)


def test_plan_names_partitions_whose_survivor_was_not_in_sync_and_those_without_a_replica() -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin()
        await create(disaster.links, partitions=3, replicas=1, min_isr=1, topic="alone")
        await eventually(lambda: "alone" in disaster.image.topics)
        elsewhere = [part.index for part in disaster.image.topics["alone"].partitions if part.replicas != (1,)]
        await disaster.survivor.stop()
        disaster.names.remove("n1")
        await disaster.until_more_is_acknowledged()
        await disaster.stop_producers()
        disaster.lose_all_but(disaster.survivor)
        plan = await disaster.command()
        assert plan is not None
        assert [
            part.index for part in plan.with_fate(PartitionFate.NO_REPLICA) if part.topic.name == "alone"
        ] == elsewhere
        behind = [part for part in plan.with_fate(PartitionFate.MAY_LACK_RECORDS) if part.topic.name == TOPIC]
        assert len(behind) == PARTITIONS
        lines = list(describe(plan))
        assert lines[0].startswith("Partitions that may lack records")
        assert any(
            "transactions committed after the last surviving record of an affected partition may be incomplete" in line
            for line in lines
        )
        assert f"  alone-{elsewhere[0]}: begins empty, at offset 0" in lines
        await disaster.restart(disaster.survivor)
        for part, seen in zip(behind, disaster.seen, strict=True):
            assert part.end_offset is not None
            assert 10 <= part.end_offset < len(seen.acknowledged)
            records = await read_whole(disaster.links, part.index, part.end_offset)
            assert records == [(offset, offset) for offset in range(part.end_offset)]
        assert {part.leader for topic in disaster.image.topics.values() for part in topic.partitions} == {1}

    run_story(story)


@pytest.mark.long
def test_controller_names_the_table_of_a_lost_topic_until_its_folder_is_deleted() -> None:
    async def story(disaster: Disaster) -> None:
        table = {"sprawl.table.mode": "key_value", "sprawl.table.target.lag.ms": "3000"}
        await disaster.begin(settings=table)
        await disaster.stop_producers()
        await disaster.survivor.stop()
        disaster.names.remove(disaster.survivor.name)
        await create(disaster.links, partitions=1, replicas=2, min_isr=1, topic=f"{TOPIC}-late", settings=table)
        folder, bucket = f"topics/{TOPIC}-late/", disaster.cluster.tier.bucket
        await eventually(lambda: any(name.startswith(folder) for name in bucket.names()))
        await asyncio.sleep(3)
        disaster.lose_all_but(disaster.survivor)
        await asyncio.sleep(3)
        await disaster.command(accept_loss=True)
        await disaster.restart(disaster.survivor)
        tables = disaster.survivor.node.services.feature(TablesFeature)
        await eventually(lambda: tables.former)
        assert list(tables.former) == [f"{TOPIC}-late"]
        assert tables.former[f"{TOPIC}-late"].endswith(f"/tables/topics/{TOPIC}-late")
        for name in [name for name in bucket.names() if name.startswith(folder)]:
            del bucket.objects[name]
        await asyncio.sleep(301)
        assert tables.former == {}

    run_story(story, tiered=True)


@pytest.mark.long
def test_survivor_that_was_behind_the_cloud_tier_continues_at_its_end() -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin(replicas=1, settings={**TOPIC_SETTINGS, "min.insync.replicas": "1"})
        await disaster.until_more_is_acknowledged(100)
        await disaster.stop_producers()
        await asyncio.sleep(5)
        disaster.lose_all_but(disaster.survivor)
        await disaster.survivor.stop()
        plan = await disaster.command()
        assert plan is not None
        assert not plan.obstacles
        gone = plan.with_fate(PartitionFate.NO_REPLICA)
        assert gone
        await disaster.restart(disaster.survivor)
        for part in gone:
            assert part.end_offset is not None
            assert part.end_offset > 50
            records = await read_whole(disaster.links, part.index, part.end_offset)
            assert records == [(offset, offset) for offset in range(part.end_offset)]

    run_story(story, tiered=True)


@pytest.mark.long
@pytest.mark.parametrize("settings", [TOPIC_SETTINGS, DISKLESS_TOPIC_SETTINGS], ids=["tiered", "diskless"])
def test_topic_that_a_stale_survivor_lacks_needs_accept_loss_and_stays_until_its_release(
    settings: dict[str, str],
) -> None:
    async def story(disaster: Disaster) -> None:
        tier, runtime, seen = disaster.cluster.tier, disaster.world.driver.runtime, ProducerHistory()
        assert tier is not None
        await disaster.begin(settings=dict(TOPIC_SETTINGS))
        await disaster.stop_producers()
        await asyncio.sleep(5)
        disaster.survivor.kill()
        disaster.names.remove("n1")
        await eventually(lambda: quorum_of(disaster.members[2]).image.brokers[1].fenced)  # or it may get the topic
        await create(disaster.links, partitions=1, replicas=1, min_isr=1, topic="late", settings=settings)
        producer = SimulatedProducer(runtime, disaster.names, 0, seen, topic="late", pause=0.5)
        disaster.producers = [asyncio.create_task(producer.run())]
        await eventually(lambda: len(seen.acknowledged) > 25)
        await disaster.stop_producers()
        disaster.lose_all_but(disaster.survivor)
        tier.begin_outage()
        with pytest.raises(RecoveryRefusedError, match="the bucket cannot be read"):
            await disaster.command()
        tier.end_outage()
        with pytest.raises(RecoveryRefusedError, match=r"loses these topics .*: late.*cluster restore"):
            await disaster.command()
        store = await tier.open("", runtime)

        async def restorable(cluster: str) -> list[int]:
            request = RestoreRequest("/new", 1, (), cluster, accept_loss=False, execute=False)
            return [
                row.next_offset for row in (await restore(store, runtime, request)).partitions if row.topic == "late"
            ]

        before = await restorable("")
        await disaster.command(accept_loss=True)
        await disaster.restart(disaster.survivor)
        await asyncio.sleep(60)
        assert await restorable(former_backup(last_recovery_id(disaster.image))) == before > [0]
        (former,) = disaster.survivor.node.services.tiers.service.former.values()
        notes = [note for note in await read_trash(store) if note.topic == "late"]
        assert {note.reason for note in notes} == {TrashReason.FORMER}
        assert [batch async for batch in trashed_batches(store, notes)]
        kept = await release_former_objects(store, execute=True)
        assert [row.prefix for row in former.listed] == [row.prefix for row in kept]
        (unknown,) = (row.prefix for row in kept if row.content == "late-0")
        await eventually(
            lambda: not former.listed and not any(name.startswith(unknown) for name in tier.bucket.names())
        )
        await disaster.check_records()

    run_story(story, tiered=True)


@pytest.mark.long
def test_plan_tells_the_last_contact_of_an_idle_survivor_and_the_logs_that_it_had_not_synced() -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin(settings={"sprawl.durability": "disk"})
        await disaster.stop_producers()
        await asyncio.sleep(30)
        disaster.survivor.kill()
        killed_ms = disaster.survivor.machine.clock.wall_ms()
        await asyncio.sleep(20)
        disaster.lose_all_but(disaster.survivor)
        disk = disaster.survivor.machine.disk.copy()
        plan = await disaster.command()
        assert plan is not None
        assert killed_ms - 8000 < plan.caught_up_ms <= killed_ms
        assert not plan.with_fate(PartitionFate.MAY_LACK_RECORDS)
        disaster.survivor.crash()
        disaster.survivor.machine.disk = disk
        plan = await disaster.command()
        assert plan is not None
        assert sum(part.topic.name == TOPIC for part in plan.with_fate(PartitionFate.MAY_LACK_RECORDS)) == PARTITIONS

    run_story(story)


def test_nodes_with_newer_records_refuse_to_join_a_stale_survivor() -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin()
        await disaster.stop_producers()
        disaster.survivor.kill()
        unknown = disaster.cluster.join()
        await disaster.restart(unknown)
        await eventually(lambda: quorum_of(unknown).image.brokers[1].fenced)
        voters = quorum_of(disaster.survivor).voters.ids
        (kept,) = (disaster.members[node] for node in (2, 3, 4) if node not in voters)
        disaster.lose_all_but(disaster.survivor)
        await disaster.command(kept=[kept.node_id])
        await disaster.restart(disaster.survivor)
        kept.restart()
        unknown.restart()
        await eventually(lambda: kept.endings and unknown.endings)
        assert "this broker has newer data, which it would lose" in kept.endings[0]
        assert "broker 1 removed this broker" in unknown.endings[0]

    run_story(story, nodes=4)


@pytest.mark.long
def test_transaction_that_only_the_bucket_knows_is_aborted_and_former_producers_are_fenced() -> None:
    async def story(disaster: Disaster) -> None:
        async def writer(name: str, value: bytes) -> TransactionWriter:
            made = TransactionWriter(disaster.world.driver.runtime, disaster.names, name, topic="ledger")
            await made.start()
            await made.write(0, value)
            return made

        await disaster.begin()
        await disaster.stop_producers()
        await create(
            disaster.links, partitions=1, replicas=1, min_isr=1, topic="ledger", settings=DISKLESS_TOPIC_SETTINGS
        )
        known = await writer("known", b"open")
        await asyncio.sleep(3)
        disaster.survivor.kill()
        unknown = await writer("unknown", b"open too")
        disaster.lose_all_but(disaster.survivor)
        await disaster.command()
        await disaster.restart(disaster.survivor)
        for former in (known, unknown):
            with pytest.raises(TransactionError, match="INVALID_PRODUCER_ID_MAPPING"):
                await former.end(commit=True)
        await (await writer("new", b"new")).end(commit=True)
        async with asyncio.timeout(20):
            assert await read_committed(disaster.links, 0, until=b"new", topic="ledger") == [b"new"]

    run_story(story, tiered=True)


@pytest.mark.long
def test_recovery_rejects_a_bucket_that_unreachable_brokers_still_write_to() -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin(settings=dict(TOPIC_SETTINGS))
        await asyncio.sleep(3)
        disaster.survivor.kill()
        disaster.world.links.split(["n1"], ["n2", "n3"])
        with pytest.raises(RecoveryRefusedError, match=r"still running: broker [23] .*--force"):
            await disaster.command(accept_loss=True)
        await disaster.stop_producers()

    run_story(story, tiered=True)


@pytest.mark.long
def test_older_retention_of_a_stale_survivor_deletes_no_object() -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin(settings={**TOPIC_SETTINGS, "retention.ms": "30000"})
        await disaster.stop_producers()
        await asyncio.sleep(5)
        disaster.survivor.kill()
        await asyncio.sleep(6)
        longer = messages.IncrementalAlterConfigsRequestAlterableConfig(name="retention.ms", value="-1")
        resource = messages.IncrementalAlterConfigsRequestAlterConfigsResource(
            resource_type=2, resource_name=TOPIC, configs=[longer]
        )
        request = messages.IncrementalAlterConfigsRequest(resources=[resource])
        await (await disaster.links.any()).request(request, expect=messages.IncrementalAlterConfigsResponse)
        await asyncio.sleep(25)
        disaster.lose_all_but(disaster.survivor)
        bucket = disaster.cluster.tier.bucket
        before = {name for name in bucket.names() if name.startswith("topics/")}
        assert (await disaster.command(accept_loss=True)).obstacles
        await disaster.restart(disaster.survivor)
        counters = disaster.survivor.node.services.tiers.service.counters
        await eventually(lambda: counters.deleted_segments >= PARTITIONS)
        assert before <= set(bucket.names())

    run_story(story, tiered=True)


@pytest.mark.long
def test_kept_nodes_of_other_machines_stay_with_their_records() -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin(replicas=4)
        await eventually(lambda: len(quorum_of(disaster.survivor).voters) == 5)
        other = disaster.members[5]
        disaster.lose_all_but(disaster.survivor, other)
        await asyncio.gather(disaster.survivor.stop(), other.stop())
        assert await disaster.command(kept=[4, 5]) is None, "three of five voters need no recovery"
        with pytest.raises(RecoveryRefusedError, match="no such broker; registered brokers:"):
            await disaster.command(kept=[9])
        plan = await disaster.command(kept=[5])
        assert plan is not None
        assert {part.fate for part in plan.partitions if part.topic.name == TOPIC} == {PartitionFate.COMPLETE}
        await disaster.restart(other, disaster.survivor)
        await disaster.until_more_is_acknowledged()
        await disaster.check_records()

    run_story(story, nodes=5)


@pytest.mark.long
@pytest.mark.parametrize("went_on", [0, 100], ids=["restarted", "only cut off"])
def test_lost_voters_that_return_stop_for_good(went_on: int) -> None:
    """After 100 s the lost nodes have a cluster without replicas on the survivor, and without its vote."""

    async def story(disaster: Disaster) -> None:
        await disaster.begin()
        await disaster.stop_producers()
        lost = [member for member in disaster.members.values() if member is not disaster.survivor]
        disaster.survivor.kill()
        if went_on:
            await asyncio.sleep(went_on)
            assert 1 not in quorum_of(lost[0]).voters.ids
        else:
            disaster.lose_all_but(disaster.survivor)
        disaster.world.links.isolate("n1")
        await disaster.command()
        disaster.world.links.heal()
        await disaster.restart(disaster.survivor)
        epoch = quorum_of(disaster.survivor).epoch
        for member in () if went_on else lost:
            member.restart()
        async with asyncio.timeout(40):
            await eventually(lambda: not disaster.cluster.up[1:])
        assert (quorum_of(disaster.survivor).epoch, list(disaster.image.brokers)) == (epoch, [1])
        disaster.survivor.kill()
        for member in lost:
            member.restart()
        await eventually(lambda: not disaster.cluster.up)
        for member in lost:
            assert len(member.endings) == 2
            assert all("broker 1 removed this broker" in ending for ending in member.endings)

    run_story(story, nodes=4)


@pytest.mark.long
def test_power_failure_at_any_step_leaves_the_old_cluster_or_the_new_one() -> None:
    async def story(disaster: Disaster) -> None:
        await disaster.begin()
        await disaster.stop_producers()
        await asyncio.sleep(1)
        disaster.lose_all_but(*disaster.here)
        await asyncio.gather(*(member.stop() for member in disaster.here))
        machine, before = disaster.survivor.machine, disaster.survivor.machine.disk.copy()
        was_done = set()
        for step in itertools.count(0, 3):
            machine.disk = disaster.members[2].machine.disk = before.copy()
            wire = Tripwire(step, machine.crash)
            wire.armed = True
            with suppress(NodeDownError):
                await disaster.command(wired=wire.runtime)
            if not wire.tripped:
                break
            was_done.add(await disaster.command() is None)
            await disaster.restart(*disaster.here)
            assert len(given_up_directories(disaster.image)) == 2
            await disaster.check_records()
            for member in disaster.here:
                member.kill()
        assert was_done == {False, True}

    run_story(story, nodes=4, neighbour=True)


@pytest.mark.long
def test_second_recovery_skips_the_counters_of_a_first_one_that_left_no_backup(monkeypatch):
    monkeypatch.setattr(recoveries, "_random_skip", lambda minimum, _: minimum)

    async def story(disaster):
        await disaster.begin(settings=dict(TOPIC_SETTINGS))
        await disaster.stop_producers()
        await asyncio.sleep(5)
        monkeypatch.setattr(Backups, "round", AsyncMock())

        store = await disaster.cluster.tier.open("", disaster.world.driver.runtime)
        images = []
        for node in (1, 2):
            disaster.cluster.stop()
            disaster.survivor = disaster.members[node]
            disaster.here = [disaster.survivor]
            await disaster.command(accept_loss=True)
            await disaster.restart(disaster.survivor)
            while (await read_marker(store)).recovery != last_recovery_id(disaster.image):
                await asyncio.sleep(0.1)
            images.append(disaster.image)

        first, second = images
        assert second.next_producer_id > first.next_producer_id + 100_000
        assert schema_id_floor(second) > schema_id_floor(first) + 100_000
        assert second.topics[TOPIC].partitions[0].leader_epoch > first.topics[TOPIC].partitions[0].leader_epoch + 100

    run_story(story, tiered=True)


@pytest.mark.long
def test_plan_lists_a_group_that_is_rewound_to_the_surviving_records():
    async def story(disaster):
        await disaster.begin()
        await disaster.survivor.stop()
        disaster.names.remove("n1")
        await disaster.until_more_is_acknowledged()
        await disaster.stop_producers()
        await commit(disaster.links, "billing", len(disaster.seen[0].acknowledged))
        await asyncio.sleep(5)
        disaster.lose_all_but(disaster.survivor)

        plan = await disaster.command(accept_loss=True)

        (end,) = (part.end_offset for part in plan.partitions if (part.topic.name, part.index) == (TOPIC, 0))
        assert plan.logs.moved_offsets == {("billing", TOPIC, 0): end}
        assert any("billing" in line for line in describe(plan))

    run_story(story, tiered=True)
