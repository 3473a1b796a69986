"""Describes the cluster and its brokers over HTTP."""

from __future__ import annotations

from sprawl.base.contract.brokers import (
    BrokerDetails,
    ClusterOverview,
    FeatureLevel,
    LevelChange,
    UnregisterOptions,
    WantedLevels,
)
from sprawl.base.contract.secret_rotation import SecretRotation
from sprawl.cluster.metadata.machines import machine_of
from sprawl.node.http_urls import http_urls
from sprawl.operations.cluster.brokers import unregister
from sprawl.operations.cluster.features import list_features, set_levels
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, PathNumber, route
from sprawl.operations.http.problems import Problem
from sprawl.operations.listings import broker_state, registered_brokers
from sprawl.operations.machines import machine_names


class ClusterRoutes(HttpRoutes):
    @property
    def _controller(self) -> int:
        """The quorum's leader, or -1. Kafka's responses report a stand-in while there is none."""
        return self._cluster.services.quorum.leader_id

    @route("GET", "/v1/cluster")
    async def describe_cluster(self, call: ApiCall) -> ClusterOverview:
        """Overview of the cluster."""
        _, brokers = await registered_brokers(self._cluster.of(call.caller))
        topics = await self._cluster.visible.all(call.caller)
        internal = [health.topic for health in topics if health.topic.is_own]
        return ClusterOverview(
            id=self._cluster.services.identity.cluster_id,
            controller=self._controller,
            brokers=len(brokers),
            topics=len(topics),
            partitions=sum(len(health.topic.partitions) for health in topics),
            internal_topics=len(internal),
            internal_partitions=sum(len(topic.partitions) for topic in internal),
            leaderless_partitions=sum(health.leaderless for health in topics),
            under_replicated_partitions=sum(health.under_replicated for health in topics),
        )

    @route("GET", "/v1/brokers")
    async def list_brokers(self, call: ApiCall) -> list[BrokerDetails]:
        """All registered brokers."""
        _, brokers = await registered_brokers(self._cluster.of(call.caller))
        duties, silent = await self._cluster.visible.duties(), await self._cluster.silent()
        versions = self._cluster.services.gossip.versions()
        image = self._cluster.services.image()
        urls = http_urls(image, self._cluster.services.settings.static.sprawl_host)
        machines = machine_names({broker.id: machine_of(broker) for broker in image.brokers.values()})
        return [
            BrokerDetails(
                id=broker.broker_id,
                host=broker.host,
                port=broker.port,
                rack=broker.rack,
                machine=machines.get(broker.broker_id, broker.host),
                state=broker_state(broker, silent),
                controller=broker.broker_id == self._controller,
                leaders=duties.leaders.get(broker.broker_id, 0),
                replicas=duties.replicas.get(broker.broker_id, 0),
                version=versions.get(broker.broker_id),
                http_url=urls[broker.broker_id].geturl() if broker.broker_id in urls else None,
            )
            for broker in brokers
        ]

    @route("GET", "/v1/brokers/{broker}", problems=(404,))
    async def describe_broker(self, call: ApiCall, broker: PathNumber) -> BrokerDetails:
        """One broker."""
        for details in await self.list_brokers(call):
            if details.id == broker:
                return details
        raise Problem(404, f"broker {broker} does not exist")

    @route("POST", "/v1/brokers/{broker}/unregister", problems=(404, 409))
    async def unregister_broker(self, call: ApiCall, broker: PathNumber, body: UnregisterOptions) -> list[str]:
        """Remove a broker that has stopped for good. Returns the partitions that need another replica for it."""
        partitions = await unregister(self._cluster.of(call.caller), [broker], execute=not body.plan)
        return [partition.id for partition in partitions]

    @route("GET", "/v1/secret")
    async def describe_secret(self, call: ApiCall) -> SecretRotation:
        """Fingerprints of the cluster's secrets on each broker. A broker has several during a rotation."""
        return await self._cluster.of(call.caller).secret_rotation()

    @route("GET", "/v1/features")
    async def list_features(self, call: ApiCall) -> list[FeatureLevel]:
        """Features that need all brokers to be upgraded, with the levels that all of them support."""
        return await list_features(self._cluster.of(call.caller))

    @route("POST", "/v1/features", problems=(404,))
    async def alter_features(self, call: ApiCall, body: WantedLevels) -> list[LevelChange]:
        """Change levels of features. Returns the changes."""
        return await set_levels(self._cluster.of(call.caller), body.levels, execute=not body.plan)
