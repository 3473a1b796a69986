"""Forced rebalances and pauses either take effect or report why they failed."""

import pytest

from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.broker.groups.consumer.coordinator import Consumers, member_of
from tests.broker.groups.coordinator.pausing import ALL, Pausing
from tests.broker.groups.fakes import GROUP, Coordinating, on_virtual_time, settle


class PausingConsumers(Pausing, Consumers):
    """Pauses a group of the consumer protocol."""


@on_virtual_time
async def test_unknown_group_cannot_be_described_rebalanced_or_paused():
    async with Pausing() as it:
        with raises_code(ErrorCode.GROUP_ID_NOT_FOUND):
            it.coordinator.any_group(GROUP)
        with raises_code(ErrorCode.GROUP_ID_NOT_FOUND):
            await it.coordinator.rebalance(GROUP, None)
        with raises_code(ErrorCode.GROUP_ID_NOT_FOUND):
            await it.pause()
        assert not it.log.appends


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@on_virtual_time
async def test_member_removal_reports_an_unknown_member_and_a_failed_write(protocol):
    async with Consumers() as it:
        member = await (it.stable() if protocol == "classic" else it.beat("a"))
        with raises_code(ErrorCode.UNKNOWN_MEMBER_ID):
            await it.coordinator.rebalance(GROUP, "unknown")
        assert it.coordinator.listing_of(GROUP).state == "Stable"

        it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        with raises_code(ErrorCode.COORDINATOR_NOT_AVAILABLE):
            await it.coordinator.rebalance(GROUP, member.member_id)


@on_virtual_time
async def test_dry_run_does_not_pause_the_group():
    async with Pausing() as it:
        await it.member(ALL)
        await it.pause(plan=True)
        assert it.pauses.of(GROUP) is None


@on_virtual_time
async def test_pause_survives_a_snapshot():
    async with Pausing() as it:
        await it.paused_member()
        it.log.replace_with(it.led.shard(0).snapshot())
        it.led.reload(0)
        await settle()
        assert it.pauses.of(GROUP).user == "User:ada"


@on_virtual_time
async def test_offset_reset_of_a_consumer_group_requires_revocation_and_rejects_late_commits():
    async with PausingConsumers() as it:
        joined = await it.beat("a")
        await it.pause()
        revoking = await it.beat("a", joined.epoch)
        with raises_code(ErrorCode.NON_EMPTY_GROUP):
            await it.move(3)

        revoked = await it.beat("a", revoking.epoch, owned=frozenset())
        await it.move(3)
        with raises_code(ErrorCode.STALE_MEMBER_EPOCH):
            await it.commit(50, member_of("a", revoked))
        assert await it.committed() == 3


@pytest.mark.parametrize(("by_tool", "resets"), [(False, [9]), (True, [9, 11])])
@on_virtual_time
async def test_repeated_commit_is_no_offset_reset(by_tool, resets):
    def is_reset(offset):
        offsets = {TopicNamePartition("t", 0): CommittedOffset(offset, -1, "", 0)}
        return it.coordinator.describe_external_reset(GROUP, offsets, by_tool=by_tool)

    async with Coordinating() as it:
        await it.commit(10)
        assert list(filter(is_reset, [9, 10, 11])) == resets
