"""Describes the cluster and its brokers over HTTP."""

from __future__ import annotations

from typing import Any

from sprawl.api.declarations import ONLY_PLAN, ApiCall, HttpRoutes, route
from sprawl.api.problems import Problem
from sprawl.api.shapes import INT16, array, boolean, integer, mapping, nullable, obj, text
from sprawl.operations.brokers import unregister
from sprawl.operations.features import list_features, set_levels
from sprawl.operations.listings import registered_brokers
from sprawl.operations.machines import machine_names
from sprawl.quorum.machines import machine_of

BROKER = obj(
    {
        "id": integer("Node id."),
        "host": text(),
        "port": integer(),
        "rack": nullable("string"),
        "machine": text("The broker's `sprawl.host`, behind its rack and a slash if other racks have that name too."),
        "state": text(
            "`fenced`: without a session, so that the broker leads no partitions. `silent`: without an answer, but not "
            "fenced yet.",
            enum=["active", "silent", "fenced"],
        ),
        "fenced": boolean("True if `state` is `fenced`.", deprecated=True),
        "controller": boolean(),
        "leaders": integer("Number of partitions that the broker leads."),
        "leads": integer("The same as `leaders`.", deprecated=True),
        "replicas": integer("Number of partitions that the broker stores."),
        "version": nullable("string"),
    }
)
CLUSTER = obj(
    {
        "id": text("Cluster id."),
        "controller": integer("Node id of the active controller; -1: none now."),
        "brokers": integer("Number of registered brokers."),
        "topics": integer(),
        "partitions": integer(),
        "internal_topics": integer("The part of `topics` that the cluster keeps for itself."),
        "internal_partitions": integer("Partitions of the internal topics."),
        "leaderless_partitions": integer("Partitions without a leader, internal ones included."),
        "under_replicated_partitions": integer("Partitions with replicas out of sync, internal ones included."),
    }
)


FEATURE = obj({"name": text(), "level": integer(), "lowest": integer(), "highest": integer()})
CHANGED_LEVEL = obj({"name": text(), "level": integer("Present level."), "target": integer()})
_LEVELS = mapping(integer(minimum=0, maximum=INT16), "New levels by name. Default: the highest of each feature.")


class ClusterRoutes(HttpRoutes):
    @route("GET", "/v1/cluster", CLUSTER)
    async def describe_cluster(self, call: ApiCall) -> dict[str, Any]:
        """Overview of the cluster."""
        controller, brokers = await registered_brokers(self._cluster.of(call.caller))
        topics = await self._cluster.visible.all(call.caller)
        internal = [health.topic for health in topics if health.topic.is_own]
        return {
            "id": self._cluster.services.identity.cluster_id,
            "controller": controller,
            "brokers": len(brokers),
            "topics": len(topics),
            "partitions": sum(len(health.topic.partitions) for health in topics),
            "internal_topics": len(internal),
            "internal_partitions": sum(len(topic.partitions) for topic in internal),
            "leaderless_partitions": sum(health.leaderless for health in topics),
            "under_replicated_partitions": sum(health.under_replicated for health in topics),
        }

    @route("GET", "/v1/brokers", array(BROKER))
    async def list_brokers(self, call: ApiCall) -> list[dict[str, Any]]:
        """All registered brokers."""
        controller, brokers = await registered_brokers(self._cluster.of(call.caller))
        duties, silent = await self._cluster.visible.duties(), await self._cluster.silent()
        versions = self._cluster.services.versions()
        registered = self._cluster.services.image().brokers
        machines = machine_names({broker.id: machine_of(broker) for broker in registered.values()})
        return [
            {
                "id": broker.broker_id,
                "host": broker.host,
                "port": broker.port,
                "rack": broker.rack,
                "machine": machines.get(broker.broker_id, broker.host),
                "state": "fenced" if broker.is_fenced else "silent" if broker.broker_id in silent else "active",
                "fenced": broker.is_fenced,
                "controller": broker.broker_id == controller,
                "leaders": duties.leaders.get(broker.broker_id, 0),
                "leads": duties.leaders.get(broker.broker_id, 0),
                "replicas": duties.replicas.get(broker.broker_id, 0),
                "version": versions.get(broker.broker_id),
            }
            for broker in brokers
        ]

    @route("GET", "/v1/brokers/{broker}", BROKER, problems=(404,))
    async def describe_broker(self, call: ApiCall) -> dict[str, Any]:
        """One broker."""
        for broker in await self.list_brokers(call):
            if broker["id"] == call.path["broker"]:
                return broker
        raise Problem(404, f"broker {call.path['broker']} does not exist")

    @route("POST", "/v1/brokers/{broker}/unregister", array(text()), body=obj({}, ONLY_PLAN), problems=(404, 409))
    async def unregister_broker(self, call: ApiCall) -> list[str]:
        """Remove a broker that has stopped for good. Returns the partitions that need another replica for it."""
        execute = not call.body.get("plan", False)
        left = await unregister(self._cluster.of(call.caller), [call.path["broker"]], execute=execute)
        return [partition["id"] for partition in left]

    @route("GET", "/v1/features", array(FEATURE))
    async def list_features(self, call: ApiCall) -> list[dict[str, Any]]:
        """Features that need all brokers to be upgraded, with the levels that all of them support."""
        return await list_features(self._cluster.of(call.caller))

    @route(
        "POST", "/v1/features", array(CHANGED_LEVEL), body=obj({}, {"levels": _LEVELS, **ONLY_PLAN}), problems=(404,)
    )
    async def alter_features(self, call: ApiCall) -> list[dict[str, Any]]:
        """Change levels of features. Returns the changes."""
        levels, execute = call.body.get("levels", {}), not call.body.get("plan", False)
        return await set_levels(self._cluster.of(call.caller), levels, execute=execute)
