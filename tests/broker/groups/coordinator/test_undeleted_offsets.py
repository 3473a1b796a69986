"""A consumer of an undeleted topic gets its committed offset or a retriable error, and never an offset reset."""

from dataclasses import replace
from uuid import UUID

import pytest

from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.broker.groups.consumer.members import image_of
from tests.broker.groups.fakes import Coordinating, on_virtual_time, settle
from tests.broker.soft_deletion import soft_deleted, with_only

TOPIC = image_of({"t": 1}).topics["t"]
RENAMED = replace(TOPIC, name="restored")


@pytest.mark.parametrize("first_save_fails", [False, True])
@on_virtual_time
async def test_offset_fetch_is_retried_until_the_undelete_completes(first_save_fails):
    async with Coordinating() as it:
        await it.commit(42, topic_id=TOPIC.id)
        it.image = soft_deleted(it.image, TOPIC)
        if first_save_fails:
            it.log.refuses = [ApiError(ErrorCode.NOT_ENOUGH_REPLICAS, "one left")]
        await it.coordinator.forget_topics({"t": TOPIC.id})
        assert await it.committed() is None
        it.log.replace_with(it.led.shard(0).snapshot())
        it.led.reload(0)
        await settle()

        it.image = soft_deleted(it.image, TOPIC, is_undeleting=True)
        with raises_code(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "topic t"):
            await it.committed()
        it.image = with_only(it.image, TOPIC)
        assert await it.committed() == 42


@pytest.mark.parametrize(("commit", "expected"), [(True, 50), (False, 42)])
@on_virtual_time
async def test_offset_fetch_of_a_renamed_topic_is_retried_until_its_transaction_ends(commit, expected):
    async with Coordinating() as it:
        await it.commit(42, topic_id=TOPIC.id)
        await it.commit_in_transaction(50, topic_id=TOPIC.id)
        it.image = with_only(it.image, RENAMED)
        with raises_code(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS):
            await it.committed(topic="restored")
        await it.end_transaction(commit=commit)
        assert await it.committed(topic="restored") == expected


@on_virtual_time
async def test_commit_to_a_recreated_topic_preserves_the_offset_of_the_deleted_one():
    recreated = replace(TOPIC, id=UUID(int=9999))
    async with Coordinating() as it:
        await it.commit(42, topic_id=TOPIC.id)
        it.image = soft_deleted(it.image, TOPIC)
        await it.commit(1, topic_id=recreated.id)
        it.image = with_only(it.image, recreated, RENAMED)
        assert (await it.committed(), await it.committed(topic="restored")) == (1, 42)
