"""Connections between nodes, over a simulated network and real listeners: admission, and lost connections."""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import Principal
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import LoginDelays
from sprawl.base.security.peers import MECHANISM, PeerIdentity
from sprawl.base.wire.admission import Admission, ConnectionLimits, Unlimited
from sprawl.base.wire.client import ClientError, ConnectionLostError, KafkaClient, NotConnectedError, TimedOutError
from sprawl.base.wire.dispatch import Dispatcher, Handler, RequestContext
from sprawl.base.wire.listener import KafkaListener
from sprawl.base.wire.memory import RequestMemory, ResponseMemory
from sprawl.base.wire.peers import (
    AUTH_FAILURE_BACKOFF,
    CONNECT_SECONDS,
    RECONNECT_BACKOFF,
    PeerConnections,
    PeerRefusedError,
    _Channel,
)
from sprawl.broker.handlers.api import Callers, for_callers
from sprawl.broker.handlers.api_versions import ApiVersionsHandlers
from sprawl.broker.handlers.login import LoginHandlers
from sprawl.broker.handlers.node_logins import NodeLogins
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.services import APIS, UNAUTHENTICATED
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    BrokerHeartbeatRequest,
    BrokerHeartbeatResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
    VoteRequest,
    VoteResponse,
)
from tools.simulated_runtime import SimulatedNode, SimulatedRuntime, Simulation

PORT = 9092
SECRET = bytes(range(32))
CLUSTER = "MkU3OEVBNTcwNTJENDM2Qk"


def identity(node_id: int, cluster_id: str = CLUSTER) -> PeerIdentity:
    return PeerIdentity(node_id, f"directory-{node_id}", cluster_id)


class Rules(Unlimited):
    def __init__(self) -> None:
        self.total = self.per_address = math.inf

    def max_per_address(self, _: str) -> float:
        return self.per_address


class Server:
    """A node as others see it: it answers heartbeats, at once or when it is let."""

    def __init__(self, runtime: SimulatedRuntime, me: PeerIdentity, *, closed: bool = False) -> None:
        self.seen: list[RequestContext] = []
        self.rules = Rules()
        self.asked: list[int] = []
        self.let_go = asyncio.Event()
        self.let_go.set()
        self.routes: dict[ApiKey, Handler] = {
            **LoginHandlers(
                [NodeLogins(me, ClusterSecrets(SECRET), runtime, "PLAINTEXT")], runtime.clock, LoginDelays(0.1)
            ).routes(),
            **ApiVersionsHandlers(lambda _: self.routes, lambda: MetadataImage(CLUSTER), me.node_id).routes(),
            ApiKey.HEARTBEAT: self.heartbeat,
            ApiKey.VOTE: for_callers(APIS[ApiKey.VOTE], self.vote),
        }
        self.dispatcher = Dispatcher(self.routes, closed=closed, unauthenticated=UNAUTHENTICATED)
        self.listener = KafkaListener(
            "PLAINTEXT",
            "0.0.0.0",
            PORT,
            network=runtime.network,
            clock=runtime.clock,
            dispatcher=self.dispatcher,
            limits=ConnectionLimits(),
            memory=RequestMemory(1 << 20),
            response_memory=ResponseMemory(1 << 20),
            ids=itertools.count(1),
            admission=Admission(lambda: self.rules),
        )

    async def start(self) -> None:
        await self.listener.open()
        self.listener.serve()

    async def heartbeat(self, context: RequestContext, request: HeartbeatRequest) -> HeartbeatResponse:
        self.asked.append(request.generation_id)
        if request.group_id == "slow":
            await self.let_go.wait()
        return HeartbeatResponse(throttle_time_ms=request.generation_id)

    def vote(self, context: RequestContext, request: VoteRequest) -> VoteResponse:
        self.seen.append(context)
        return VoteResponse()


class World:
    """Node `two` serves; node `one` connects to it."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.one = simulation.node("one")
        self.two = simulation.node("two")
        self.addresses: dict[int, tuple[str, int]] = {2: ("two", PORT)}

    async def serve(self, node: SimulatedNode | None = None, me: PeerIdentity | None = None, **options: bool) -> Server:
        where = self.two if node is None else node

        async def start() -> Server:
            server = Server(where.runtime, identity(2) if me is None else me, **options)
            await server.start()
            return server

        return await where.run(start())

    @asynccontextmanager
    async def peers(self, me: PeerIdentity | None = None, secret: bytes = SECRET) -> AsyncIterator[PeerConnections]:
        peers = PeerConnections(
            self.one.runtime, identity(1) if me is None else me, ClusterSecrets(secret), self.addresses.get
        )
        try:
            yield peers
        finally:
            await peers.close()


def play(story: Any) -> None:
    with Simulation(7) as simulation:
        world = World(simulation)
        simulation.run(story(world), on=world.one)


async def beat(
    peers: PeerConnections, number: int = 1, *, slow: bool = False, channel: str = "", timeout: float = 30.0
) -> int:
    request = HeartbeatRequest(group_id="slow" if slow else "", generation_id=number)
    answer = await peers.request(2, request, expect=HeartbeatResponse, timeout=timeout, channel=channel)
    return answer.throttle_time_ms


async def failure(work: Coroutine[Any, Any, object]) -> ClientError:
    with pytest.raises(ClientError) as caught:
        await work
    return caught.value


def test_peers_are_exempt_from_connection_limits() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        client = await KafkaClient(world.one.runtime).connect("two", PORT)
        server.rules.per_address = 1
        assert isinstance(await failure(KafkaClient(world.one.runtime).connect("two", PORT)), ConnectionLostError)
        async with world.peers() as peers:
            assert await beat(peers, 5) == 5
        server.rules.per_address = server.rules.total = 1
        async with world.peers() as peers:
            assert await beat(peers, 5) == 5
        assert client.connected
        await client.close()

    play(story)


def test_authenticated_peer_can_call_inter_broker_apis() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        async with world.peers() as peers:
            await peers.request(2, VoteRequest(cluster_id=CLUSTER), expect=VoteResponse, timeout=1)
            (context,) = server.seen
            assert context.peer == identity(1)
            assert context.principal == Principal("Node", "1")
            assert await peers.identity_at("two", PORT) == identity(2)

    play(story)


def test_a_joining_node_learns_the_cluster_from_a_seed() -> None:
    async def story(world: World) -> None:
        await world.serve()
        async with world.peers(identity(1, cluster_id="")) as peers:
            assert (await peers.identity_at("two", PORT)).cluster_id == CLUSTER
            request = HeartbeatRequest(generation_id=4)
            answer = await peers.request_at("two", PORT, request, expect=HeartbeatResponse, timeout=1)
            assert answer.throttle_time_ms == 4

    play(story)


@pytest.mark.parametrize(
    ("me", "secret", "reason"),
    [
        (identity(1), bytes(32), "broker 2 and broker 1 have different cluster secrets"),
        (identity(1, "another"), SECRET, f"broker 2 belongs to cluster {CLUSTER}, broker 1 to cluster another"),
        (identity(2), SECRET, "broker 2 connected to itself"),
        (PeerIdentity(2, "elsewhere", CLUSTER), SECRET, "two brokers have node.id 2"),
    ],
    ids=["secret", "cluster", "itself", "id"],
)
def test_peer_authentication_failure_is_reported_on_both_sides(
    me: PeerIdentity, secret: bytes, reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def story(world: World) -> None:
        await world.serve()
        async with world.peers(me, secret) as peers:
            refused = await failure(beat(peers))
            assert isinstance(refused, PeerRefusedError)
            assert refused.not_done
            assert reason in str(refused)

    caplog.set_level(logging.WARNING)
    play(story)
    (line,) = [record.getMessage() for record in caplog.records if "authentication from" in record.getMessage()]
    assert " failed: " in line


def test_repeated_peer_authentication_failures_are_rate_limited_in_the_log(caplog: pytest.LogCaptureFixture) -> None:
    async def story(world: World) -> None:
        await world.serve()
        for number in range(20):
            async with world.peers(identity(10 + number), bytes(32)) as peers:
                await failure(beat(peers))
        await asyncio.sleep(60)
        async with world.peers(secret=bytes(32)) as peers:
            await failure(beat(peers))

    caplog.set_level(logging.WARNING)
    play(story)
    lines = [record.getMessage() for record in caplog.records]
    assert len(lines) == 2, lines


def test_peer_with_an_unexpected_broker_id_is_rejected() -> None:
    async def story(world: World) -> None:
        server = await world.serve(me=identity(3))
        async with world.peers() as peers:
            refused = await failure(beat(peers))
            assert isinstance(refused, PeerRefusedError)
            assert "belongs to broker 3" in str(refused)
            assert server.asked == []

    play(story)


def test_clients_cannot_use_or_see_peer_apis() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        client = await KafkaClient(world.one.runtime).connect("two", PORT)
        assert not {key for key, each in APIS.items() if each.callers is Callers.NODES} & client.versions.keys()
        assert ApiKey.SASL_HANDSHAKE in client.versions
        assert ApiKey.HEARTBEAT in client.versions
        answer = await client.request(VoteRequest(), VoteRequest.MAX_VERSION, expect=VoteResponse)
        assert answer.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        assert server.seen == []
        await client.close()

    play(story)


def test_sasl_on_a_plaintext_listener_returns_illegal_sasl_state() -> None:
    async def story(world: World) -> None:
        await world.serve()
        client = await KafkaClient(world.one.runtime).connect("two", PORT)
        plain = await client.request(SaslHandshakeRequest(mechanism="PLAIN"), 1, expect=SaslHandshakeResponse)
        assert (plain.error_code, plain.mechanisms) == (ErrorCode.ILLEGAL_SASL_STATE, [])
        early = await client.request(SaslAuthenticateRequest(auth_bytes=b"x"), 2, expect=SaslAuthenticateResponse)
        assert early.error_code == ErrorCode.ILLEGAL_SASL_STATE
        await client.close()

    play(story)


def test_failed_peer_authentication_grants_no_peer_permissions(caplog: pytest.LogCaptureFixture) -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        client = await KafkaClient(world.one.runtime).connect("two", PORT)
        for garbage in (b"", b"\xff" * 90, bytes(100_000)):
            begun = await client.request(SaslHandshakeRequest(mechanism=MECHANISM), 1, expect=SaslHandshakeResponse)
            assert begun.error_code == ErrorCode.NONE
            said = SaslAuthenticateRequest(auth_bytes=garbage)
            answer = await client.request(said, 2, expect=SaslAuthenticateResponse)
            assert answer.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
            again = await client.request(said, 2, expect=SaslAuthenticateResponse)
            assert again.error_code == ErrorCode.ILLEGAL_SASL_STATE
        vote = await client.request(VoteRequest(), VoteRequest.MAX_VERSION, expect=VoteResponse)
        assert vote.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        assert server.seen == []
        await client.close()

    play(story)


def test_starting_node_serves_peers_and_holds_client_requests() -> None:
    async def story(world: World) -> None:
        server = await world.serve(closed=True)
        async with world.peers() as peers:
            assert await beat(peers, 1) == 1
            client = KafkaClient(world.one.runtime)

            async def ask() -> HeartbeatResponse:
                await client.connect("two", PORT)
                return await client.request(HeartbeatRequest(generation_id=2), expect=HeartbeatResponse)

            waiting = asyncio.create_task(ask())
            await asyncio.sleep(1)
            assert not waiting.done()
            server.dispatcher.open()
            assert (await waiting).throttle_time_ms == 2
            await client.close()

    play(story)


def test_peer_can_retry_on_the_same_connection_after_broker_not_available() -> None:
    async def story(world: World) -> None:
        server = await world.serve(closed=True)
        async with world.peers() as peers:
            request = BrokerHeartbeatRequest()
            early = await peers.request(2, request, expect=BrokerHeartbeatResponse, timeout=1)
            assert early.error_code == ErrorCode.BROKER_NOT_AVAILABLE
            server.routes[ApiKey.BROKER_HEARTBEAT] = lambda context, request: BrokerHeartbeatResponse(is_fenced=False)
            answer = await peers.request(2, request, expect=BrokerHeartbeatResponse, timeout=1)
            assert answer.error_code == ErrorCode.NONE
            assert server.listener.connections == 1

    play(story)


def test_requests_on_one_channel_share_a_connection_and_keep_their_order() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        async with world.peers() as peers:
            numbers = list(range(50))
            assert await asyncio.gather(*(beat(peers, number) for number in numbers)) == numbers
            assert server.asked == numbers
            assert server.listener.connections == 1

    play(story)


async def test_peer_requests_keep_order_while_connecting() -> None:
    async def connect(address: tuple[str, int]) -> Any:
        return SimpleNamespace(client=SimpleNamespace(connected=True), address=address)

    async def ask(number: int) -> None:
        if channel.ready(("two", PORT)) is None:
            await channel.connected(("two", PORT))
        order.append(number)
        if number == 0:
            later.append(asyncio.create_task(ask(4)))

    order: list[int] = []
    later: list[asyncio.Task[None]] = []
    channel = _Channel(RealRuntime().clock, connect)
    await asyncio.gather(*(ask(number) for number in range(4)))
    await asyncio.gather(*later)
    assert order == [0, 1, 2, 3, 4]


def test_pending_peer_request_does_not_block_other_lanes() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        server.let_go.clear()
        async with world.peers() as peers:
            poll = asyncio.create_task(beat(peers, 1, slow=True, channel="fetch"))
            behind = asyncio.create_task(beat(peers, 2, channel="fetch"))
            await asyncio.sleep(1)
            assert await beat(peers, 3, timeout=5) == 3
            assert not poll.done()
            assert not behind.done()
            server.let_go.set()
            assert [await poll, await behind] == [1, 2]

    play(story)


def test_peer_crash_leaves_the_request_outcome_unknown_and_restart_reconnects() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        server.let_go.clear()
        async with world.peers() as peers:
            lost = asyncio.create_task(beat(peers, 1, slow=True))
            await asyncio.sleep(1)
            world.two.kill()
            problem = await failure(await_(lost))
            assert isinstance(problem, ConnectionLostError)
            assert not problem.not_done
            assert (await failure(beat(peers, 2))).not_done
            world.two.boot()
            await world.serve()
            await asyncio.sleep(RECONNECT_BACKOFF)
            assert await beat(peers, 3) == 3

    play(story)


def test_failed_peer_connection_is_retried_only_after_cool_down() -> None:
    async def story(world: World) -> None:
        async with world.peers() as peers:
            await failure(beat(peers))
            server = await world.serve()
            problem = await failure(beat(peers))
            assert isinstance(problem, NotConnectedError)
            assert server.asked == []
            await asyncio.sleep(RECONNECT_BACKOFF)
            assert await beat(peers, 2) == 2

    play(story)


def test_authentication_failure_backs_off_longer_than_connection_failure() -> None:
    async def story(world: World) -> None:
        await world.serve(me=identity(3))
        async with world.peers() as peers:
            await failure(beat(peers))
            world.two.kill()
            world.two.boot()
            await world.serve()
            await asyncio.sleep(RECONNECT_BACKOFF)
            assert isinstance(await failure(beat(peers)), PeerRefusedError)
            await asyncio.sleep(AUTH_FAILURE_BACKOFF)
            assert await beat(peers, 2) == 2

    play(story)


def test_peer_connection_follows_an_address_change() -> None:
    async def story(world: World) -> None:
        old = await world.serve()
        moved = world.simulation.node("elsewhere")
        new = await world.serve(moved)
        async with world.peers() as peers:
            await beat(peers, 1)
            world.addresses[2] = ("elsewhere", PORT)
            assert await beat(peers, 2) == 2
            assert old.asked == [1]
            assert new.asked == [2]
            await asyncio.sleep(1)
            assert old.listener.connections == 0

    play(story)


def test_request_to_a_peer_without_an_address_fails_unsent() -> None:
    async def story(world: World) -> None:
        del world.addresses[2]
        async with world.peers() as peers:
            assert (await failure(beat(peers))).not_done

    play(story)


def test_peer_request_timeout_closes_connection_and_next_request_reconnects() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        server.let_go.clear()
        async with world.peers() as peers:
            problem = await failure(beat(peers, 1, slow=True, timeout=3))
            assert isinstance(problem, TimedOutError)
            assert not problem.not_done
            assert await beat(peers, 2) == 2

    play(story)


def test_peer_connection_attempt_outlives_its_first_request() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        async with world.peers() as peers:
            impatient = await failure(beat(peers, 1, timeout=0.0001))
            assert isinstance(impatient, NotConnectedError)
            await peers.request(2, VoteRequest(cluster_id=CLUSTER), expect=VoteResponse, timeout=1)
            assert server.asked == []
            assert [context.connection_id for context in server.seen] == [1], "the first attempt's connection"

    play(story)


def test_a_node_that_cannot_be_reached_fails_within_the_time_for_connecting() -> None:
    async def story(world: World) -> None:
        await world.serve()
        world.simulation.links.block("one", "two")
        async with world.peers() as peers:
            began = world.simulation.now
            assert (await failure(beat(peers))).not_done
            assert world.simulation.now - began == pytest.approx(CONNECT_SECONDS, rel=0.01)
            world.simulation.links.heal()
            await asyncio.sleep(RECONNECT_BACKOFF)
            assert await beat(peers, 2) == 2

    play(story)


def test_dropping_peer_fails_pending_requests_and_next_request_reconnects() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        server.let_go.clear()
        async with world.peers() as peers:
            lost = asyncio.create_task(beat(peers, 1, slow=True))
            await asyncio.sleep(1)
            peers.drop(2)
            assert isinstance(await failure(await_(lost)), ConnectionLostError)
            assert await beat(peers, 2) == 2

    play(story)


def test_closing_peer_connections_fails_pending_requests() -> None:
    async def story(world: World) -> None:
        server = await world.serve()
        server.let_go.clear()
        world.addresses[3] = ("unreachable", PORT)
        world.simulation.node("unreachable")
        world.simulation.links.block("one", "unreachable")
        async with world.peers() as peers:
            asked = asyncio.create_task(beat(peers, 1, slow=True))
            connecting = asyncio.create_task(peers.request(3, HeartbeatRequest(), expect=HeartbeatResponse, timeout=30))
            await asyncio.sleep(1)
            began = world.simulation.now
            await peers.close()
            assert world.simulation.now - began < 0.1
            assert isinstance(await failure(await_(asked)), ConnectionLostError)
            assert (await failure(await_(connecting))).not_done
            assert (await failure(beat(peers))).not_done
            await asyncio.sleep(1)
            assert server.listener.connections == 0

    play(story)


async def await_(task: asyncio.Task[Any]) -> object:
    return await task
