"""A link with a bug skips something in silence. `link verify` must fail, and an alert must fire.

`test_verify_simulated.py` has the faults that need no bug: missing rights, a pause, expired records, added partitions.
"""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from sprawl.base.contract.link_findings import FindingKind
from sprawl.base.security.access import Operation, ResourceType
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.features.links.feature import LinksFeature
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.features.links.pair import NOW, Pair, run_linked_pair
from tests.features.links.verifying import (
    WITH_ACLS,
    ShareGroup,
    alerts,
    create_topic,
    deny,
    followed,
    mattering,
    services_of,
    set_setting,
)
from tools.simulate.clients import TOPIC
from tools.simulate.link_incidents import THREE_POLLS_SECONDS, MovingGroup, eventually
from tools.simulate.links import order_until_done
from tools.simulate.mutants.links import MUTANTS
from tools.simulate.planting import Mutant, planted
from tools.simulate.transactions import TransactionWriter

LASTING = 345
"""Seconds after which a finding alerts that mostly ends by itself."""


def bug_of_worlds(name: str):
    return planted(next(mutant for mutant in MUTANTS if mutant.name == name))


async def is_lagging(pair: Pair) -> bool:
    """Returns True if `SprawlLinkLagging` has its reason."""
    service = services_of(pair).feature(LinksFeature).service
    service.lags()
    await asyncio.sleep(65)
    return service.lags()["source"] > 60


def test_a_share_group_without_positions() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        await ShareGroup(pair.at_source).seek(30)
        (finding,) = await mattering(pair)
        assert finding.startswith(f"group-not-copied group workers: has no committed offset here in {TOPIC}-0")
        assert await alerts(pair) == [FindingKind.GROUP_NOT_COPIED]

    with bug_of_worlds("share-group-not-copied"):
        run_linked_pair(story)


@pytest.mark.long
def test_a_group_without_its_settings() -> None:
    async def story(pair: Pair) -> None:
        await set_setting(pair.at_source, ConfigKind.GROUP, "workers", "share.isolation.level", "read_committed")
        await followed(pair)
        (finding,) = await mattering(pair)
        assert "share.isolation.level is read_committed at the source, and not set here" in finding
        assert await alerts(pair, LASTING) == [FindingKind.GROUP_DIFFERS]

    with planted(
        Mutant("", "sprawl.features.links.group_settings:follow_group_settings", "if changes else", "if False else")
    ):
        run_linked_pair(story)


def test_offsets_of_transactions_at_the_source() -> None:
    async def story(pair: Pair) -> None:
        await create_topic(pair.at_source, "results")
        await MovingGroup(pair.at_source, "counter").commit(40)
        await followed(pair, writes="forward")
        await order_until_done(pair.copy, "promote", **NOW | {"topics": []})
        await pair.write(pair.at_copy, 20)
        writer = TransactionWriter(pair.runtime, ["m1"], "counter", topic="results")
        await writer.start()
        await writer.write(0, b"120")
        await writer.commit_offset("counter", 120, TOPIC)
        await writer.end(commit=True)
        await asyncio.sleep(THREE_POLLS_SECONDS)
        assert "way-back-broken group counter: the group's transactional offset commits" in str(await mattering(pair))
        assert await alerts(pair) == [FindingKind.WAY_BACK_BROKEN]

    with bug_of_worlds("offsets-of-transactions-sent-back"):
        run_linked_pair(story)


@pytest.mark.long
def test_a_group_without_members_is_set_back() -> None:
    async def story(pair: Pair) -> None:
        here = MovingGroup(pair.at_copy, "flink")
        await MovingGroup(pair.at_source, "flink").commit(40)
        await followed(pair)
        await eventually("the copied offset", here.offset, lambda offset: offset == 40)
        await here.commit(100)
        await pair.ask("alter", settings={"bytes.per.second": "1000000"})
        await eventually("the setback", here.offset, lambda offset: offset == 40)
        (finding,) = await mattering(pair)
        assert f"was rewound here to the source's offsets, and would read records again: {TOPIC}-0 from 100" in finding
        assert await alerts(pair, LASTING) == [FindingKind.GROUP_DIFFERS]

    with planted(Mutant("", "sprawl.features.links.group_offsets:offsets_to_copy", "or reads_here", "or False")):
        run_linked_pair(story)


def test_a_link_follows_its_own_cluster() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        with (
            planted(
                Mutant(
                    "",
                    "sprawl.features.links.source:SourceCluster._other_cluster",
                    "if self._image is",
                    "return ''\n    if self._image is",
                )
            ),
            planted(
                Mutant(
                    "", "sprawl.features.links.source:SourceCluster._open", "self._candidates(broker)", "[('m1', 9092)]"
                )
            ),
        ):
            pair.source.members[1].kill()
            await asyncio.sleep(THREE_POLLS_SECONDS)
            (finding,) = await mattering(pair)
            assert "the link points to this cluster itself" in finding
            assert await is_lagging(pair)

    run_linked_pair(story)


@pytest.mark.parametrize(
    ("name", "value"), [("cleanup.policy", "compact"), ("message.timestamp.after.max.ms", "9223372036854775807")]
)
def test_a_setting_is_dropped(name: str, value: str) -> None:
    async def story(pair: Pair) -> None:
        await pair.follow()
        await pair.until((0, 0))
        (finding,) = await mattering(pair)
        assert finding.startswith(f"setting-differs setting {name}: is {value} at the source")
        assert await alerts(pair) == [FindingKind.SETTING_DIFFERS]

    with planted(
        Mutant(
            "",
            "sprawl.features.links.watcher:LinkWatcher._decide",
            "settings_to_copy(settings, self._default_topic_config(context.broker))",
            "{}",
        )
    ):
        run_linked_pair(story, topic={name: value})


@pytest.mark.long
def test_a_topic_never_comes() -> None:
    async def story(pair: Pair) -> None:
        await pair.follow()
        (finding,) = await mattering(pair)
        assert finding.startswith(f"topic-pending topic {TOPIC}")
        assert not await alerts(pair)
        assert await alerts(pair, LASTING) == [FindingKind.TOPIC_PENDING]

    with planted(Mutant("", "sprawl.features.links.watcher:topics_to_follow", "if topic.name and", "if False and")):
        run_linked_pair(story)


@pytest.mark.parametrize(
    ("where", "old", "new"),
    [
        ("features.links.fetcher:whole_batches", "end_of_whole(records, 0)", "0"),
        (
            "features.links.fetcher:MirrorFetcher.run",
            "if answer.error_code in",
            "answer.error_code = 31\n        if 31 in",
        ),
    ],
    ids=["unreadable records", "a refused fetch"],
)
def test_a_partition_stands(where: str, old: str, new: str) -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        with planted(Mutant("", f"sprawl.{where}", old, new)):
            await pair.ask("alter", settings={"bytes.per.second": "1000000"})
            await asyncio.sleep(1)
            await pair.write(pair.at_source, 5)
            assert f"records-behind topic {TOPIC}: 5 records" in str(await mattering(pair))
            assert await is_lagging(pair)
            (partition,) = (await services_of(pair).feature(LinksFeature).service.progress("source")).partitions
            assert partition.problem

    run_linked_pair(story)


def test_the_way_back_stands() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair, writes="forward")
        await order_until_done(pair.copy, "promote", **NOW)
        await pair.write(pair.at_copy, 5)
        (finding,) = await mattering(pair)
        assert finding.startswith(f"way-back-behind topic {TOPIC}: 5 records")
        assert await is_lagging(pair)
        assert services_of(pair).feature(LinksFeature).service.missing_records() == {"source": 5}

    with planted(
        Mutant("", "sprawl.features.links.writes.back_writer:BackWriter._begin", "if written.is_due", "if False")
    ):
        run_linked_pair(story)


@pytest.mark.long
def test_an_error_that_lasts_alerts_with_its_name() -> None:
    async def story(pair: Pair) -> None:
        await MovingGroup(pair.at_source).commit(40)
        await followed(pair)
        (finding,) = await mattering(pair)
        assert finding.startswith("unchecked group movers: the source returned COORDINATOR_LOAD_IN_PROGRESS")
        assert await alerts(pair, LASTING) == [FindingKind.UNCHECKED]

    with planted(
        Mutant(
            "", "sprawl.features.links.source_groups:_offsets_in", "if error not in", "error = 14\n    if error not in"
        )
    ):
        run_linked_pair(story)


def test_a_new_share_group_waits_while_the_source_does_not_tell_its_start_offsets() -> None:
    async def story(pair: Pair) -> None:
        await followed(pair)
        prepare = partial(services_of(pair).feature(LinksFeature).service.before_first_member, "workers", ())
        with (
            planted(Mutant("", "sprawl.features.links.source_groups:list_groups", "in answer.groups", "in ()")),
            planted(
                Mutant(
                    "",
                    "sprawl.features.links.source_groups:_starts_in",
                    "    if group.e",
                    "    group.error_code = 15\n    if group.e",
                )
            ),
        ):
            await ShareGroup(pair.at_source).seek(30)
            await eventually("a coordinator", ShareGroup(pair.at_copy).start)
            for _ in range(2):
                with raises_code(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "workers", "COORDINATOR_NOT_AVAILABLE"):
                    await pair.copy.up[0].machine.run(prepare())
                await asyncio.sleep(THREE_POLLS_SECONDS)
        await pair.copy.up[0].machine.run(prepare())
        assert await ShareGroup(pair.at_copy).start() == 30

    run_linked_pair(story)


@pytest.mark.long
def test_a_new_group_waits_for_its_topic() -> None:
    async def story(pair: Pair) -> None:
        await pair.write(pair.at_source, 100)
        await MovingGroup(pair.at_source).commit(40)
        group = MovingGroup(pair.at_copy)
        with planted(
            Mutant("", "sprawl.features.links.watcher:LinkWatcher._follow", "for topic in topics", "for topic in ()")
        ):
            await pair.follow()
            await asyncio.sleep(1)
            joining = asyncio.create_task(group.beat(0))
            await asyncio.sleep(THREE_POLLS_SECONDS)
            assert not joining.done()
        await create_topic(pair.at_source, "news")
        await joining
        assert await group.offset() == 40

    run_linked_pair(story)


def test_a_group_that_the_source_does_not_know_has_no_right_there() -> None:
    async def story(pair: Pair) -> None:
        await deny(pair, ResourceType.GROUP, "movers", Operation.ALL)
        await followed(pair, writes="forward")
        await MovingGroup(pair.at_copy).commit(40)
        (finding,) = await mattering(pair)
        assert "its offsets are not written back, because the source returned GROUP_AUTHORIZATION_FAILED" in finding
        assert await alerts(pair) == [FindingKind.WAY_BACK_BROKEN]

    run_linked_pair(story, WITH_ACLS)
