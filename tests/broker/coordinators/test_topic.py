"""Coordinators fail safely while their topic or their leadership changes."""

import asyncio
from unittest.mock import Mock
from uuid import UUID

from sprawl.broker.groups.records import TOPIC
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.broker.coordinators.writers import NOT_LEADER, journal_of, serving
from tests.broker.groups.fakes import FakeLog, on_virtual_time, settle
from tests.broker.groups.serving import ME, T0, FakeImage, Serving, topic


@on_virtual_time
async def test_coordinator_is_not_available_if_its_topic_is_deleted_right_after_creation():
    class DeletesTopic(Serving):
        async def _create(self, *arguments):
            await super()._create(*arguments)
            self.change()

    async with DeletesTopic(FakeImage(1)) as it:
        with raises_code(ErrorCode.COORDINATOR_NOT_AVAILABLE, TOPIC):
            await it.service.topic.partition_for("g")


@on_virtual_time
async def test_uncertain_leadership_fails_pending_commits_and_reloads_the_state():
    async with Serving(FakeImage(1, topic(TOPIC, 100, [ME]))) as it:
        it.log.gate = asyncio.Event()
        committing = asyncio.create_task(it.commit("g"))
        await settle()
        it.isolation.doubt_began(UUID(int=1), 0)  # another topic
        await settle()
        assert not committing.done()

        it.isolation.doubt_began(UUID(int=100), 0)
        assert await committing is ErrorCode.NOT_COORDINATOR
        await settle()  # the reload waits for the pending write
        it.log.gate.set()
        await settle()
        assert it.service.topic.led.shard(0).committed("g", T0) == 42, "the write was replicated after all"


@on_virtual_time
async def test_writer_writes_no_snapshot_after_losing_leadership():
    log = FakeLog()
    log.stable_offset = Mock(side_effect=NOT_LEADER)
    writer = journal_of(log, snapshot_bytes=1)
    running = serving(writer, {b"k": b"v"})
    await writer.commit([(b"k", b"v")], lambda: None)
    await asyncio.sleep(5)

    log.stable_offset.assert_called_once()
    assert (log.appends, log.load_offsets) == ([1], {})
    assert not running.done()
    running.cancel()
