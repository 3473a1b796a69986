"""Metadata quorums without brokers, on simulated hosts. Requests are direct calls whose responses tests can modify."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import establish
from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.addresses import AddressBook
from sprawl.cluster.metadata.image import METADATA_TOPIC, METADATA_TOPIC_ID
from sprawl.cluster.metadata.records import TopicRecord
from sprawl.cluster.metadata.voters import Address
from sprawl.cluster.raft.metadata_log import MetadataLog, metadata_topic_config
from sprawl.cluster.raft.quorum import MetadataQuorum, QuorumDependencies
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl_protocol import messages
from sprawl_protocol.errors import ApiError
from sprawl_protocol.identifiers import new_uuid, text_of
from tests.cluster.controller.world import DIRECTORY, METADATA_DIRECTORY, NEVER
from tools.harness.waiting import eventually
from tools.simulated_runtime import Simulation

CLUSTER_ID = text_of(UUID(int=1 << 100))


class QuorumHost:
    def __init__(self, world: QuorumWorld, node_id: int) -> None:
        self.world = world
        self.id = node_id
        self.node = world.simulation.node(f"n{node_id}")
        self.disk = self.node.disk
        self.is_isolated = False
        self.rewrites: dict[type, Callable[[Any], None]] = {}
        """Functions that modify the responses that this host receives, by response type."""

    async def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Calls a function on this host's event loop, and awaits its result if necessary."""

        async def run() -> Any:
            result = function(*arguments)
            return await result if inspect.isawaitable(result) else result

        return await self.node.run(run())

    async def open(self) -> None:
        """Opens the log without starting the quorum. Host 0 bootstraps the cluster."""
        await self.call(self._open)

    async def _open(self) -> None:
        runtime = self.node.runtime
        runtime.files.make_dirs(DIRECTORY)
        self.state = runtime.open_state(f"{DIRECTORY}/node.sqlite")
        identity = establish(self.state, runtime, node_id=self.id, cluster_id=CLUSTER_ID)
        self._logs = LogManager(
            runtime, DIRECTORY, StorageSettings(1 << 20, 0, 300_000, 86_400_000), power_failed=False
        )
        await self._logs.start()
        log = await self._logs.open(METADATA_TOPIC_ID, METADATA_TOPIC, 0, metadata_topic_config(BrokerConfig()))
        self.log = MetadataLog(log, METADATA_DIRECTORY, runtime, CLUSTER_ID)

        addresses = AddressBook(self.id)
        addresses.learn(0, Address("n0", 9092))
        dependencies = QuorumDependencies(self, addresses, lambda: None, runtime.rng, joining=self.id != 0)
        self.quorum = MetadataQuorum(identity, self.log, self.state, runtime.clock, NEVER, dependencies)

    async def start(self) -> None:
        await self.open()
        await self.call(self.quorum.start)

    async def stop(self) -> None:
        await self.call(self.quorum.stop)
        await self.call(self._logs.close)
        self.state.close()

    async def create(self, topic: str) -> None:
        record = TopicRecord(name=topic, topic_id=new_uuid(self.node.runtime.token_bytes))
        await self.call(self.quorum.propose, [record])

    async def until_topic(self, topic: str) -> None:
        await eventually(lambda: topic in self.quorum.image.topics)

    async def write_snapshot(self) -> None:
        await self.call(self.quorum._snapshots._write)

    async def trim_log(self) -> None:
        """Creates the topics `first` and `second` with a snapshot after each, so that a new replica needs one."""
        for topic in ("first", "second"):
            await self.create(topic)
            await self.write_snapshot()
        assert self.log.start_offset > 0

    def files(self, suffix: str) -> list[str]:
        names = sorted(self.disk.names.entries(METADATA_DIRECTORY))
        return [f"{METADATA_DIRECTORY}/{name}" for name in names if name.endswith(suffix)]

    async def serve(self, request: Any) -> Any:
        """Returns this host's response. Raises `ApiError`."""
        service = self.quorum.service
        handlers = {
            messages.VoteRequest: service.vote,
            messages.BeginQuorumEpochRequest: service.begin_epoch,
            messages.EndQuorumEpochRequest: service.end_epoch,
            messages.FetchRequest: self._fetch,
            messages.FetchSnapshotRequest: service.fetch_snapshot,
        }
        return await self.call(handlers[type(request)], request)

    async def _fetch(self, request: messages.FetchRequest) -> messages.FetchResponse:
        deadline = self.node.runtime.clock.monotonic() + request.max_wait_ms / 1000
        return await self.quorum.service._fetch(request, deadline)

    async def request(self, node_id: int, request: Any, *, expect: type, **_: Any) -> Any:
        """Implements `PeerConnections.request`."""
        target = self.world.hosts[node_id]
        await self._transmit(target)
        try:
            response = await target.serve(request)
        except ApiError as error:
            response = expect(error_code=error.code)
        await self._transmit(target)
        if expect in self.rewrites:
            self.rewrites[expect](response)
        return response

    async def _transmit(self, peer: QuorumHost) -> None:
        await asyncio.sleep(0.005)
        if self.is_isolated or peer.is_isolated:
            raise ClientError(f"broker {peer.id} is unreachable")


class QuorumWorld:
    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.hosts: list[QuorumHost] = []

    def add_host(self) -> QuorumHost:
        self.hosts.append(QuorumHost(self, len(self.hosts)))
        return self.hosts[-1]

    async def start(self, voters: int = 1, observers: int = 0) -> list[QuorumHost]:
        """Returns the leader, the other voters and the observers, once they all have the whole log."""
        for _ in range(voters + observers):
            await self.add_host().start()
        leader = self.hosts[0].quorum
        for host in self.hosts[1:voters]:
            await eventually(lambda host=host: host.quorum.has_metadata)
            await self.hosts[0].call(leader.change_voters, leader.voters.with_voter(host.quorum.me, None))
        await eventually(lambda: all(host.quorum.image.offset == leader.image.offset for host in self.hosts))
        return list(self.hosts)


def simulated(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Runs a test on virtual time, with a `QuorumWorld` as its first argument."""

    @wraps(test)
    def run(**arguments: Any) -> None:
        with Simulation(seed=1) as simulation:
            simulation.run(test(QuorumWorld(simulation), **arguments), limit=60)

    run.__signature__ = inspect.Signature(list(inspect.signature(test).parameters.values())[1:])
    return run
