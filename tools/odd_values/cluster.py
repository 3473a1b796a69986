"""The simulated cluster under test: two brokers with HTTP, logins and ACLs, and the servers that they talk to."""

from __future__ import annotations

import asyncio
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.reporting.http import HttpPage, HttpRequest, status_pages
from sprawl.base.reporting.node_load import LoopUse
from sprawl.base.reporting.service_manager import HealthStatus
from sprawl.base.reporting.status_server import StatusServer
from sprawl.server.features import INSTALLED_FEATURES
from sprawl.server.http_server import HttpServer
from tools.simulate.cluster import OpenNode, SimulatedCluster, SimulatedMember
from tools.simulate.tier import SimulatedTier
from tools.simulated_runtime import Simulation

HTTP_PORT: Final = 9644
USER: Final = "admin"
PASSWORD: Final = "invented-password"
LINK_SOURCE: Final = "source1"
_CONNECT_HOST: Final = "connect"
_CONNECT_PORT: Final = 8083
_START_SECONDS: Final = 120.0
_SETTINGS: Final = {
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": (
        f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'
    ),
    "authorizer.class.name": "StandardAuthorizer",
    "super.users": f"User:{USER}",
    "delegation.token.secret.key": "invented-key-of-delegation-tokens",
    "connection.failed.authentication.delay.ms": "0",
    "sprawl.routing": "any",  # so that a broker forwards a request to the coordinator instead of rejecting it
    "group.initial.rebalance.delay.ms": "0",
    "default.replication.factor": "2",
    "remote.log.storage.system.enable": "true",
    "sprawl.tier.url": "s3://simulated/prefix",
    "sprawl.connect.url": f"http://{_CONNECT_HOST}:{_CONNECT_PORT}",
    "sprawl.http.trusted.proxies": "10.0.0.0/8",  # so that the headers of proxies count
    "sprawl.openid.issuer": "http://127.0.0.1:1",
}


class _KafkaConnectStub:
    def serves(self, path: str) -> bool:
        return True

    async def answer(self, request: HttpRequest) -> HttpPage:
        return HttpPage(200, "application/json", b"{}")


class ClusterUnderTest:
    def __init__(self, world: Simulation) -> None:
        self.world = world
        self._members = SimulatedCluster(world, 2, _SETTINGS, settings_of=_listeners).members.values()
        self._link_source = SimulatedCluster(world, 1, machines="source", cluster_id="c291cmNlLWNsdXN0ZXItaQ")
        self._tier = SimulatedTier()
        self._connect = world.node(_CONNECT_HOST)
        self._running: dict[SimulatedMember, tuple[OpenNode, HttpServer, StatusServer]] = {}

    async def start(self) -> None:
        self._link_source.start()
        stub = StatusServer(self._connect.runtime, {}, _KafkaConnectStub())
        await self._connect.run(stub.start(_CONNECT_HOST, _CONNECT_PORT))
        await self._start_brokers()

    async def restart(self) -> None:
        """Stops all brokers, and starts them from their disks. Raises what a failed stop or start raises."""
        await self.stop()
        for member in self._members:
            member.machine.kill()
            member.machine.boot()
        await self._start_brokers()

    async def stop(self) -> None:
        async with asyncio.timeout(_START_SECONDS):
            for member in reversed(self._members):
                await member.machine.run(self._stop(member))

    @property
    def hosts(self) -> list[str]:
        """Returns the names of the brokers, starting with the active controller's."""
        return [member.name for member in sorted(self._members, key=lambda member: not self._is_controller(member))]

    async def until_brokers_agree(self) -> None:
        """Waits until all brokers have applied the same metadata."""
        nodes = [node for node, _, _ in self._running.values()]
        while len({node.image.offset for node in nodes}) > 1:
            await asyncio.sleep(0.002)

    def failures(self) -> list[str]:
        """Returns the reasons for which brokers have stopped serving."""
        return [f"{member.name}: {node.failure}" for member, (node, _, _) in self._running.items() if node.failure]

    def _is_controller(self, member: SimulatedMember) -> bool:
        services = self._running[member][0].services
        return services is not None and services.quorum.leading

    async def _start_brokers(self) -> None:
        async with asyncio.timeout(_START_SECONDS):
            await asyncio.gather(*(member.machine.run(self._start(member)) for member in self._members))

    async def _start(self, member: SimulatedMember) -> None:
        config, runtime = BrokerConfig.of(member.config), member.machine.runtime
        node = OpenNode(config, runtime, INSTALLED_FEATURES, open_store=self._tier.open)
        node.on_built(node.note_services)
        http = HttpServer(node, config, runtime, LoopUse, {})

        def health() -> HealthStatus:
            return HealthStatus(node.ready, "not ready")

        pages = status_pages(live=health, started=health, ready=health)
        server = StatusServer(runtime, pages, http.front)
        self._running[member] = node, http, server
        http.watch_start(lambda: "starting")
        await node.start()
        await http.start()
        await server.start(member.name, HTTP_PORT)

    async def _stop(self, member: SimulatedMember) -> None:
        node, http, server = self._running[member]
        await server.stop()
        await http.stop()
        await node.stop()


def _listeners(node_id: int) -> dict[str, str]:
    return {"listeners": f"SASL_PLAINTEXT://n{node_id}:9092", "sprawl.http.listener": f"n{node_id}:{HTTP_PORT}"}
