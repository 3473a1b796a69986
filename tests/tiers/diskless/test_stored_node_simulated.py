"""A node without a volume: all that it knows is in the object store."""

from __future__ import annotations

import asyncio
import io
import json
import tarfile
from dataclasses import replace
from typing import Any

import pytest

from sprawl.base.config.definitions import ConfigError
from sprawl.cluster.metadata.image import TIER_TOPIC
from sprawl.tiers.catalog.topic import TierTopic
from sprawl.tiers.diskless import stored_node
from sprawl.tiers.diskless.sections import JournalSection
from sprawl.tiers.diskless.tails import seal
from sprawl.tiers.objects.errors import StoreUnavailable
from sprawl.tiers.objects.marker import MARKER, Marker
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.cluster import DIRECTORY, SimulatedMember
from tools.simulate.transactions import TransactionWriter, read_committed, stable_offset

SETTINGS = {"sprawl.diskless.node": "true", "diskless.segment.ms": "5000"}
TOPIC = {"remote.storage.enable": "true", "local.retention.bytes": "-2"}


async def lose_disk(it: TieredWorld) -> None:
    member = it.cluster.members[1]
    member.kill()
    member.machine.boot()
    files = member.machine.runtime.files
    files.remove_tree(DIRECTORY)
    files.make_dirs(DIRECTORY)
    member.start()
    await it.until(lambda: member.node is not None and member.node.ready)


@pytest.mark.long
def test_a_node_continues_after_the_loss_of_its_whole_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored_node, "_OBJECTS", 20)  # so that it stores several copies of its state

    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        it.produce()
        for count in range(1, 5):
            await it.acknowledged(100 * count)
            await lose_disk(it)
        await it.acknowledged(500)
        await it.stop_producing()
        await it.read_back()
        assert len([name for name in it.bucket.names() if name.startswith("node/files/")]) <= 2

    run_tiered_cluster(11, story, settings=SETTINGS, limit=900)


def test_a_start_waits_for_the_store_and_not_for_other_voters() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        member, steps = it.cluster.members[1], set[str]()
        member.kill()
        member.machine.boot()
        member.start()

        def ready() -> bool:
            steps.add("" if member.node is None else member.node.start_step)
            return member.node is not None and member.node.ready

        await it.until(ready)
        assert any("object store" in each for each in steps)
        assert not any("voters" in each for each in steps)

    run_tiered_cluster(12, story, settings=SETTINGS, limit=300)


def test_a_copy_has_no_records_of_users(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored_node, "_OBJECTS", 5)

    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        await it.make_topic(1, TOPIC, "__theirs")
        first = it.bucket.objects["node/current.json"]
        await it.until(lambda: it.bucket.objects["node/current.json"] != first)
        copy, _ = it.bucket.objects[json.loads(it.bucket.objects["node/current.json"][0])["files"]]
        with tarfile.open(fileobj=io.BytesIO(copy)) as archive:
            topics = {name.partition("-")[0] for name in archive.getnames() if "/" in name}
        assert {"__cluster_metadata", "__sprawl_tier"} <= topics
        assert "__theirs" not in topics

    run_tiered_cluster(20, story, settings=SETTINGS, limit=300)


def test_open_transactions_go_on_after_the_loss_of_the_disk_or_end_at_their_timeout() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        runtime, links = it.world.driver.runtime, it.operator.links
        alive = TransactionWriter(runtime, it.operator.names, "alive", version=2)
        gone = TransactionWriter(runtime, it.operator.names, "gone", version=2, timeout_ms=20_000)
        for each in (alive, gone):
            await each.start()
            await each.write(0, b"%s before" % each._id.encode())
        await alive.commit_offset("readers", 7)
        await lose_disk(it)
        await alive.write(0, b"alive after")
        await alive.end(commit=True)
        assert await read_committed(links, 0, until=b"alive after") == [b"alive before", b"alive after"]
        assert await stable_offset(links, "readers") == 7

    run_tiered_cluster(16, story, settings=SETTINGS, limit=300)


@pytest.mark.long
def test_a_node_whose_own_copy_was_stored_without_an_answer_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored_node, "_OBJECTS", 5)
    put, puts = ObjectStore.put, 0

    async def without_answer(self: ObjectStore, key: str, *arguments: object, **named: object) -> object:
        nonlocal puts
        info = await put(self, key, *arguments, **named)  # type: ignore[arg-type]
        if key == "node/current.json":
            puts += 1
            if puts == 2:
                raise StoreUnavailable("no answer")
        return info

    monkeypatch.setattr(ObjectStore, "put", without_answer)

    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        it.produce()
        await it.until(lambda: puts >= 4)
        node = it.cluster.members[1].node
        assert node is not None
        assert not node.successor
        await lose_disk(it)
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(15, story, settings=SETTINGS, limit=300)


def same_node_elsewhere(it: TieredWorld) -> SimulatedMember:
    second = it.cluster.join()
    second.config |= {"node.id": "1", "sprawl.seeds": ""}
    files = second.machine.runtime.files
    files.remove_tree(DIRECTORY)
    files.make_dirs(DIRECTORY)
    return second


def test_the_former_node_stops_when_another_takes_over_its_state() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        it.produce()
        await it.acknowledged(50)
        await it.stop_producing()
        first = it.cluster.members[1].node
        assert first is not None
        second = same_node_elsewhere(it)
        second.start()
        await it.until(lambda: second.node is not None and second.node.ready)
        async with asyncio.timeout(30):
            await it.until(lambda: bool(first.successor))
        assert "another broker has taken over" in first.successor
        assert second.node is not None
        assert not second.node.successor

    run_tiered_cluster(12, story, settings=SETTINGS, limit=300)


@pytest.mark.parametrize(("seed", "later", "known"), [(1, 0.001, False), (3, 0.01, True), (7, 0.2, True)])
def test_of_two_nodes_that_start_at_once_one_serves_and_the_other_says_why(
    seed: int, later: float, known: bool
) -> None:
    """The slower one may find the former state deleted, or replaced before it can replace it."""

    async def story(it: TieredWorld) -> None:
        first, second = it.cluster.members[1], same_node_elsewhere(it)
        if known:
            first.start()
            await it.until(lambda: first.node is not None and first.node.ready)
            first.kill()
        first.start()
        await asyncio.sleep(later)
        second.start()

        def settled() -> bool:
            nodes = [each.node for each in (first, second) if each.node is not None]
            return sorted((node.ready, bool(node.successor)) for node in nodes) == [(False, True), (True, False)]

        await it.until(settled)

    run_tiered_cluster(seed, story, settings=SETTINGS, limit=60)


@pytest.mark.long
def test_a_node_may_start_again_if_its_successor_died_before_it_had_the_state() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        it.produce()
        await it.acknowledged(50)
        journal = json.loads(it.bucket.objects["node/current.json"][0])["journal"]
        await seal(await it.open_store("s3://shared/prefix", it.world.driver.runtime), journal)
        member = it.cluster.members[1]
        await it.until(lambda: bool(member.endings))
        assert member.node is not None
        assert member.node.may_start_again
        assert not member.node.successor
        member.restart()
        await it.acknowledged(100)
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(21, story, settings=SETTINGS, limit=300)


def test_a_node_may_start_again_if_its_cache_is_damaged(monkeypatch: pytest.MonkeyPatch) -> None:
    take = JournalSection.take

    async def damaged(self: JournalSection, *arguments: Any, **named: Any) -> Any:
        if self.log.topic == TIER_TOPIC and member.lives == 1:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "a wrong checksum")
        return await take(self, *arguments, **named)

    async def story(it: TieredWorld) -> None:
        nonlocal member
        member = it.cluster.members[1]
        starting = asyncio.create_task(it.start(configs=TOPIC))
        await it.until(lambda: bool(member.endings))
        assert "a wrong checksum" in member.endings[0]
        assert member.node is not None
        assert member.node.may_start_again
        member.restart()
        await starting
        it.produce()
        await it.acknowledged(10)

    member: SimulatedMember
    monkeypatch.setattr(JournalSection, "take", damaged)
    run_tiered_cluster(22, story, settings=SETTINGS, limit=300)


@pytest.mark.long
def test_a_node_that_slept_deletes_nothing_of_its_successor(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored_node, "_POLL_SECONDS", 1000)  # a suspended machine's timers stand still

    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        it.produce()
        await it.acknowledged(50)
        await it.stop_producing()
        first, diskless = it.cluster.members[1], it.tiering(1).diskless
        assert diskless is not None
        catalog, sweeping = diskless._catalog, asyncio.Event()
        named_journals = catalog.named_journals

        async def recorded(*arguments: object) -> object:
            sweeping.set()
            return await named_journals(*arguments)  # type: ignore[arg-type]

        catalog.named_journals = recorded  # type: ignore[method-assign, assignment]
        await sweeping.wait()
        await asyncio.sleep(TierTopic.catch_up_seconds - 1)  # so that it has read all records, and is about to delete
        first.machine.pause()
        second = same_node_elsewhere(it)
        second.start()
        await it.until(lambda: second.node is not None and second.node.ready)
        await asyncio.sleep(60)  # longer than `sprawl.tier.orphan.grace.ms`
        before = {name for name in it.bucket.names() if name.startswith("journal/")}
        first.machine.resume()
        await asyncio.sleep(30)
        assert before <= set(it.bucket.names())
        assert second.node is not None
        assert not second.node.successor

    run_tiered_cluster(17, story, settings=SETTINGS, limit=300)


async def refused(it: TieredWorld) -> str:
    """Starts the node, and returns why it does not start."""
    member = it.cluster.members[1]
    member.machine.boot()
    member.start()
    life = member.life
    assert life is not None
    await it.until(life.done)
    member.life = None
    problem = life.exception()
    assert isinstance(problem, ConfigError)
    member.kill()
    return str(problem)


def test_an_old_cache_does_not_replace_a_state_that_is_missing_in_the_store() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        await it.until(lambda: it.tiering(1).usable)
        it.cluster.members[1].kill()
        del it.bucket.objects["node/current.json"]
        before = it.bucket.names()
        assert "node/current.json is missing" in await refused(it)
        assert it.bucket.names() == before

    run_tiered_cluster(27, story, settings=SETTINGS)


def test_no_start_deletes_the_data_of_a_node_with_a_volume() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        it.produce()
        await it.acknowledged(50)
        member = it.cluster.members[1]
        member.kill()
        member.config["sprawl.diskless.node"] = "true"
        assert "would delete at startup, such as" in await refused(it)
        member.config["sprawl.diskless.node"] = "false"
        member.machine.boot()
        member.start()
        await it.acknowledged(100)
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(13, story, limit=300)


def test_a_start_deletes_no_file_of_a_user() -> None:
    async def story(it: TieredWorld) -> None:
        member = it.cluster.members[1]
        member.machine.runtime.files.make_dirs(f"{DIRECTORY}/photos")
        member.kill()
        assert "such as photos" in await refused(it)
        assert "photos" in member.machine.boot().files.list(DIRECTORY)

    run_tiered_cluster(18, story, settings=SETTINGS, limit=300)


def test_a_first_start_writes_nothing_into_the_place_of_another_cluster() -> None:
    """That cluster deletes journals that it does not know."""

    async def story(it: TieredWorld) -> None:
        store = await it.open_store("s3://shared/prefix", it.world.driver.runtime)
        await store.put(MARKER, Marker("another", 0).pack())
        it.cluster.members[1].kill()
        assert "belongs to the cluster another" in await refused(it)
        assert it.bucket.names() == [MARKER]

    run_tiered_cluster(23, story, settings=SETTINGS, limit=300)


def test_a_start_goes_on_if_the_former_node_stores_a_last_copy_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    take_over, tries = stored_node.StoredNode._take_over, 0

    async def take_over_late(self: stored_node.StoredNode, former: Any) -> None:
        nonlocal tries
        tries += 1
        if tries == 1:
            await self._store.put("node/files/last", await self._store.get(former.files))
            await self._store.put("node/current.json", replace(former, files="node/files/last").pack())
            await self._store.delete(former.files)
        await take_over(self, former)

    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        it.produce()
        await it.acknowledged(50)
        monkeypatch.setattr(stored_node.StoredNode, "_take_over", take_over_late)
        await lose_disk(it)
        assert tries == 2
        await it.acknowledged(100)
        await it.stop_producing()
        await it.read_back()

    run_tiered_cluster(19, story, settings=SETTINGS, limit=300)


def test_a_node_without_a_volume_stays_alone() -> None:
    async def story(it: TieredWorld) -> None:
        await it.start(configs=TOPIC)
        other = it.cluster.join()
        other.config["sprawl.diskless.node"] = "false"
        other.start()
        await it.until(lambda: bool(other.endings))
        assert "which requires a single-broker cluster" in other.endings[0]
        it.cluster.members[1].kill()
        it.cluster.members[1].config["sprawl.diskless.node"] = "false"
        assert "only a cache of an object store" in await refused(it)

    run_tiered_cluster(14, story, settings=SETTINGS, limit=300)
