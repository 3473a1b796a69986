"""A new broker bootstraps a cluster only after every seed has agreed."""

import asyncio
from uuid import UUID

import pytest

from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.voters import Address
from sprawl.cluster.raft.bootstrap import Bootstrap
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.identifiers import text_of
from sprawl_protocol.messages import (
    FetchRequest,
    VoteRequest,
)
from tests.api_errors import raises_code
from tests.cluster.raft.quorum_world import CLUSTER_ID, simulated

FOUNDER, SEED = (PeerIdentity(node_id, text_of(UUID(int=100 + node_id)), CLUSTER_ID) for node_id in (0, 1))


class SeedConnection:
    """Implements `PeerConnections` for one seed that has no cluster either."""

    def __init__(self, identity):
        self.identity = identity
        self.seed = None
        self.dropped_api = None

    async def identity_at(self, host, port):
        return self.identity

    async def request_at(self, host, port, request, **_):
        if type(request) is self.dropped_api:
            raise ClientError("timed out")
        return await (self.seed.vote(request) if isinstance(request, VoteRequest) else self.seed.fetch(request))


@pytest.mark.parametrize("dropped_api", [FetchRequest, VoteRequest])
@simulated
async def test_no_broker_bootstraps_while_a_seed_is_unreachable(_world, dropped_api):
    to_seed = SeedConnection(SEED)
    to_founder = SeedConnection(FOUNDER)
    founder = to_founder.seed = Bootstrap(FOUNDER, [Address("n1", 9092)], to_seed)
    seed = to_seed.seed = Bootstrap(SEED, [Address("n0", 9092)], to_founder)
    to_seed.dropped_api = dropped_api

    founder_decision = asyncio.create_task(founder.should_bootstrap())
    seed_decision = asyncio.create_task(seed.should_bootstrap())
    await asyncio.sleep(5)
    assert not founder_decision.done()

    to_seed.dropped_api = None
    assert await founder_decision
    assert not seed_decision.done()
    seed_decision.cancel()


@pytest.mark.parametrize("handler", [Bootstrap.begin_epoch, Bootstrap.end_epoch, Bootstrap.fetch_snapshot])
@simulated
async def test_broker_without_a_cluster_rejects_requests_that_need_a_log(_world, handler):
    with raises_code(ErrorCode.BROKER_NOT_AVAILABLE):
        await handler(Bootstrap(FOUNDER, [], None), None)
