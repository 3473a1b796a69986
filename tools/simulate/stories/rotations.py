"""Rotates the cluster's secret or the nodes' addresses as the manual describes, with crashes at any step."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from sprawl.base.config.identity import SECRET_FILE, new_secret, secrets_in
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.metadata.addresses import peer_address
from sprawl.cluster.metadata.link_settings import stored_link
from sprawl.features.links.changes import create_link
from sprawl.features.links.feature import LinksFeature
from sprawl.operations.doctor.kinds import ProblemKind
from sprawl.operations.doctor.secret import SECRET_CHANGED, SECRET_TO_REMOVE, check_secret
from sprawl_protocol.messages import ApiVersionsRequest, ApiVersionsResponse
from tools.simulate.cluster import CLUSTER_ID, DIRECTORY, PORT, SimulatedCluster, SimulatedMember, services_of
from tools.simulate.links import names_of
from tools.simulate.paces import ClientPace
from tools.simulate.story import Story
from tools.simulate.workload import ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

_FILE: Final = f"{DIRECTORY}/{SECRET_FILE}"
_RETURN_SECONDS: Final = 25.0
"""Shorter than the time after which a node tries all known addresses."""
_ABSENT_SECONDS: Final = 90.0
_FIRST_PEER_PORT: Final = 9100
_LINK: Final = {"bootstrap.servers": "source:9092", "paused": "true", "sasl.jaas.config": 'username="a" password="b"'}


class RotationStory(Story):
    def build(self) -> ClientStage:
        choices = self.choices
        self._rng = choices.rng("steps")
        self._crash_share = choices.option("crashes", self._rng.choice([0.0, 0.3, 0.7]))
        pace = ClientPace.drawn(choices.rng("pace"))
        cluster = SimulatedCluster(
            self.simulation,
            choices.option("nodes", self._rng.choice([3, 3, 4, 5])),
            streams_settings(pace),
            settings_of=choices.start_settings,
        )
        self._members = list(cluster.members.values())
        return ClientStage(cluster, names_of(cluster), pace, choices, partitions=2)

    async def begin(self) -> None:
        await super().begin()
        await self._until(
            "three voters", lambda: all(m.ready and len(services_of(m).quorum.voters) >= 3 for m in self._members), 90
        )

    def _in_any_order(self) -> list[SimulatedMember]:
        return self._rng.sample(self._members, len(self._members))

    async def _maybe_crash(self) -> None:
        """Cuts the power of one running machine, or of all."""
        await asyncio.sleep(self._rng.choice([0.05, 1, 4]) * self._rng.random())
        if self._rng.random() >= self._crash_share:
            return
        running = self.stage.cluster.up
        victims = running if self._rng.random() < 0.2 else [self._rng.choice(running)]
        for member in victims:
            member.crash()
        await asyncio.sleep(3 * self._rng.random())
        for member in victims:
            member.start()
        self.done["crash"] += len(victims)

    async def _until_ready(self, seconds: float = _RETURN_SECONDS) -> None:
        running = [member for member in self._members if not member.held]
        await self._until("the return of all started nodes", lambda: all(member.ready for member in running), seconds)

    async def _until(self, goal: str, is_reached: Callable[[], bool], seconds: float) -> None:
        deadline = self.simulation.now + seconds
        while not is_reached():
            waiting = {m.name: m.endings or m.node.start_step for m in self._members if m.node and not m.ready}
            assert self.simulation.now < deadline, f"{goal} takes more than {seconds:g} s: {waiting}"
            self.stage.invariants.poll()
            await asyncio.sleep(0.25)

    async def finish(self) -> None:
        await self._until("a whole cluster", lambda: not self.stage.invariants.unhealthy_reason(), 120)
        self.simulation.check_errors()


class SecretStory(RotationStory):
    """Rotates the secret. A `hasty` operator replaces it in one step, during which the manual allows no restart."""

    name = "secret"

    def build(self) -> ClientStage:
        self._is_hasty = self.choices.chance("hasty", 0.2)
        return super().build()

    async def play(self, workloads: RunningWorkloads) -> None:
        runtime = self.stage.runtime
        old, new = self._members[0].machine.runtime.files.read_bytes(_FILE), new_secret(runtime)
        await self._create_link()
        former = PeerConnections(
            runtime,
            PeerIdentity(99, "former", CLUSTER_ID),
            ClusterSecrets(*secrets_in(old, "")),
            {member.node_id: (member.name, PORT) for member in self._members}.get,
        )
        for member in self._members:
            await former.client_of(member.node_id, "")
        first, second, *_ = self._members
        lasting = await first.machine.run(services_of(first).peers.client_of(second.node_id, "lasting"))
        self.spawn(self._watch_signatures())
        if not self._is_hasty:
            await self._write_everywhere(old + b"next: " + new)
            await self._until_doctor_reports(SECRET_TO_REMOVE)
        await self._write_everywhere(new)
        await self._until_doctor_reports(SECRET_CHANGED)
        await asyncio.sleep(0.1)
        for member in self._members:
            with suppress(ClientError):
                await former.request(member.node_id, ApiVersionsRequest(), expect=ApiVersionsResponse, timeout=2)
                raise AssertionError(f"the old secret still has a connection to {member.name}")
        await former.close()
        assert self.done["crash"] or lasting.connected, "the change has closed a connection between nodes"
        await self._maybe_crash()
        await self._until_ready()
        for services in map(services_of, self._members):
            assert services.feature(LinksFeature).link_secrets().open(stored_link(services.image(), "old")) == _LINK
        self.done["new secret"] += 1

    async def _create_link(self) -> None:
        (controller,) = (member for member in self._members if services_of(member).quorum.leading)
        services = services_of(controller)

        async def create() -> None:
            sealed = services.feature(LinksFeature).link_secrets().seal(_LINK)
            await services.metadata.controller.commit(lambda context: create_link(context.image, "old", sealed))

        await controller.machine.run(create())

    async def _write_everywhere(self, text: bytes) -> None:
        for member in self._in_any_order():
            member.machine.runtime.files.write_atomic(_FILE, text)
            await asyncio.sleep(self._rng.choice([0, 0, 20]))
            if not self._is_hasty:
                await self._maybe_crash()
            await self._until_ready()

    async def _until_doctor_reports(self, kind: ProblemKind) -> None:
        for _ in range(20):
            member = self._rng.choice(self._members)
            findings = list(check_secret(await member.machine.run(services_of(member).secret.rotation(None))))
            if [finding.kind for finding in findings] == [kind.name]:
                return
            await asyncio.sleep(1)
        raise AssertionError(f"the doctor does not get to {kind.name}: {findings}")

    async def _watch_signatures(self) -> None:
        """Checks that every node signs with a secret that all others accept, except briefly after a restart."""
        agreed_at = self.simulation.now
        while True:
            await asyncio.sleep(0.5)
            serving = [services_of(member).secrets for member in self._members if member.ready]
            if all(one.signing in other.accepted for one in serving for other in serving):
                agreed_at = self.simulation.now
            assert self.simulation.now - agreed_at < 5, "a node signs with a secret that another one refuses"


class AddressesStory(RotationStory):
    """Changes the inter-node ports: `in turn`, in turn while one node is `absent`, or all `at once`.

    The client port stays, because workloads address nodes only by name.
    """

    name = "addresses"

    def build(self) -> ClientStage:
        stage = super().build()
        self._way = self.choices.option("way", self._rng.choice(["in turn", "absent", "at once"]))
        self._first_mover_lags = self.choices.chance("behind", 0.5)
        for member in self._members:
            member.config |= _listeners(member, _FIRST_PEER_PORT)
            member.config["sprawl.seeds"] = f"{self._members[0].name}:{_FIRST_PEER_PORT}"
        return stage

    async def play(self, workloads: RunningWorkloads) -> None:
        port = _FIRST_PEER_PORT + 1
        first, *others = self._in_any_order()
        if self._way == "at once":
            self.stage.cluster.stop()
            for member in self._members:
                seed = others[0] if member is first else first
                member.config |= _listeners(member, port) | {"sprawl.seeds": f"{seed.name}:{port}"}
                member.start()
            await self._maybe_crash()
        else:
            if self._way == "absent":
                if self._first_mover_lags:  # the node that moves first lacks metadata, so it cannot be elected
                    others[0].kill()
                    await asyncio.sleep(5)
                first.held = True
                first.crash()
                await asyncio.sleep(5)
            for member in others:
                await self._move(member, port)
            if first.held:
                first.held = False
                first.start()
                await self._until_ready(_ABSENT_SECONDS)
            await self._move(first, port)
        await self._until_ready()
        await asyncio.sleep(1)
        assert {peer_address(broker).port for broker in services_of(first).image().brokers.values()} == {port}
        self.done[f"new addresses {self._way}"] += 1

    async def _move(self, member: SimulatedMember, port: int) -> None:
        if member.up:
            await member.stop()
        member.config |= _listeners(member, port)
        member.start()
        await self._maybe_crash()
        await self._until_ready()


def _listeners(member: SimulatedMember, peer_port: int) -> dict[str, str]:
    return {
        "listeners": f"NODES://{member.name}:{peer_port},PLAINTEXT://{member.name}:{PORT}",
        "listener.security.protocol.map": "NODES:PLAINTEXT",
    }
