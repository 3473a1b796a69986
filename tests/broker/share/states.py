"""Share coordinators over a log in memory, and a client that asks them as nodes do."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any
from uuid import UUID

from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.client import NotConnectedError
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.share_groups import ShareStateHandlers
from sprawl.broker.share.settings import ShareStateSettings
from sprawl.broker.share.state_client import ShareStateClient
from sprawl.broker.share.state_service import ShareStateCoordinator, ShareStateShard
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Response
from tests import unguarded
from tests.broker.groups.fakes import FakeClock, FakeLog, settle

TOPIC = UUID(int=1000)
NODE = 1


def image_with(partitions: int = 1, epoch: int = 0) -> MetadataImage:
    found = tuple(PartitionImage(index, NODE, epoch, 0, (NODE,), (NODE,)) for index in range(partitions))
    topic = TopicImage("t", TOPIC, found, internal=False)
    return MetadataImage("cluster", topics={"t": topic}, topics_by_id={TOPIC: topic})


class ShareStates:
    """One node that leads the only partition of `__share_group_state`. Its log outlives it."""

    def __init__(self, log: FakeLog | None = None, settings: ShareStateSettings | None = None) -> None:
        chosen = settings or ShareStateSettings()
        self.log = log or FakeLog()
        self.image = image_with()
        self.leader: int | None = NODE
        self.refuses: list[ApiError | NotConnectedError] = []
        """Each refuses one request."""
        self.requests: list[Any] = []
        self.latency: Callable[[], float] = lambda: 0.0
        """Returns the seconds until an answer arrives."""
        clock = FakeClock()
        self.led = unguarded.led_partitions(
            chosen.topic, self.log, lambda writer: ShareStateShard(writer, clock.wall_ms), lambda: 1
        )
        self.coordinator = ShareStateCoordinator(self.led, lambda: self.image, chosen.write_timeout_ms)
        self._routes = ShareStateHandlers(self.coordinator, AllowAll()).routes()
        self.client = ShareStateClient(self, self._ask)

    async def __aenter__(self) -> ShareStates:
        self.led.start()
        self.led.lead(0, self.log.epoch)
        await settle()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.led.stop()

    def leader_of(self, key: str) -> int | None:
        return self.leader

    async def ensure_topic(self) -> None:
        self.leader = NODE

    async def _ask(self, node_id: int, request: Any, channel: str) -> Response:
        assert node_id == NODE
        self.requests.append(request)
        if self.refuses:
            raise self.refuses.pop(0)
        peer = PeerIdentity(NODE, "", "")
        context = RequestContext(type(request).MAX_VERSION, "node", "", ANONYMOUS, "", 0, peer=peer)
        answer: Any = self._routes[type(request).API_KEY](context, request)
        response = await answer
        assert isinstance(response, Response)
        if latency := self.latency():
            await asyncio.sleep(latency)
        return response
