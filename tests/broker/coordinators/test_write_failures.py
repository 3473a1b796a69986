"""An unencodable record fails only its own request. After any other failed write, the coordinator reloads."""

import asyncio
from contextlib import nullcontext
from uuid import UUID

import pytest

from sprawl.broker.groups.coordinator.coordinator_shard import Committer
from sprawl.broker.groups.offsets import CommittedOffset
from sprawl.broker.groups.records import TOPIC
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.unencodable import UnencodableError
from tests.api_errors import raises_code
from tests.broker.groups.fakes import on_virtual_time
from tests.broker.groups.serving import ME, T0, FakeImage, Serving, topic
from tests.broker.transactions.fakes import TransactionCoordinating
from tools.simulate.planting import Mutant, planted


def group_coordinator():
    return Serving(FakeImage(1, topic(TOPIC, 100, [ME]), topic("t", 1, [ME])))


@pytest.mark.parametrize(
    ("metadata", "fact"), [("half \ud83d", "U+D83D"), ("x" * 40_000, "32767")], ids=["surrogate", "long"]
)
@pytest.mark.parametrize("is_built_in_turn", [False, True])
@on_virtual_time
async def test_unencodable_offset_does_not_reload_the_group_coordinator(metadata, fact, is_built_in_turn):
    async with group_coordinator() as serving:
        shard = serving.service.topic.led.shard(0)
        shard.consumers.is_changing = lambda _: is_built_in_turn
        offsets = {T0: CommittedOffset(7, -1, metadata, 0, topic_id=UUID(int=1))}
        with raises_code(ErrorCode.INVALID_REQUEST, fact):
            await shard.commit("mine", Committer(), offsets, ErrorCode.ILLEGAL_GENERATION).wait()
        assert await serving.commit("theirs") is ErrorCode.NONE
        assert serving.service.topic.led.shard(0) is shard
        assert shard.committed("mine", T0) is None


@on_virtual_time
async def test_unencodable_transactional_id_leaves_no_state():
    async with TransactionCoordinating() as coordinating:
        shard = coordinating.led.shard(0)
        with pytest.raises(UnencodableError):
            await shard.init_producer_id("x" * 40_000, 1000, None)
        await shard.init_producer_id("other", 1000, None)
        assert list(shard._machines) == ["other"]


NO_RELOAD = Mutant(
    "", "sprawl.broker.coordinators.writer:CoordinatorWriter._append_directly", "self._bug = bug", "raise"
)
RELOADS_TOO_EARLY = Mutant("", "sprawl.broker.coordinators.led_partitions:LedPartitions._serve", "attempt > 0", "False")


@pytest.mark.parametrize("bug", [None, NO_RELOAD, RELOADS_TOO_EARLY], ids=["correct", "no reload", "early reload"])
@on_virtual_time
async def test_state_matches_the_log_after_an_append_that_raised_and_committed_late(bug):
    with planted(bug) if bug else nullcontext():
        async with group_coordinator() as serving:
            log, replicated = serving.log, asyncio.Event()

            async def replicate_slowly():
                del log._through_the_gate
                await replicated.wait()

            def raise_after_append(*arguments, **options):
                del log.put
                log._through_the_gate = replicate_slowly
                log.put(*arguments, **options)
                raise RuntimeError("a bug")

            log.put = raise_after_append
            (outcome,) = await asyncio.gather(serving.commit("mine"), return_exceptions=True)
            assert outcome is not ErrorCode.NONE
            await asyncio.sleep(5)
            replicated.set()
            await asyncio.sleep(1)
            assert len(log.partitions[0]) == 1
            assert serving.service.topic.led.shard(0).committed("mine", T0) == (None if bug else 42)
