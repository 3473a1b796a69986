"""Requested unclean elections with uncooperative brokers and buckets. The story `lost-disk` covers the usual cases."""

import asyncio

import pytest

from sprawl.base.contract.replica_status import REPLICA_STATUS
from sprawl.cluster.metadata.image import TIER_TOPIC
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import ElectLeadersRequest, ElectLeadersResponse, TopicPartition
from tools.simulate.cluster import DIRECTORY
from tools.simulate.run import simulate
from tools.simulate.stories.lost_disk import FRAGILE_TOPIC, LostDiskStory
from tools.simulate.world import WorldPlan

pytestmark = pytest.mark.long


def play(monkeypatch, survivors, before_election):
    """Runs the story, which checks the records, with a step between the loss of the disk and its own election."""
    elect = LostDiskStory.elect

    async def prepare_and_elect(story):
        await before_election(story)
        await elect(story)

    monkeypatch.setattr(LostDiskStory, "elect", prepare_and_elect)
    assert not simulate(WorldPlan("lost-disk", 1, workloads=(), options={"survivors": survivors})).problems


async def request_election(story):
    partitions = [TopicPartition(topic=FRAGILE_TOPIC, partitions=[0])]
    request = ElectLeadersRequest(election_type=1, topic_partitions=partitions, timeout_ms=30_000)
    response = await (await story.stage.links().any()).request(request, expect=ElectLeadersResponse, timeout=40)
    return response.replica_election_results[0].partition_result[0]


def overloaded(*_):
    raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "overloaded")


def services_of(story, broker):
    return story.stage.cluster.members[broker].node.services


def test_election_waits_for_an_active_broker_that_does_not_report(monkeypatch):
    async def steps(story):
        with monkeypatch.context() as patch:
            patch.setitem(services_of(story, 3).metadata.calls._methods, REPLICA_STATUS.name, overloaded)
            result = await request_election(story)
        assert result.error_code == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
        assert "broker 3" in result.error_message

    play(monkeypatch, "followers", steps)


def test_damaged_replica_with_the_most_records_becomes_the_awaited_one(monkeypatch):
    class Awaited(Exception):
        pass

    async def elect(story):
        member = story.stage.cluster.members[3]
        await member.stop()
        member.machine.disk.delete(f"{DIRECTORY}/{FRAGILE_TOPIC}-0")
        member.restart()
        await story.until(lambda: story.state.lost == (3,) and member.ready, "the report of the damage")

        assert not (await request_election(story)).error_code
        await story.until(lambda: story.state.awaits(3), "the second report of the damage")
        assert story.replica(2).log.log_end_offset == 40, "the lagging replica keeps its records for the repair"
        raise Awaited

    monkeypatch.setattr(LostDiskStory, "elect", elect)
    plan = WorldPlan("lost-disk", 1, workloads=(), options={"survivors": "followers"})
    assert Awaited.__name__ in simulate(plan).problem


def test_tiered_partition_stays_offline_while_the_bucket_is_unreachable(monkeypatch):
    async def steps(story):
        story.stage.cluster.tier.begin_outage()
        result = await request_election(story)
        assert (result.error_code, story.state.leader) == (ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, -1)
        assert "cloud tier" in result.error_message
        story.stage.cluster.tier.end_outage()

    play(monkeypatch, "tier", steps)


def test_tiered_partition_stays_offline_while_the_catalog_is_unavailable(monkeypatch):
    async def steps(story):
        async def hang(_):
            await asyncio.Future()

        with monkeypatch.context() as patch:
            patch.setattr(services_of(story, 1).tiers.service._topic, "write", hang)
            result = await request_election(story)
        assert (result.error_code, story.state.leader) == (ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, -1)
        assert TIER_TOPIC in result.error_message

    play(monkeypatch, "tier", steps)


def test_records_in_a_gap_of_the_tier_are_set_aside_before_the_log_is_replaced(monkeypatch):
    async def steps(story):
        catalog = services_of(story, 2).tiers.service.catalogs[story.replica(2).topic_id, 0]
        end = story.replica(2).high_watermark
        with monkeypatch.context() as patch:
            patch.setattr(catalog, "missing", lambda start, stop: [range(end - 1, end)])
            assert not (await request_election(story)).error_code
        names = story.stage.cluster.members[2].machine.disk.names
        assert [name for name in names.entries(DIRECTORY) if name.startswith("cut.")]

    play(monkeypatch, "follower and tier", steps)
