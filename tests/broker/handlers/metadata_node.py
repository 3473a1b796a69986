"""The handlers of topics, settings and metadata on a node's real quorum, on a simulated machine."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any

from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.dispatch import Handler
from sprawl.broker.handlers.api_versions import ApiVersionsHandlers
from sprawl.broker.handlers.cluster import ClusterHandlers
from sprawl.broker.handlers.configs import ConfigHandlers
from sprawl.broker.handlers.log_dirs import LogDirHandlers
from sprawl.broker.handlers.metadata import MetadataHandlers
from sprawl.broker.handlers.reassignments import ReassignmentHandlers
from sprawl.broker.quotas.client_quotas import ClientQuotas, MutationQuota
from sprawl.broker.quotas.rates import Windows
from sprawl.broker.routing.endpoints import Endpoints
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl_protocol.api import ApiKey
from sprawl_protocol.message import Request
from tests import unguarded
from tests.broker.handlers.wired import Denying, call_handler
from tests.cluster.controller.world import Member, start
from tools.simulated_runtime import Simulation


@dataclass(slots=True)
class Served:
    """Asks the handlers as a client would, through bytes."""

    member: Member
    routes: dict[ApiKey, Handler]
    access: Denying
    settled: list[int] = field(default_factory=list)
    peer: PeerIdentity | None = None
    """The node that asks, if it is none of the clients."""
    quotas: ClientQuotas = field(default_factory=lambda: ClientQuotas(Windows(), Windows()))

    async def ask(self, request: Request, version: int | None = None) -> Any:
        number = request.MAX_VERSION if version is None else version
        return await call_handler(self.routes[request.API_KEY], request, number, peer=self.peer)


def serve(
    test: Callable[[Served], Coroutine[Any, Any, None]],
    given: dict[str, str] | None = None,
    seed: int = 1,
    *,
    endpoints: Callable[[Served], Endpoints] | None = None,
) -> None:
    """Run `test` against a node's handlers; `endpoints` tells what addresses clients are told, if not those of the
    image."""

    async def main() -> None:
        member = await start(node.runtime, given=given)
        quorum, access = member.quorum, Denying()
        served = Served(member, {}, access)

        async def settled(offset: int) -> None:
            served.settled.append(offset)

        told = Endpoints(lambda: quorum.image) if endpoints is None else endpoints(served)
        config = member.settings.static
        mutations = MutationQuota(served.quotas, node.runtime.clock)
        families = (
            unguarded.topic_handlers(
                member.controller, lambda: quorum.image, member.settings, access, settled, mutations
            ),
            ConfigHandlers(member.controller, lambda: quorum.image, member.settings, access),
            MetadataHandlers(member.controller, quorum, config, told, access, settled, mutations),
            ClusterHandlers(quorum, member.controller, told, access),
            LogDirHandlers(member.manager, lambda: quorum.image, node.runtime.files, access),
            ReassignmentHandlers(member.controller, lambda: quorum.image, access, NodeCalls(quorum, None, None)),
            ApiVersionsHandlers(lambda _: served.routes, lambda: quorum.image, quorum.node_id),
        )
        for family in families:
            served.routes.update(family.routes())
        await test(served)
        await member.stop()

    with Simulation(seed) as world:
        node = world.node("a")
        world.run(main(), on=node)
