"""A node that is not the controller creates topics."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

from sprawl.cluster.controller import controller_client
from sprawl.cluster.controller.controller_client import AnyController
from sprawl.cluster.controller.topic_changes import WantedTopic
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import CreateTopicsResponse
from tests.cluster.controller.images import IMAGE


async def test_topic_that_is_deleted_before_this_node_sees_it_is_not_awaited_for_ever(monkeypatch):
    monkeypatch.setattr(controller_client, "_CHANGE_TIMEOUT", 0.01)
    quorum = SimpleNamespace(leading=False, image=IMAGE, until=lambda _: asyncio.Event().wait())
    client = SimpleNamespace(ask=AsyncMock(return_value=CreateTopicsResponse()))
    (outcome,) = await AnyController(quorum, None, client).create_topics([WantedTopic("fleeting", 1, 1)])
    assert outcome.code is ErrorCode.REQUEST_TIMED_OUT
