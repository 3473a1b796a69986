"""A cluster of three nodes with authentication, ACLs and small memory budgets, and its clients' observations."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from sprawl.base.runtime.tasks import cancel_all
from sprawl.base.security.access import Operation, ResourceType
from sprawl_protocol import messages
from tools.simulate.cluster import PORT, SimulatedCluster, SimulatedMember, services_of
from tools.simulate.pairs.users import PASSWORD, PairedUser, TopicPartition
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.fabric import Bottleneck

ANSWER_BYTES: Final = 2 << 20
REQUEST_BYTES: Final = 2 << 20
_USERS: Final = ("operator", "sound", "odd", "limited", "revoked")
_SETTINGS: Final = {
    "authorizer.class.name": "StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "super.users": "User:operator",
    "sprawl.initial.users.file": "/users",
    "sprawl.memory.bytes": str(1 << 20),
    "fetch.max.bytes": str(ANSWER_BYTES),
    "socket.request.max.bytes": str(REQUEST_BYTES),
    "queued.max.request.bytes": str(8 << 20),
    "log.retention.ms": "-1",
    "min.insync.replicas": "1",
}
_LITERAL: Final = 3
_DENY: Final = 2
_ALLOW: Final = 3


@dataclass(slots=True)
class ClientNotes:
    facts: dict[str, object] = field(default_factory=dict)
    """Records and errors, which must be equal with both routings."""
    seconds: dict[str, tuple[float, float]] = field(default_factory=dict)
    """Each duration, and the slack by which `any` may exceed twice the duration with direct routing."""
    shares: dict[str, list[int]] = field(default_factory=dict)
    """The number of batches that a consumer has received from each partition."""


@asynccontextmanager
async def meanwhile(*work: Coroutine[Any, Any, object]) -> AsyncIterator[None]:
    """Runs coroutines in the background until the block ends, and then raises their errors."""
    tasks = [asyncio.create_task(coroutine) for coroutine in work]
    try:
        yield
        for task in tasks:
            if task.done():
                task.result()
    finally:
        await cancel_all(tasks)


class PairedStage:
    controller: SimulatedMember
    entry: SimulatedMember
    """The clients' bootstrap server."""
    far: SimulatedMember
    is_harsh = False
    """If True, scenes use their worst-case parameters."""

    def __init__(
        self, world: Simulation, routing: str, settings_of: Callable[[int], Mapping[str, str]] = lambda _: {}
    ) -> None:
        self.world = world
        self.notes = ClientNotes()
        self.cluster = SimulatedCluster(
            world,
            3,
            {"sprawl.routing": routing},
            settings_of=lambda node: {
                **settings_of(node),
                **_SETTINGS,
                "listeners": f"SASL_PLAINTEXT://n{node}:{PORT}",
            },
        )
        self._users: list[PairedUser] = []
        self._topics = 0

    def draw[T](self, rng: Random, choices: Sequence[T], worst: T) -> T:
        drawn = rng.choice(choices)
        return worst if self.is_harsh else drawn

    async def start(self) -> None:
        members = list(self.cluster.members.values())
        for member in members:
            member.machine.runtime.files.write_atomic("/users", "".join(f"{u}:{PASSWORD}\n" for u in _USERS).encode())
        self.cluster.start()
        for member in members:
            while member.node is None or not member.node.ready or len(services_of(member).quorum.voters) < len(members):
                assert member.up, f"{member.name} does not start: {member.endings or member.life}"
                await asyncio.sleep(0.1)
        self.entry, self.far, self.controller = sorted(members, key=lambda member: services_of(member).quorum.leading)
        self.operator = PairedUser(self.world.driver.runtime, "operator", self.controller.name)

    async def user(self, name: str = "sound", at: SimulatedMember | None = None) -> PairedUser:
        user = PairedUser(self.world.driver.runtime, name, (at or self.entry).machine.address)
        await user.find_leaders()
        self._users.append(user)
        return user

    def dismiss_users(self) -> None:
        while self._users:
            self._users.pop().leave()

    async def topic(self, *replicas: Sequence[SimulatedMember]) -> list[TopicPartition]:
        """Creates a topic with one partition for each list of replicas."""
        self._topics += 1
        topic = messages.CreatableTopic(name=f"topic-{self._topics}", num_partitions=-1, replication_factor=-1)
        topic.assignments = [
            messages.CreatableReplicaAssignment(partition_index=index, broker_ids=[node.node_id for node in nodes])
            for index, nodes in enumerate(replicas)
        ]
        answer = await self.operator.ask(messages.CreateTopicsRequest(topics=[topic], timeout_ms=5000))
        assert not answer.topics[0].error_code, answer
        await asyncio.sleep(0.2)
        return [(topic.name, index) for index in range(len(replicas))]

    async def fill(self, partitions: Sequence[TopicPartition], sizes: Sequence[int]) -> None:
        producer = await self.user(at=self.far)
        await asyncio.gather(*(producer.write(partition, size) for size in sizes for partition in partitions))

    async def deny(self, user: str, operation: Operation, topic: str) -> None:
        creations = [
            messages.AclCreation(
                resource_type=ResourceType.TOPIC,
                resource_name=topic,
                resource_pattern_type=_LITERAL,
                principal=f"User:{name}",
                host="*",
                operation=about,
                permission_type=permission,
            )
            for name, about, permission in (("*", Operation.ALL, _ALLOW), (user, operation, _DENY))
        ]
        answer = await self.operator.ask(messages.CreateAclsRequest(creations=creations))
        assert not any(result.error_code for result in answer.results), answer

    @contextmanager
    def slow_line(self, member: SimulatedMember, bytes_per_second: float) -> Iterator[None]:
        """Limits a node's inbound and outbound bandwidth during the block."""
        links, sending, receiving = self.world.links, Bottleneck(bytes_per_second), Bottleneck(bytes_per_second)
        for other in self.world.nodes.keys() - {member.name}:
            links.between(member.name, other).bottleneck = sending
            links.between(other, member.name).bottleneck = receiving
        yield
        for link in links.all():
            link.bottleneck = None

    @contextmanager
    def timed(self, name: str, slack: float) -> Iterator[None]:
        began = self.world.now
        yield
        self.notes.seconds[name] = self.world.now - began, slack

    @asynccontextmanager
    async def bystanders(self, scene: str) -> AsyncIterator[None]:
        """Sends small records through the same nodes during the block, and records their errors and latency."""
        partitions = await self.topic([self.far])
        producer, consumer = await self.user(), await self.user()
        async with self.traffic(f"a small record beside {scene}", 0.25, producer, consumer, partitions):
            yield
        troubles = [(user.errors, user.lost_connections) for user in (producer, consumer)]
        self.notes.facts[f"errors of other clients beside {scene}"] = troubles

    @asynccontextmanager
    async def traffic(
        self, name: str, slack: float, producer: PairedUser, consumer: PairedUser, partitions: list[TopicPartition]
    ) -> AsyncIterator[None]:
        """Produces to the first partition during the block, and records the maximum end-to-end latency."""
        arrived, is_over, delays = asyncio.Event(), False, []
        consumer.on_record = lambda partition, _: arrived.set() if partition == partitions[0] else None

        async def send_records() -> None:
            while not is_over:
                await asyncio.sleep(0.3)
                began = self.world.now
                arrived.clear()
                await producer.write(partitions[0], 100)
                await arrived.wait()
                delays.append(self.world.now - began)

        async with meanwhile(consumer.read(partitions, in_session=self.world.seed % 2 == 0)):
            sending = asyncio.create_task(send_records())
            await arrived.wait()
            yield
            is_over = True
            await sending
        self.notes.seconds[name] = max(delays), slack
