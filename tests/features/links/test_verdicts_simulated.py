"""`link verify` passes only if groups read here what they would read at the source, and nothing exists only there."""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec
import pytest

from sprawl.base.contract.link_findings import LinkVerification, MoveStep
from sprawl.base.security.access import Operation, ResourceType
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.features.links.feature import LinksFeature
from sprawl.features.links.operations import obstacles_of
from sprawl_protocol import messages
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch
from tests.api_errors import raises_code
from tests.features.links.pair import NOW, Pair, run_linked_pair
from tests.features.links.verifying import (
    WITH_ACLS,
    ShareGroup,
    create_topic,
    deny,
    followed,
    mattering,
    send,
    services_of,
    set_setting,
    verify,
)
from tests.node.alerts.staged import holding
from tests.tiers.world import SETTINGS as TIER
from tools.simulate.clients import TOPIC, ClientLinks
from tools.simulate.link_incidents import THREE_POLLS_SECONDS, MovingGroup, eventually
from tools.simulate.links import delete_records, log_bounds, order_until_done
from tools.simulate.planting import Mutant, planted
from tools.simulate.transactions import TransactionWriter

COMPACTED = {"cleanup.policy": "compact", "max.compaction.lag.ms": "2000"}
NO_TIER = ("log.diskless.enable", "diskless.storage.system.enable", "remote.log.storage.system.enable")
CLEANER = {"log.cleaner.backoff.ms": "1000"}


async def put(pair: Pair, links: ClientLinks, value: bytes, key: bytes = b"key", timestamp: int | None = None) -> None:
    record = Record(0, pair.runtime.clock.wall_ms() if timestamp is None else timestamp, key, value)
    partition = messages.PartitionProduceData(records=bytes(build_batch([record])))
    data = messages.TopicProduceData(name=TOPIC, partition_data=[partition])
    answer = await (await links.any()).request(messages.ProduceRequest(acks=-1, timeout_ms=999, topic_data=[data]), 12)
    assert not answer.responses[0].partition_responses[0].error_code


async def compare_all(pair: Pair) -> LinkVerification:
    """Does what the command does."""
    result = await verify(pair)
    while result.unread:
        part = await verify(pair, "compare", ranges=msgspec.to_builtins(result.unread))
        result.unread = part.unread
        result.compared += part.compared
        result.findings += part.findings
    return result


async def refuses(pair: Pair, step: MoveStep) -> bool:
    return bool(obstacles_of(await verify(pair), step))


async def restart(pair: Pair) -> None:
    pair.copy.members[1].restart()
    await asyncio.sleep(2 * THREE_POLLS_SECONDS)


def own_settings(pair: Pair) -> dict[str, str]:
    return dict(services_of(pair).image().config(ConfigKind.TOPIC, TOPIC))


async def delete_topic(links: ClientLinks) -> None:
    topics = [messages.DeleteTopicState(name=TOPIC)]
    await send(links, messages.DeleteTopicsRequest(topics=topics, topic_names=[TOPIC], timeout_ms=999))


# -- positions ---------------------------------------------------------------------------------------------------------


def test_groups_that_are_deleted_at_the_source_are_deleted_here_and_never_created_again() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        await MovingGroup(pair.at_source).commit(100)
        await MovingGroup(pair.at_source, "tried").commit(100)
        await ShareGroup(pair.at_source).seek(100)
        await asyncio.sleep(THREE_POLLS_SECONDS)
        tried = MovingGroup(pair.at_copy, "tried")
        await tried.beat(0)
        await tried.beat(-1)
        assert (await MovingGroup(pair.at_copy).offset(), await ShareGroup(pair.at_copy).start()) == (100, 100)
        pair.copy.members[1].kill()
        await send(pair.at_source, messages.DeleteGroupsRequest(groups_names=["movers", "tried", "workers"]))
        await restart(pair)
        (finding,) = await mattering(pair)
        assert finding.startswith(f"group-differs group tried: still has offsets in {TOPIC}-0 here")
        await pair.ask("alter", settings={"writes": "forward"})
        await asyncio.sleep(THREE_POLLS_SECONDS)
        for side in (pair.at_source, pair.at_copy):
            assert (await MovingGroup(side).offset(), await ShareGroup(side).start()) == (None, None)
        assert await MovingGroup(pair.at_source, "tried").offset() is None

    run_linked_pair(story)


def test_positions_stay_here_if_their_topic_is_deleted_at_the_source() -> None:
    async def story(pair: Pair) -> None:
        await MovingGroup(pair.at_source).commit(40)
        await followed(pair)
        await asyncio.sleep(THREE_POLLS_SECONDS)
        with planted(
            Mutant("", "sprawl.features.links.changes:stop_unfollowed_mirrors", "elif name not in known", "elif False")
        ):  # the watcher is late
            await delete_topic(pair.at_source)
            await asyncio.sleep(THREE_POLLS_SECONDS)
        assert await MovingGroup(pair.at_copy).offset() == 40

    run_linked_pair(story)


@pytest.mark.parametrize("goes_on_there", [True, False], ids=["a copied position", "a position that was sent"])
def test_no_restart_undoes_a_reset_at_the_source(goes_on_there: bool) -> None:
    async def story(pair: Pair) -> None:
        there, here = MovingGroup(pair.at_source), MovingGroup(pair.at_copy)
        await followed(pair, writes="forward")
        await ShareGroup(pair.at_source).seek(90)
        await here.beat(0)
        await here.commit(50)
        await here.beat(-1)
        await eventually("the way back", there.offset, lambda offset: offset == 50)
        if goes_on_there:
            await there.commit(100)
        await asyncio.sleep(THREE_POLLS_SECONDS)
        pair.copy.members[1].kill()
        await there.commit(0)
        await ShareGroup(pair.at_source).seek(0)
        await restart(pair)
        assert (await there.offset(), await here.offset()) == (0, 0)
        assert (await ShareGroup(pair.at_source).start(), await ShareGroup(pair.at_copy).start()) == (0, 0)

    run_linked_pair(story)


def test_the_end_of_the_way_back_sets_no_group_back_to_the_promotion() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair, writes="forward")
        await order_until_done(pair.copy, "promote", **NOW)
        await pair.write(pair.at_copy, 20)
        await MovingGroup(pair.at_copy).commit(120)
        await eventually("the way back", MovingGroup(pair.at_source).offset, lambda offset: offset == 120)
        await pair.ask("alter", settings={"writes": "refuse"})
        await asyncio.sleep(THREE_POLLS_SECONDS)
        assert await MovingGroup(pair.at_copy).offset() == 120
        assert not await mattering(pair)

    run_linked_pair(story)


# -- records -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_diskless", [False, True])
def test_a_group_must_have_read_the_records_that_a_late_start_leaves_out(is_diskless: bool) -> None:
    async def story(pair: Pair) -> None:
        await pair.write(pair.at_source, 100)
        await MovingGroup(pair.at_source).commit(40)
        await ShareGroup(pair.at_source).seek(90)
        await asyncio.sleep(1)
        await pair.follow(start="latest")
        await asyncio.sleep(THREE_POLLS_SECONDS)
        await pair.until((0 if is_diskless else 100, await pair.write(pair.at_source)))
        assert sorted(finding.partition(" that only")[0] for finding in await mattering(pair)) == [
            f"records-missing group movers: has not read 60 records of {TOPIC}-0",
            f"records-missing group workers: has not read 10 records of {TOPIC}-0",
        ]
        assert await refuses(pair, MoveStep.PROMOTE)
        await MovingGroup(pair.at_source).commit(100)
        assert not await mattering(pair, accept=["group work*"])
        result = await compare_all(pair)
        assert (result.compared, any(finding.weight.matters for finding in result.findings)) == (1, False)

    diskless = {**TIER, "diskless.storage.system.enable": "true", "log.diskless.enable": "true"}
    run_linked_pair(story, diskless if is_diskless else {}, at_source=dict.fromkeys(NO_TIER, "false"))


def test_records_that_were_deleted_only_here_matter() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        await set_setting(pair.at_copy, ConfigKind.TOPIC, TOPIC, "retention.ms", "1000")
        await pair.until((100, 100))
        await set_setting(pair.at_copy, ConfigKind.TOPIC, TOPIC, "retention.ms", None)
        (finding,) = await mattering(pair)
        assert "the oldest 100 records of partition 0 are only at the source" in finding

    run_linked_pair(story, {"log.retention.check.interval.ms": "1000"})


def test_a_limit_of_size_turns_on_no_limit_of_time_before_or_after_the_promotion() -> None:
    async def story(pair: Pair) -> None:
        await eventually("a leader", lambda: log_bounds(pair.at_source, TOPIC, 0))
        await put(pair, pair.at_source, b"old", timestamp=pair.runtime.clock.wall_ms() - 30 * 86_400_000)
        await pair.follow()
        await pair.until((0, 1))
        await set_setting(pair.at_copy, ConfigKind.TOPIC, TOPIC, "retention.bytes", str(10**12))
        await asyncio.sleep(40)
        (finding,) = await mattering(pair)
        assert finding.startswith("setting-differs setting retention.bytes: is -1 at the source")
        await order_until_done(pair.copy, "promote", **NOW)
        await asyncio.sleep(10)
        assert await log_bounds(pair.at_copy, TOPIC, 0) == (0, 1)

    run_linked_pair(story, {"log.retention.check.interval.ms": "1000"}, {"retention.ms": "-1"})


def test_after_a_rehearsal_the_copy_follows_deletions_and_retention_again() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair, writes="forward")
        await order_until_done(pair.copy, "promote", **NOW)
        await set_setting(pair.at_source, ConfigKind.TOPIC, TOPIC, "retention.ms", "9000000000")
        await order_until_done(pair.copy, "return", topics=[TOPIC], plan=False)
        await delete_records(pair.at_source, 0, 100)
        await pair.until((100, 100))
        await order_until_done(pair.copy, "promote", **NOW)
        assert own_settings(pair)["retention.ms"] == "9000000000"

    run_linked_pair(story, topic={"retention.ms": "3600000"})


def test_after_a_failover_the_records_that_only_the_source_has_are_counted() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        await pair.ask("failover", **NOW)
        await pair.write(pair.at_source, 7)
        await pair.write(pair.at_copy, 50)
        assert "the source has 7 records of partition 0 that were not copied" in str(await mattering(pair))
        assert await refuses(pair, MoveStep.DELETE)
        assert not await mattering(pair, accept=[f"topic {TOPIC}"])
        result = await compare_all(pair)
        assert (result.topics, result.compared) == (1, 100)
        await pair.write(pair.at_source)
        assert await refuses(pair, MoveStep.DELETE), "the operator has accepted 7 records, not 8"

    run_linked_pair(story)


def test_a_forgotten_producer_is_found_although_compaction_has_removed_its_offsets_here() -> None:
    async def story(pair: Pair) -> None:
        await eventually("a leader", lambda: log_bounds(pair.at_source, TOPIC, 0))
        await put(pair, pair.at_source, b"first")
        await pair.follow()
        await pair.until((0, 1))
        await order_until_done(pair.copy, "promote", **NOW)
        for _ in range(6):
            await put(pair, pair.at_copy, b"newer", b"busy")
            await asyncio.sleep(3)
        assert not any(finding.weight.matters for finding in (await compare_all(pair)).findings)
        await put(pair, pair.at_source, b"forgotten", b"new")
        (finding,) = await mattering(pair)
        assert f"records-only-at-source topic {TOPIC}: offset 1 of partition 0 is only at the source" in finding

    run_linked_pair(story, CLEANER, COMPACTED)


def test_sides_that_compact_at_other_times_are_equal() -> None:
    async def story(pair: Pair) -> None:
        await eventually("a leader", lambda: log_bounds(pair.at_source, TOPIC, 0))
        await pair.follow()
        await set_setting(pair.at_copy, ConfigKind.BROKER, "", "log.roll.ms", "1000")
        for number in range(12):
            await put(pair, pair.at_source, b"%d" % number, b"%d" % (number % 3))
            await asyncio.sleep(2)
        result = await compare_all(pair)
        assert 3 <= result.compared < 12
        assert not any(finding.weight.matters for finding in result.findings)

    run_linked_pair(story, CLEANER, {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"})


def test_a_compacted_copy_is_stale_once_the_source_has_lost_records() -> None:
    async def story(pair: Pair) -> None:
        await eventually("a leader", lambda: log_bounds(pair.at_source, TOPIC, 0))
        for value in (b"old", b"new"):
            await put(pair, pair.at_source, value)
        await pair.follow()
        await pair.until((0, 2))
        lost = "Truncate(1) if end.offset == 2 else Append()"
        with planted(
            Mutant("", "sprawl.features.links.mirror_steps:next_step", "    return Append()", f"    return {lost}")
        ):
            await put(pair, pair.at_source, b"x", b"other")
            await pair.until((0, 3))
        assert "it may lack keys" in str(await mattering(pair))

    run_linked_pair(story, topic={"cleanup.policy": "compact"})


def test_a_difference_in_the_middle_outlasts_a_restart_and_the_loss_of_the_source() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        assert (await verify(pair)).all_compared_ms is None
        await compare_all(pair)
        await restart(pair)
        assert (await verify(pair)).all_compared_ms is not None
        await order_until_done(pair.copy, "promote", **NOW)
        now_ms = pair.runtime.clock.wall_ms()
        for side, values in ((pair.at_source, (b"there", b"same")), (pair.at_copy, (b"here", b"same"))):
            for value in values:
                await put(pair, side, value, timestamp=now_ms)
        assert not await mattering(pair), "the last records are equal"
        await compare_all(pair)
        await restart(pair)
        (finding,) = await mattering(pair)
        assert "offset 100 of partition 0 has a different value at the source" in finding
        assert (await verify(pair)).all_compared_ms is None
        pair.source.members[1].kill()
        assert await refuses(pair, MoveStep.DELETE)

    run_linked_pair(story)


def test_only_a_new_copy_ends_the_difference_of_a_mirror() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        with planted(
            Mutant(
                "",
                "sprawl.features.links.verify.ranges:RangeComparison._compare",
                "self._position = end",
                "self.difference = 5, RecordMismatch.VALUE",
            )
        ):
            await compare_all(pair)
            assert await refuses(pair, MoveStep.PROMOTE)
            await pair.ask("delete")
        await pair.follow()
        with raises_code(ErrorCode.POLICY_VIOLATION, "orders", "differ", "link refresh"):
            await pair.ask("promote", **NOW)
        await pair.ask("refresh", topics=[TOPIC])
        await asyncio.sleep(THREE_POLLS_SECONDS)
        assert not await mattering(pair)

    run_linked_pair(story)


@pytest.mark.long
def test_a_comparison_under_a_quota_finds_equal_sides_and_goes_on_after_a_restart() -> None:
    async def story(pair: Pair) -> None:
        await eventually("a leader", lambda: log_bounds(pair.at_source, TOPIC, 0))
        for _ in range(60):
            await put(pair, pair.at_source, bytes(100_000))
        await pair.follow()
        await pair.until((0, 60))
        entity = messages.EntityData(entity_type="client-id", entity_name="sprawl-link-source")
        limit = messages.OpData(key="consumer_byte_rate", value=100_000.0, remove=False)
        entry = messages.AlterClientQuotasRequestEntryData(entity=[entity], ops=[limit])
        await send(pair.at_source, messages.AlterClientQuotasRequest(entries=[entry]))
        unread: Any = (await verify(pair)).unread
        while not unread[0].start:
            unread = (await verify(pair, "compare", ranges=msgspec.to_builtins(unread))).unread
        await restart(pair)
        result = await compare_all(pair)
        assert (result.resumed, result.compared) == (unread[0].start, 60 - unread[0].start)
        assert not any(finding.weight.matters for finding in result.findings)
        assert any("a quota at the source slows the comparison" in finding.cause for finding in result.findings)
        again = await verify(pair)
        assert (again.resumed, again.all_compared_ms is None) == (0, False)

    run_linked_pair(story)


@pytest.mark.parametrize("is_archive", [False, True])
def test_no_advice_and_no_refresh_deletes_the_last_copy(is_archive: bool) -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        if is_archive:
            await set_setting(pair.at_copy, ConfigKind.TOPIC, TOPIC, "retention.ms", "-1")
            await delete_records(pair.at_source, 0, 100)
        else:
            await delete_topic(pair.at_source)
            await asyncio.sleep(THREE_POLLS_SECONDS)
            (finding,) = await mattering(pair)
            assert "link failover" in finding
            (alert,) = holding("SprawlLinkStopped", services_of(pair).feature(LinksFeature))
            assert "link refresh" not in finding + str(alert)
        with raises_code(ErrorCode.POLICY_VIOLATION, "orders", "link failover", "--force"):
            await pair.ask("refresh", topics=[TOPIC])
        assert await log_bounds(pair.at_copy, TOPIC, 0) == (0, 100)
        await pair.ask("refresh", topics=[TOPIC], force=True)

    run_linked_pair(story)


# -- settings ----------------------------------------------------------------------------------------------------------


def test_guards_of_the_source_matter_until_they_are_set_here_or_accepted() -> None:
    guards = {
        "confluent.value.schema.validation": "true",
        "min.insync.replicas": "2",
        "sprawl.delete.protection": "true",
    }

    async def story(pair: Pair) -> None:
        await followed(pair)
        for name, value in guards.items():
            await set_setting(pair.at_source, ConfigKind.TOPIC, TOPIC, name, value)
        await set_setting(pair.at_copy, ConfigKind.TOPIC, TOPIC, "unclean.leader.election.enable", "true")
        names = [finding.split()[2].rstrip(":") for finding in await mattering(pair)]
        assert names == [*guards, "unclean.leader.election.enable"]
        assert await refuses(pair, MoveStep.PROMOTE)
        await set_setting(pair.at_copy, ConfigKind.TOPIC, TOPIC, "redpanda.value.schema.id.validation", "true")
        assert len(await mattering(pair, accept=["setting min.insync.replicas"])) == 2
        await verify(pair, accept=["setting *"])
        await restart(pair)
        assert not await mattering(pair)

    run_linked_pair(story)


def test_limits_of_brokers_matter_if_clients_can_meet_them() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        assert "transaction.max.timeout.ms: is 3600000 at the source" in str(
            list(map(str, (await verify(pair)).findings))
        )
        (finding,) = await mattering(pair)
        assert finding.startswith("setting-differs setting offsets.retention.minutes: is 99999 at the source")
        await TransactionWriter(pair.runtime, ["n1"], "other").start()
        assert len(await mattering(pair)) == 1
        request = messages.InitProducerIdRequest(transactional_id="flink", transaction_timeout_ms=3_600_000)
        assert not (await send(pair.at_source, request)).error_code
        assert "setting transaction.max.timeout.ms" in str(await mattering(pair))

    run_linked_pair(story, at_source={"transaction.max.timeout.ms": "3600000", "offsets.retention.minutes": "99999"})


@pytest.mark.parametrize("copied", ["User:.*", ""])
def test_acls_need_an_authorizer_here(copied: str) -> None:
    async def story(pair: Pair) -> None:
        await followed(pair, **({"acls.include": copied} if copied else {}))
        await deny(pair, ResourceType.TOPIC, TOPIC, Operation.DELETE)
        await asyncio.sleep(15)  # the link copies the ACLs
        (finding,) = await mattering(pair)
        assert "this cluster has no authorizer" in finding

    run_linked_pair(story, at_source=WITH_ACLS)


@pytest.mark.parametrize("hides_acls", [False, True])
def test_a_source_with_acls_is_not_mirrored_to_an_open_cluster(hides_acls: bool) -> None:
    async def story(pair: Pair) -> None:
        if hides_acls:
            await deny(pair, ResourceType.CLUSTER, "kafka-cluster", Operation.ALL)
        else:
            await deny(pair, ResourceType.TOPIC, TOPIC, Operation.DELETE)
        await pair.follow()
        await asyncio.sleep(30)
        assert TOPIC not in services_of(pair).image().topics
        assert "authorizer.class.name" in (await pair.ask("describe"))["problem"]

    run_linked_pair(story, at_source=WITH_ACLS)


def test_what_the_source_does_not_tell_is_not_equal() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        await deny(pair, ResourceType.CLUSTER, "kafka-cluster", Operation.ALL)
        assert sorted(finding.partition(":")[0] for finding in await mattering(pair)) == [
            "unchecked hidden topics",
            "unchecked settings of brokers",
        ]

    run_linked_pair(story, WITH_ACLS)


def test_schemas_that_are_left_out_matter() -> None:
    async def story(pair: Pair) -> None:
        await create_topic(pair.at_source, "_schemas")
        await followed(pair, **{"topics.include": TOPIC})
        (finding,) = await mattering(pair)
        assert finding.startswith("topic-not-copied topic _schemas: is not copied, so this cluster's registry lacks")

    run_linked_pair(story)
