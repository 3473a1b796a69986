"""A simulated cluster with one partition, whose files the tests damage."""

import asyncio
from types import SimpleNamespace

from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime.cooperative import finish_cooperatively
from sprawl.base.runtime.tasks import cancel_all
from sprawl.node.alerts.partitions import records_missing
from sprawl.node.collectors.partitions import PartitionMetrics
from sprawl.storage.salvage import salvage_logs
from sprawl_protocol.messages import ElectLeadersRequest, ElectLeadersResponse
from sprawl_protocol.records import headers
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.crash_points.model import read_all
from tools.simulate.clients import TOPIC, ProducerHistory, SimulatedProducer, check, read_whole
from tools.simulate.cluster import DIRECTORY
from tools.simulate.invariants import Invariants
from tools.simulate.tier import SimulatedTier
from tools.simulate.transactions import TransactionWriter

FOLDER = f"{DIRECTORY}/{TOPIC}-0"


class DamageScene:
    """Three brokers and one partition with several segments, whose preferred leader is broker 1."""

    def __init__(self, cluster):
        self.world = cluster.world
        self.tier = cluster.tier
        self.cluster = cluster
        self.members = self.cluster.members
        self.operator = Operator(self.world, self.cluster)
        self.invariants = Invariants(self.cluster)

    async def begin(self, replicas, settings):
        await self.until_healthy()
        await self.operator.make_topic(*replicas)
        for name, value in {"internal.segment.bytes": "1024", "min.insync.replicas": "1", **settings}.items():
            await self.set(name, value)
        self.seen = await self.produce(60)
        await self.until_healthy()

    async def set(self, name, value):
        await self.operator.set(2, TOPIC, name, value)

    async def produce(self, count):
        seen = ProducerHistory()
        producer = SimulatedProducer(self.world.driver.runtime, self.operator.names, 0, seen, pause=0.01, keys=1000)
        producing = asyncio.create_task(producer.run())
        await until(lambda: len(seen.acknowledged) >= count)
        await cancel_all([producing])
        await asyncio.sleep(1)
        return seen

    async def begin_transaction(self, value):
        writer = TransactionWriter(self.world.driver.runtime, self.operator.names, "writer")
        await writer.start()
        await writer.write(0, value)
        return writer

    async def until_healthy(self):
        await until(lambda: not self.invariants.unhealthy_reason())

    async def check_complete(self):
        await self.until_healthy()
        check(0, self.seen, await read_whole(self.operator.links, 0, max(self.seen.acknowledged.values()) + 1))
        assert await self.invariants.compare(lambda _: False)

    async def stop_in_turn(self):
        """Leaves broker 1 as the only in-sync replica."""
        for node in (3, 2, 1):
            await self.members[node].stop()

    async def start(self, *nodes):
        for node in nodes:
            self.members[node].restart()
        await until(lambda: all(self.members[node].ready for node in nodes))
        self.operator = Operator(self.world, self.cluster)  # without the connections to former processes

    async def replace_disk(self, node):
        member = self.members[node]
        member.kill()
        member.machine.boot().files.remove_tree(DIRECTORY)
        self.cluster.prepare(member)
        await self.start(node)

    async def elect_uncleanly(self, node):
        request = ElectLeadersRequest(election_type=1, topic_partitions=None, timeout_ms=30_000)
        while not (self.partition(node) and self.partition(node).leading):
            await self.operator.ask(request, ElectLeadersResponse, 2)
            await asyncio.sleep(1)

    async def loss(self, node):
        """Waits until the broker has collected all copies that it can read, and returns what is still missing."""
        await asyncio.sleep(3)
        await until(lambda: self.partition(node).log.damage.loss is not None)
        return self.partition(node).log.damage.loss

    async def readable_offsets(self, leader):
        return sorted(await self.members[leader].machine.run(read_all(self.partition(leader).log)))

    def set_aside_offsets(self, node):
        names = self.disk(node).names
        strays = [f"{DIRECTORY}/{name}/{TOPIC}-0" for name in names.entries(DIRECTORY) if name.startswith("cut.")]
        paths = [f"{stray}/{name}" for stray in strays for name in names.entries(stray) if name.endswith(".log")]
        batches = [header for path in paths for _, header in headers(bytes(names.get(path).data))]
        return {offset for header in batches for offset in range(header.base_offset, header.next_offset)}

    async def accept_loss(self, node):
        await self.members[node].stop()
        machine = self.members[node].machine
        losses = await machine.run(salvage_logs(machine.boot(), DIRECTORY, dry_run=False))
        await self.start(node)
        return losses

    def disk(self, node):
        return self.members[node].machine.disk

    def segments(self, node):
        return [f"{FOLDER}/{name}" for name in self.disk(node).names.entries(FOLDER) if name.endswith(".log")]

    def partition(self, node):
        return self.members[node].node.services.records.partitions.find(TOPIC, 0)

    async def alert(self, node):
        services = self.members[node].node.services
        metrics = PartitionMetrics(Registry(), lambda: services.records.partitions, tuple, services.image)
        while True:
            ailments = await finish_cooperatively(metrics.counting_ailments())
            for condition in records_missing.new_condition()(SimpleNamespace(ailments=ailments)):
                return condition
            await asyncio.sleep(1)


async def until(condition):
    async with asyncio.timeout(45):
        while not condition():
            await asyncio.sleep(0.05)


def play(steps, replicas=(1, 2, 3), **settings):
    async def scenario(cluster):
        scene = DamageScene(cluster)
        await scene.begin(replicas, {name.replace("_", "."): value for name, value in settings.items()})
        await steps(scene)

    tier = SimulatedTier() if settings.get("remote_storage_enable") else None
    run_cluster(scenario, 3, {"sprawl.scrub.interval.ms": "2000"}, limit=200, tier=tier)
