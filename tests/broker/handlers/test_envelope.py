"""Client requests that another node forwards in an Envelope."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any, cast

from sprawl.base.security.access import Principal
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.forwarder import EnvelopeHandlers, opened, sealed
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.messages import HeartbeatRequest, HeartbeatResponse


class StartingQuorum:
    def __init__(self) -> None:
        self.image = MetadataImage("cluster")
        self._committed = asyncio.Event()

    async def until(self, holds: Callable[[MetadataImage], bool]) -> None:
        assert not holds(self.image)
        await self._committed.wait()
        assert holds(self.image)

    def commit(self) -> None:
        self.image = replace(self.image, offset=7)
        self._committed.set()


async def test_starting_node_holds_a_forwarded_request_until_it_has_metadata() -> None:
    quorum, seen = StartingQuorum(), []

    def heartbeat(_: RequestContext, request: HeartbeatRequest) -> HeartbeatResponse:
        seen.append(quorum.image.offset)
        return HeartbeatResponse()

    handlers = EnvelopeHandlers({ApiKey.HEARTBEAT: heartbeat}, cast("Any", None), cast("Any", quorum))
    context = RequestContext(4, "", "127.0.0.1", Principal("User", "alice"), "PLAINTEXT", 0)
    request = HeartbeatRequest(group_id="workers", generation_id=1, member_id="one")
    answered = asyncio.ensure_future(handlers.envelope(context, sealed(context, request)))
    await asyncio.sleep(0)
    assert not seen
    quorum.commit()
    assert opened(request, 4, await answered) == HeartbeatResponse()
    assert seen == [7]
