"""HTTP routes for each broker's load, disk, network and gossip state, and for the age of the backup."""

from __future__ import annotations

from msgspec import structs

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.gossip import GOSSIP_FINDINGS, GossipFinding
from sprawl.base.contract.loads import DISK, ClusterBackup, DiskFigures, DiskRow, LoadRow
from sprawl.base.contract.network import NETWORK_ROUTE, NetworkHealth
from sprawl.cluster.controller.demotion import demoted_for_disks
from sprawl.operations.cluster.gossip import joined_findings
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route


class LoadRoutes(HttpRoutes):
    @route("GET", "/v1/load")
    async def list_loads(self, call: ApiCall) -> list[LoadRow]:
        """Load of each broker in the last ten seconds: utilization, latencies, batches and top producers."""
        cluster = self._cluster.of(call.caller)
        loads = await cluster.loads()
        call.silent.update(cluster.missed)
        return loads

    @route("GET", "/v1/gossip")
    async def list_gossip_findings(self, call: ApiCall) -> list[GossipFinding]:
        """Membership changes that gossip has detected, oldest first. Each broker keeps its last 100."""
        answers = await self._cluster.calls.ask(GOSSIP_FINDINGS, NoQuery(), call.caller)
        call.silent.update(answers.silent)
        return joined_findings(answers.rows())

    @route("GET", NETWORK_ROUTE)
    async def describe_network(self, call: ApiCall) -> NetworkHealth:
        """Impaired network links between running brokers, from the gossip that the responding broker receives."""
        return await self._cluster.of(call.caller).network()


class DiskRoutes(HttpRoutes):
    @route("GET", "/v1/disks")
    async def list_disks(self, call: ApiCall) -> list[DiskRow]:
        """Disk of each broker: used and free space, days until it is full, and fsync latency."""
        cluster = self._cluster.of(call.caller)
        disks = await cluster.of_each_node(DISK, "did not report its disk usage")
        call.silent.update(cluster.missed)
        aside = demoted_for_disks(self._cluster.services.image())
        return [
            DiskRow(node, node in aside, **structs.asdict(DiskFigures(unknown=disk) if isinstance(disk, str) else disk))
            for node, disk in disks.items()
        ]


class BackupRoutes(HttpRoutes):
    @route("GET", "/v1/backup")
    async def describe_backup(self, call: ApiCall) -> ClusterBackup:
        """Age of the backup in the bucket, and the topics that it leaves out."""
        cluster = self._cluster.of(call.caller)
        backup = await cluster.backup()
        call.silent.update(cluster.missed)
        return backup
