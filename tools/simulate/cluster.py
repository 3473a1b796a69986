"""Formats, boots and restarts the nodes of a simulated cluster. They run the same code as real nodes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import SECRET_FILE, establish, new_secret, open_kept_twice
from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.base.wire.dispatch import Handler
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.listeners import Listeners
from sprawl.node.node import BrokerNode
from sprawl.node.services import Services
from sprawl.server.features import INSTALLED_FEATURES
from sprawl.tiers.objects.opening import OpenStore, open_store
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError
from tools.simulate.tier import SETTINGS as TIER_SETTINGS
from tools.simulate.tier import SimulatedTier
from tools.simulated_runtime import NodeDownError, SimulatedNode, SimulatedRuntime, Simulation

log = logging.getLogger(__name__)

PORT = 9092
DIRECTORY = "/data"
CLUSTER_ID = "c2ltdWxhdGVkLWNsdXN0ZQ"
COPY_REFUSED = "this data directory is a"
"""Part of the error with which a node stops if its data directory is a stale copy or a clone."""
_STOP_SECONDS = 45.0


def rack_of(number: int) -> str:
    """Assigns nodes and clients to three racks, round-robin."""
    return f"rack-{number % 3}"


class OpenNode(BrokerNode):
    """A broker node that exposes its internals to the checks."""

    services: Services | None = None
    on_image: Callable[[MetadataImage], None] = staticmethod(lambda _: None)
    """Called with each image that is committed on this node."""

    @property
    def failure(self) -> str:
        return self._failure.result() if self._failure.done() else ""

    def note_services(self, services: Services, routes: dict[ApiKey, Handler], listeners: Listeners) -> None:
        self.routes = routes
        self.listener = listeners.name
        self.services = services
        services.quorum.subscribe(lambda _, after: self.on_image(after))


class SimulatedMember:
    """One node of the cluster, across all its restarts."""

    def __init__(
        self, world: Simulation, node_id: int, config: Mapping[str, str], open_store: OpenStore, name: str
    ) -> None:
        self._open_store = open_store
        self.node_id = node_id
        self.name = name
        self.machine: SimulatedNode = world.node(self.name)
        self.config = dict(config)
        self.life: asyncio.Future[None] | None = None
        self.node: OpenNode | None = None
        """The broker of the current process, or of the last one."""
        self.held = False
        """True while a fault modifies the node's disk, so that nothing else starts the node."""
        self.on_image: Callable[[MetadataImage], None] = lambda _: None
        self.lives = 0
        self.endings: list[str] = []
        """The errors with which the node has stopped by itself."""

    @property
    def up(self) -> bool:
        return self.life is not None and not self.life.done() and self.machine.process.alive

    @property
    def ready(self) -> bool:
        return self.up and self.node is not None and self.node.ready

    @property
    def is_given_up(self) -> bool:
        return self.node is not None and self.node.is_given_up

    def start(self) -> None:
        if not self.machine.process.alive:
            self.machine.boot()
        self.node = None  # the previous process's broker must not be queried any more
        self.life = self.machine.run(self._run_process(self.machine.runtime))

    def restart(self) -> None:
        """Restarts the node as a service manager would, also if it has stopped by itself."""
        if self.machine.process.alive:
            self.kill()
        self.machine.resume()
        self.start()

    def kill(self) -> None:
        """Kills the process. The machine continues to run."""
        self._end(power=False)

    async def stop(self) -> None:
        """Shuts a ready node down cleanly, as on SIGTERM. Kills it if the shutdown fails or takes too long."""
        node = self.node
        assert node is not None, "only a node that was started can be ready"
        try:
            with suppress(NodeDownError, OSError, TimeoutError):
                await asyncio.wait_for(self.machine.run(node.stop()), _STOP_SECONDS)
        finally:
            if self.node is node and self.up:
                self.kill()

    def lose_caches(self) -> bool:
        """Kills the process, and deletes the directories of its diskless partitions. Returns False if it had none."""
        services = self.node.services if self.node is not None else None
        open_partitions = [] if services is None else list(services.records.partitions)
        lost = [f"{each.topic}-{each.index}" for each in open_partitions if each.config.diskless_enable]
        self.kill()
        files = self.machine.boot().files
        for name in set(lost) & set(files.list(DIRECTORY)):
            files.remove_tree(f"{DIRECTORY}/{name}")
        self.machine.kill()
        return bool(lost)

    def crash(self) -> None:
        """Cuts the power of the machine."""
        self._end(power=True)

    def _end(self, *, power: bool) -> None:
        life, self.life = self.life, None
        (self.machine.crash if power else self.machine.kill)()
        if life is not None:
            life.add_done_callback(lambda done: done.cancelled() or done.exception())

    async def _run_process(self, runtime: SimulatedRuntime) -> None:
        node = self.node = OpenNode(
            BrokerConfig.of(self.config), runtime, INSTALLED_FEATURES, open_store=self._open_store
        )
        node.on_built(node.note_services)
        node.on_image = self.on_image
        self.lives += 1
        try:
            await node.start()
            await node.failed()
            self.endings.append(node.failure)
        except (ApiError, OSError) as problem:
            self.endings.append(str(problem))
        try:
            await node.stop()
        except OSError as problem:
            self.endings.append(str(problem))


def services_of(member: SimulatedMember) -> Services:
    assert member.node is not None and member.node.services is not None, f"{member.name} has not started"
    return member.node.services


class SimulatedCluster:
    def __init__(
        self,
        world: Simulation,
        nodes: int,
        settings: Mapping[str, str] | None = None,
        *,
        racks: bool = False,
        tier: SimulatedTier | None = None,
        open_store: OpenStore = open_store,
        machines: str = "n",
        cluster_id: str = CLUSTER_ID,
        settings_of: Callable[[int], Mapping[str, str]] = lambda _: {},
    ) -> None:
        """Formats the nodes of a cluster, without starting them.

        `open_store` opens their object store, unless there is a `tier`. `machines` is the prefix of their host names. A
        second cluster in the same world needs another prefix and another `cluster_id`. `settings_of` returns additional
        settings for a node ID.
        """
        self.world = world
        self._machines = machines
        self._cluster_id = cluster_id
        self.tier = tier
        self._open_store = open_store if tier is None else tier.open
        self._racks = racks
        self._settings_of = settings_of
        self._secret = new_secret(world.driver.runtime)
        self._settings = {**(TIER_SETTINGS if tier is not None else {}), **(settings or {})}
        self.members: dict[int, SimulatedMember] = {}
        self.on_image: Callable[[MetadataImage], None] = lambda _: None
        """Called with each image that any node commits."""
        for node_id in range(1, nodes + 1):
            self.add(node_id, nodes, self._settings)

    def add(self, node_id: int, nodes: int, settings: Mapping[str, str]) -> SimulatedMember:
        others = [f"{self._machines}{each}:{PORT}" for each in range(1, nodes + 1) if each != node_id]
        config = {
            "node.id": str(node_id),
            "listeners": f"PLAINTEXT://{self._machines}{node_id}:{PORT}",
            "log.dirs": DIRECTORY,
            **({"broker.rack": rack_of(node_id)} if self._racks else {}),
            "sprawl.insecure": "true",
            "sprawl.seeds": ",".join(others),
            "offsets.topic.num.partitions": "3",
            "transaction.state.log.num.partitions": "3",
            "share.coordinator.state.topic.num.partitions": "3",
            **settings,
            **self._settings_of(node_id),
        }
        member = self.members[node_id] = SimulatedMember(
            self.world, node_id, config, self._open_store, f"{self._machines}{node_id}"
        )
        member.on_image = lambda image: self.on_image(image)
        self.prepare(member)
        return member

    def join(self) -> SimulatedMember:
        """Adds and formats a node that has all existing nodes as its seeds."""
        return self.add(max(self.members) + 1, max(self.members), self._settings)

    def become(self, cluster_id: str, secret: bytes) -> None:
        """Sets the cluster ID and secret with which further nodes are formatted, as after a restore."""
        self._cluster_id = cluster_id
        self._secret = secret

    def prepare(self, member: SimulatedMember) -> None:
        """Formats the disk like `sprawl format`. An empty disk gets a new directory."""
        runtime = member.machine.runtime
        runtime.files.make_dirs(DIRECTORY)
        runtime.files.sync_dir("/")
        state = open_kept_twice(runtime, DIRECTORY)
        establish(state, runtime, node_id=member.node_id, cluster_id=self._cluster_id)
        state.close()
        runtime.files.write_atomic(f"{DIRECTORY}/{SECRET_FILE}", self._secret)

    def start(self) -> None:
        for member in self.members.values():
            member.start()

    def stop(self) -> None:
        for member in self.members.values():
            if member.machine.process.alive:
                member.kill()

    @property
    def up(self) -> list[SimulatedMember]:
        return [member for member in self.members.values() if member.up]


async def connected(runtime: SimulatedRuntime, names: list[str]) -> KafkaClient:
    """Returns a connection to the first node that accepts one."""
    while True:
        for name in names:
            client = KafkaClient(runtime, timeout=5.0)
            try:
                return await client.connect(name, PORT)
            except ClientError, OSError, NodeDownError:
                await asyncio.sleep(0.05)
