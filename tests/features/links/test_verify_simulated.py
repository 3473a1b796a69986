"""Each kind of difference between two simulated clusters is a finding of `link verify`, and alerts if it must."""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec
import pytest

from sprawl.base.contract.link_findings import FindingKind, LinkVerification
from sprawl.base.security.access import Operation, ResourceType
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.features.links.feature import LinksFeature
from sprawl_protocol import messages
from tests.features.links.pair import NOW, Pair, run_linked_pair
from tests.features.links.verifying import (
    WITH_ACLS,
    ShareGroup,
    alerts,
    create_topic,
    deny,
    followed,
    mattering,
    send,
    services_of,
    set_setting,
    verify,
)
from tests.scenarios.two_clusters import TwoClusters, run_two_clusters
from tools.simulate.clients import TOPIC
from tools.simulate.link_incidents import MovingGroup, eventually
from tools.simulate.links import delete_records, order_until_done


def test_equal_clusters_have_no_finding_that_matters_and_all_records_are_read() -> None:
    async def story(pair: Pair) -> None:
        await create_topic(pair.at_source, "__amazon_msk_canary")
        await MovingGroup(pair.at_source).commit(40)
        await set_setting(pair.at_source, ConfigKind.TOPIC, TOPIC, "segment.ms", "600000")
        await followed(pair)
        result = await verify(pair)
        assert [str(finding).partition(";")[0] for finding in result.findings] == [
            f"setting segment.ms: is 600000 at the source and 604800000 here, for {TOPIC}",
            "topics: __amazon_msk_canary: not copied, because they are internal topics of the source",
        ]
        assert (result.topics, result.groups) == (1, 1)
        compared = await verify(pair, "compare", ranges=msgspec.to_builtins(result.unread))
        assert (compared.compared, compared.unread, compared.findings) == (100, [], [])
        assert not await alerts(pair)

    run_linked_pair(story)


@pytest.mark.parametrize(
    ("kind", "name", "operation", "expected"),
    [
        (ResourceType.GROUP, "movers", Operation.DESCRIBE, "group-not-copied group movers: its offsets are not"),
        (ResourceType.TOPIC, "other", Operation.DESCRIBE_CONFIGS, "topic-not-copied topic other: is not copied: the"),
        (ResourceType.TOPIC, "other", Operation.ALL, "topic-not-copied topic other: is not copied, because the link"),
    ],
)
def test_a_missing_right_is_named(kind: ResourceType, name: str, operation: Operation, expected: str) -> None:
    async def story(pair: Pair) -> None:
        await create_topic(pair.at_source, "other")
        await MovingGroup(pair.at_source).commit(40)
        await deny(pair, kind, name, operation)
        await followed(pair)
        (finding,) = await mattering(pair)
        assert finding.startswith(expected)
        assert len(await alerts(pair)) == 1
        assert ("other" in services_of(pair).image().topics) == (name != "other")

    run_linked_pair(story, WITH_ACLS)


def test_a_forgotten_pause_and_the_records_that_expired_meanwhile_are_named_until_they_are_accepted() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        await pair.ask("alter", settings={"paused": "true"})
        assert await alerts(pair) == [FindingKind.PAUSED]
        await delete_records(pair.at_source, 0, await pair.write(pair.at_source, 50))
        await pair.write(pair.at_source)
        await pair.ask("alter", settings={"paused": None})
        await pair.until((150, 151))
        pair.copy.members[1].restart()
        assert await alerts(pair) == [FindingKind.RECORDS_MISSING]
        (finding,) = await mattering(pair)
        assert "between offsets 100 and 149" in finding
        assert not await mattering(pair, accept_gaps=True)

    run_linked_pair(story)


def test_a_default_of_the_source_is_copied_if_it_is_not_the_one_here() -> None:
    async def story(pair: Pair) -> None:
        await pair.write(pair.at_source)
        await eventually("a node", lambda: send(pair.at_copy, messages.MetadataRequest(topics=[])))
        await set_setting(pair.at_copy, ConfigKind.BROKER, "", "log.message.timestamp.after.max.ms", "5")
        await pair.follow()
        await pair.until((0, 1))
        own = services_of(pair).image().config(ConfigKind.TOPIC, TOPIC)
        assert {name: own[name] for name in own if "sprawl" not in name} == {
            "message.timestamp.after.max.ms": "3600000"
        }
        await set_setting(pair.at_source, ConfigKind.TOPIC, TOPIC, "max.message.bytes", "5000")
        (finding,) = await mattering(pair)
        assert finding.startswith("setting-differs setting max.message.bytes: is 5000 at the source")
        assert not await alerts(pair)

    run_linked_pair(story)


def test_what_only_one_side_has_after_a_promotion_is_named() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair, writes="forward")
        await order_until_done(pair.copy, "promote", **NOW)
        await pair.write(pair.at_copy)
        assert not await mattering(pair)
        await create_topic(pair.at_copy, "new")
        more = messages.CreatePartitionsTopic(name=TOPIC, count=2, assignments=None)
        await send(pair.at_copy, messages.CreatePartitionsRequest(topics=[more], timeout_ms=999))
        assert await alerts(pair) == [FindingKind.WAY_BACK_BROKEN, FindingKind.TOPIC_ONLY_HERE]

    run_linked_pair(story)


def test_only_topics_that_are_newer_than_the_promotion_lack_a_way_back() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair, writes="forward", **{"topics.exclude": "excluded"})
        for name in ("unrelated", "_schemas"):
            await create_topic(pair.at_copy, name)
        await order_until_done(pair.copy, "promote", **NOW)
        await create_topic(pair.at_copy, "excluded")
        assert not await mattering(pair)
        await create_topic(pair.at_copy, "new")
        await asyncio.sleep(1)
        (finding,) = await mattering(pair)
        assert finding.startswith("topic-only-here topic new:")
        await create_topic(pair.at_source, "unrelated")
        await asyncio.sleep(1)
        assert any("(`topic delete unrelated`)" in finding for finding in await mattering(pair))

    run_linked_pair(story)


def test_the_lag_of_an_idle_topic_is_known_after_its_return() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair, writes="forward")
        await order_until_done(pair.copy, "promote", **NOW)
        await asyncio.sleep(2)
        await order_until_done(pair.copy, "return", topics=[TOPIC], plan=False)
        await asyncio.sleep(2)
        progress = await pair.copy.up[0].machine.run(services_of(pair).feature(LinksFeature).service.progress("source"))
        assert [partition.source_end for partition in progress.partitions] == [100]

    run_linked_pair(story)


def test_a_forgotten_producer_is_found_also_if_this_cluster_has_more_records() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        await order_until_done(pair.copy, "promote", **NOW)
        await pair.put(pair.at_source, b"forgotten")
        await pair.write(pair.at_copy, 5)
        assert await alerts(pair) == [FindingKind.RECORDS_ONLY_AT_SOURCE]

    run_linked_pair(story)


def test_a_mirror_with_a_late_start_has_a_note() -> None:
    async def story(pair: Pair) -> None:
        await pair.write(pair.at_source, 5)
        await asyncio.sleep(1)
        await pair.follow(start="latest")
        await pair.until((5, await pair.write(pair.at_source)))
        (note,) = (await verify(pair)).findings
        assert (note.kind, note.cause[:20]) == (FindingKind.NOTE, "the oldest 5 records")

    run_linked_pair(story)


def test_offsets_keep_their_side_through_a_restart() -> None:
    async def story(pair: Pair) -> None:
        for name in ("flink", "reset"):
            await MovingGroup(pair.at_source, name).commit(40)
        await followed(pair)
        await eventually("copied offsets", MovingGroup(pair.at_copy, "reset").offset, lambda offset: offset == 40)
        await MovingGroup(pair.at_copy, "flink").commit(100)
        pair.copy.members[1].kill()
        await MovingGroup(pair.at_source, "reset").commit(10)
        pair.copy.members[1].restart()
        await eventually("the reset", MovingGroup(pair.at_copy, "reset").offset, lambda offset: offset == 10)
        assert not await mattering(pair)
        assert await MovingGroup(pair.at_copy, "flink").offset() == 100

    run_linked_pair(story)


@pytest.mark.long
def test_each_of_three_nodes_adds_its_part_and_a_dead_one_is_named() -> None:
    async def story(both: TwoClusters) -> None:
        async def ask(order: str, **fields: Any) -> LinkVerification:
            return await verify(both, order, **fields)

        for name in "abcdef":
            await MovingGroup(both.at_source, name).commit(1)
        await asyncio.sleep(10)
        result = await ask("verify")
        subjects = [finding.subject for finding in result.findings if finding.weight.matters]
        assert (result.groups, subjects) == (6, ["setting min.insync.replicas"])
        compared = await ask("compare", ranges=msgspec.to_builtins(result.unread))
        assert (compared.compared, compared.findings) == (result.unread[0].end, [])
        dead = next(
            member for member in both.copy.up if not member.node.services.feature(LinksFeature).verifier.alerts()
        )
        dead.kill()
        assert f"groups of node {dead.node_id}" in [finding.subject for finding in (await ask("verify")).findings]
        dead.restart()

    run_two_clusters(story)


def test_a_share_group_has_its_start_offsets_and_settings_here_and_can_go_back() -> None:
    async def story(pair: Pair) -> None:
        async def settings() -> Any:
            return dict(services_of(pair).image().config(ConfigKind.GROUP, "workers"))

        there = ShareGroup(pair.at_source)
        here = ShareGroup(pair.at_copy)
        await followed(pair, writes="forward")
        await there.seek(30)
        await set_setting(pair.at_source, ConfigKind.GROUP, "workers", "share.isolation.level", "read_committed")
        await eventually("the start offset", here.start, lambda offset: offset == 30)
        await eventually("the setting", settings, {"share.isolation.level": "read_committed"}.__eq__)
        assert not await mattering(pair)
        await here.seek(70)
        await eventually("the way back", there.start, lambda offset: offset == 70)
        await set_setting(pair.at_source, ConfigKind.GROUP, "workers", "share.isolation.level", None)
        await eventually("no setting", settings, {}.__eq__)

    run_linked_pair(story)
