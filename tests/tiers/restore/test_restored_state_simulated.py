"""The cluster's own state survives a restore or is named by it, and no client deletes it by accident."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from types import SimpleNamespace
from unittest import mock
from uuid import UUID

import pytest

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import ANONYMOUS, Operation, ResourceType
from sprawl.base.security.acl import AclEntry, Pattern, Permission
from sprawl.base.security.scram import DelegationToken, ScramCredential, ScramMechanism
from sprawl.cluster.controller.topic_changes import WantedTopic
from sprawl.cluster.metadata.cluster_state import CLUSTER_STATE, STATE_TOPICS
from sprawl.cluster.metadata.features import SHARE_VERSION, FeatureChange
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC, TIER_TOPIC, ConfigKind, MetadataImage
from sprawl.cluster.metadata.own_settings import PROTECTION
from sprawl.cluster.metadata.records import ConfigRecord
from sprawl.cluster.metadata.security_image import acl_record, quota_record, scram_record, token_record
from sprawl.operations.errors import ClusterRefusedError
from sprawl.tiers.backup.backup import ClusterBody
from sprawl.tiers.upload.backups import Backups, cluster_body
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)
from tests.tiers.backups import OFTEN, RARELY, backup, backup_stands_still, lose_disk_and_restore
from tests.tiers.world import TIERED, TieredWorld, run_tiered_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC

KEEPING = {"sprawl.deleted.topic.retention.ms": "86400000"}
WITH_JOURNALS = {**RARELY, "diskless.storage.system.enable": "true"}


def services(world: TieredWorld):
    return world.cluster.members[1].node.services


async def on_node(world: TieredWorld, work):
    async def whole():
        return await work(services(world))

    await world.until(lambda: world.cluster.members[1].up and world.cluster.members[1].node and services(world))
    await world.until(lambda: services(world).quorum.is_active_controller)
    return await world.cluster.members[1].machine.run(whole())


async def registry(world: TieredWorld, method: str, path: str, body=None):
    request = RestRequest(method, path, body=json.dumps(body or {}))
    caller = SimpleNamespace(principal=ANONYMOUS, client_host="")
    return json.loads((await on_node(world, lambda node: node.registry.service.answer(caller, request))).body)


async def register(world: TieredWorld, name: str, context: str = "", **more) -> int:
    schema = json.dumps({"type": "enum", "name": name, "symbols": ["a"]})
    return (await registry(world, "POST", f"/subjects/{context}{name}/versions", {"schema": schema, **more}))["id"]


async def create(world: TieredWorld, name: str, settings) -> None:
    wanted = [WantedTopic(name, 1, 1, configs=settings)]
    await on_node(world, lambda node: node.metadata.controller.create_topics(wanted))


async def delete(world: TieredWorld, name: str) -> ErrorCode:
    request = DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], topic_names=[name], timeout_ms=2000)
    return ErrorCode((await world.operator.ask(request, DeleteTopicsResponse)).responses[0].error_code)


async def lift_protection(world: TieredWorld, name: str) -> None:
    await on_node(world, lambda node: node.metadata.controller.set_config(ConfigKind.TOPIC, name, PROTECTION, "false"))


@pytest.mark.parametrize(
    "settings",
    [None, {**TIERED, "internal.segment.bytes": "1024"}, {"diskless.enable": "true"}],
    ids=["plain", "tiered", "diskless"],
)
def test_each_acknowledged_schema_survives_two_restores(settings) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        if settings is not None:
            await create(world, SCHEMAS_TOPIC, settings)
        await asyncio.sleep(5)
        ids = {}
        for wal_segment in range(2):
            for number in range(12):
                ids[name] = await register(world, name := f"S{wal_segment}x{number}")
                await asyncio.sleep(0.5 if number < 10 else 0)
            await lose_disk_and_restore(world)
            await asyncio.sleep(5)
            assert {name: (await registry(world, "GET", f"/subjects/{name}/versions/1"))["id"] for name in ids} == ids
        assert len(set(ids.values())) == 24

    run_tiered_cluster(1, story, settings=WITH_JOURNALS)


def test_first_schema_is_restored_although_the_list_of_topics_lacks_its_topic() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        await asyncio.sleep(5)
        with backup_stands_still():
            await register(world, "Order")
            await lose_disk_and_restore(world)
        assert await registry(world, "GET", "/subjects") == ["Order"]

    run_tiered_cluster(2, story, settings=WITH_JOURNALS)


def test_ids_of_schemas_that_the_backup_lacks_are_not_given_again() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        await registry(world, "PUT", "/mode/Imported", {"mode": "IMPORT"})
        await register(world, "Imported", id=5_000_000, version=1)
        await asyncio.sleep(5)
        with backup_stands_still():
            lost = [await register(world, "Order"), await register(world, "Order", ":.shop:")]
            await lose_disk_and_restore(world)
        assert await registry(world, "GET", "/subjects") == ["Imported"]
        assert await register(world, "User") > lost[0]
        assert await register(world, "User", ":.shop:") > lost[1]

    run_tiered_cluster(3, story, settings=RARELY)


@pytest.mark.parametrize("saved", [0, 1])
def test_restore_refuses_if_the_backup_shows_that_it_lacks_schemas(saved) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        if saved:
            await register(world, "Order")
            await asyncio.sleep(5)
        with mock.patch.object(Backups, "_write_schemas", mock.AsyncMock()):
            await register(world, "User")
            await asyncio.sleep(20)
            with pytest.raises(ClusterRefusedError, match=f"_schemas-0, offsets {saved} to {saved}: "):
                await lose_disk_and_restore(world)

    run_tiered_cluster(4, story, settings={"sprawl.tier.backup.interval.ms": "5000"})


def test_schema_that_is_registered_during_a_backup_round_does_not_look_like_damage() -> None:
    write_all, steps = Backups._write_all, set()

    async def write_all_after_registration(*arguments, **options) -> None:
        steps.add("round begun")
        await eventually(lambda: "registered" in steps)
        await write_all(*arguments, **options)

    async def story(world: TieredWorld) -> None:
        await world.start()
        await register(world, "Order")
        await world.until(lambda: world.tiering(1)._first_backups)
        backups = world.tiering(1)._first_backups
        await on_node(world, lambda _: backups.round())
        with mock.patch.object(Backups, "_write_all", write_all_after_registration):
            backup_round = asyncio.ensure_future(on_node(world, lambda _: backups.round()))
            await world.until(lambda: "round begun" in steps)
            await register(world, "User")
            steps.add("registered")
            await backup_round
            await lose_disk_and_restore(world)
        assert await registry(world, "GET", "/subjects") == ["Order", "User"]

    run_tiered_cluster(4, story, settings=RARELY)


def test_users_rules_quotas_and_features_are_restored_and_the_rest_is_named() -> None:
    acl = AclEntry(ResourceType.TOPIC, "pay", Pattern.LITERAL, "User:eve", "*", Operation.READ, Permission.DENY)
    security = [
        acl_record(UUID(int=9), acl),
        scram_record("ann", next(iter(ScramMechanism)), ScramCredential(b"salt", b"stored", b"server", 4096)),
        quota_record(frozenset({("user", "ann")}), "producer_byte_rate", 1000.0),
        token_record(DelegationToken("id", "User:ann", "User:ann", (), 0, 2**60, 2**60)),
    ]
    link = ConfigRecord(resource_type=ConfigKind.LINK, resource_name="old", name="bootstrap.servers", value="k:9092")

    async def story(world: TieredWorld) -> None:
        await world.start()
        await create(world, "__share_group_state", {})
        await world.delete_topic()
        await on_node(world, lambda node: node.metadata.controller.commit(lambda _: [link]))
        await asyncio.sleep(10)
        lower = [FeatureChange(SHARE_VERSION, 1, downgrade=True)]
        await on_node(world, lambda node: node.metadata.controller.update_features(lower, validate_only=False))
        await on_node(world, lambda node: node.metadata.controller.commit(lambda _: security))
        await asyncio.sleep(5)
        before = services(world).image()
        report = await lose_disk_and_restore(world)
        after = await on_node(world, lambda node: asyncio.sleep(0, node.image()))
        assert (after.security, after.features) == (before.security, before.features)
        lost = {row.item: row.names for row in report.state if row.after_restore == "lost"}
        assert lost.items() >= {"share-groups": None, "links": ["old"], "deleted-topics": [TOPIC]}.items()
        assert not lost.keys() & {"acls", "users", "quotas", "transactions"}

    authorizer = {"authorizer.class.name": "StandardAuthorizer", "super.users": "User:ANONYMOUS"}
    run_tiered_cluster(5, story, settings={**RARELY, **KEEPING, **authorizer})


def test_restore_names_what_an_older_backup_lacks() -> None:
    def older(image: MetadataImage) -> ClusterBody:
        return replace(cluster_body(image), records=None, lost_names={})

    async def story(world: TieredWorld) -> None:
        with (
            mock.patch.multiple(Backups, _write_schemas=mock.AsyncMock()),
            mock.patch("sprawl.tiers.upload.backups.cluster_body", older),
        ):
            await world.start()
            lost_id = await register(world, "Order")
            await asyncio.sleep(5)
            report = await lose_disk_and_restore(world)
        lost = {row.item for row in report.state if row.after_restore == "lost"}
        assert lost >= {item.key for item in CLUSTER_STATE if item.verbatim} | {"links", "schemas"}
        assert await register(world, "User") > lost_id

    run_tiered_cluster(6, story, settings=RARELY)


def test_topics_of_the_cluster_are_deleted_only_after_their_protection_is_lifted() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        for name in sorted(STATE_TOPICS.keys() - {TIER_TOPIC}):
            await create(world, name, {})
            assert await delete(world, name) is ErrorCode.POLICY_VIOLATION, name
            await lift_protection(world, name)
            assert await delete(world, name) is ErrorCode.NONE, name

    run_tiered_cluster(7, story)


def test_ids_of_deleted_schemas_are_not_given_again_and_the_backup_follows_the_new_topic() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        ids = []
        for name in ("Order", "User"):
            ids.append(await register(world, name))
            world.cluster.members[1].crash()  # raises the leader epoch above that of the next topic
            world.cluster.members[1].start()
            await asyncio.sleep(20)
            await lift_protection(world, SCHEMAS_TOPIC)
            await world.delete_topic(SCHEMAS_TOPIC)
            await asyncio.sleep(5)
            assert (await backup(world)).schemas is None
        ids.append(await register(world, "Bill"))
        assert len(set(ids)) == 3
        await asyncio.sleep(5)
        await lose_disk_and_restore(world)
        assert await registry(world, "GET", "/subjects") == ["Bill"]

    run_tiered_cluster(8, story, settings=RARELY)


def test_schemas_in_a_topic_that_a_client_created_neither_expire_nor_are_trimmed() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        await create(world, SCHEMAS_TOPIC, {"retention.ms": "1000", "segment.ms": "1000"})
        for name in ("Order", "User"):
            await register(world, name)
            await asyncio.sleep(30)
        topic = DeleteRecordsTopic(name=SCHEMAS_TOPIC, partitions=[DeleteRecordsPartition(offset=-1)])
        answer = await world.operator.ask(DeleteRecordsRequest(topics=[topic], timeout_ms=2000), DeleteRecordsResponse)
        assert answer.topics[0].partitions[0].error_code == ErrorCode.POLICY_VIOLATION
        assert services(world).records.partitions.find(SCHEMAS_TOPIC, 0).log.log_start_offset == 0

    run_tiered_cluster(9, story)


def test_unreadable_schemas_block_neither_registrations_nor_other_sections() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        counters = world.tiering(1).counters
        await world.until(lambda: counters.last_backup > 0)

        unreadable = ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "damaged")
        with mock.patch("sprawl.tiers.upload.backups._committed_batches", side_effect=unreadable):
            await register(world, "Order")
            await world.make_topic(1, {}, "payments")
            await asyncio.sleep(5)
            assert counters.backup_errors > 0
            assert "payments" in {topic.name for topic in (await backup(world)).cluster.topics}

        await asyncio.sleep(5)
        assert b"Order" in ((await backup(world)).schemas or b"")

    run_tiered_cluster(1, story, settings=OFTEN | {"diskless.storage.system.enable": "true"})
