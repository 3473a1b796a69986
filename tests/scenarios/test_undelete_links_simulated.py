"""A promoted topic that is deleted while its link exists."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.deleted_topics import PURGE_TOPIC, UNDELETE_TOPIC, UndeleteQuery
from sprawl.base.security.access import ANONYMOUS
from sprawl.cluster.calls.node_calls import CallUser
from sprawl.cluster.metadata.mirrors import MirrorState
from sprawl.features.links.changes import linked_topic
from sprawl_protocol.messages import DeleteTopicsRequest
from tests.features.links.pair import NOW, Pair, run_linked_pair
from tools.simulate.clients import TOPIC
from tools.simulate.link_incidents import eventually
from tools.simulate.links import log_bounds

KEEPING = {"sprawl.deleted.topic.retention.ms": "86400000"}


async def order(pair: Pair, method: NodeCall, **fields):
    member = pair.copy.up[0]
    calls = member.node.services.metadata.calls
    return await member.machine.run(
        calls.ask_controller(method, UndeleteQuery(topic=TOPIC, **fields), CallUser(ANONYMOUS))
    )


def image(pair: Pair):
    return pair.copy.up[0].node.services.image()


async def delete_promoted_topic(pair: Pair) -> None:
    """Leaves five records at the source, and eight among the deleted."""
    await pair.write(pair.at_source, 5)
    await pair.follow()
    await pair.until((0, 5))
    await pair.ask("promote", **NOW)
    await pair.write(pair.at_copy, 3)
    await (await pair.at_copy.any()).request(DeleteTopicsRequest(topic_names=[TOPIC], timeout_ms=5000), 5)
    await asyncio.sleep(15)
    assert TOPIC not in image(pair).topics


@pytest.mark.parametrize(("name", "state"), [(TOPIC, MirrorState.PROMOTED), ("saved", MirrorState.ORDINARY)])
def test_promoted_topic_comes_back_with_the_records_that_its_source_lacks(name, state) -> None:
    async def story(pair: Pair) -> None:
        await delete_promoted_topic(pair)
        await order(pair, UNDELETE_TOPIC, new_name=name)
        await asyncio.sleep(15)
        assert await eventually("offsets", lambda: log_bounds(pair.at_copy, name, 0)) == (0, 8)
        assert linked_topic(image(pair), name).state is state
        assert not (await pair.ask("describe"))["problem"]
        await pair.put(pair.at_copy, b"more", name)

    run_linked_pair(story, KEEPING)


def test_promoted_topic_comes_back_as_an_ordinary_one_after_its_link_is_gone() -> None:
    async def story(pair: Pair) -> None:
        await delete_promoted_topic(pair)
        await pair.ask("delete", force=True)
        await order(pair, UNDELETE_TOPIC)
        await pair.until((0, 8))
        assert linked_topic(image(pair), TOPIC).state is MirrorState.ORDINARY

    run_linked_pair(story, KEEPING)


def test_link_copies_a_promoted_topic_again_after_its_purge() -> None:
    async def story(pair: Pair) -> None:
        await delete_promoted_topic(pair)
        await order(pair, PURGE_TOPIC)
        await pair.until((0, 5))
        assert linked_topic(image(pair), TOPIC).state is MirrorState.FOLLOWING

    run_linked_pair(story, KEEPING)
