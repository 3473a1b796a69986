"""Builds the features of a broker in order, and maps Kafka's APIs to their handlers."""

from __future__ import annotations

from collections.abc import Callable, Container, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any, Final

from sprawl.base.contract.manifests import FeatureManifest
from sprawl.base.reporting.metrics import Registry
from sprawl.base.wire.dispatch import Handler
from sprawl.broker.any_node.tunnels import Tunnels
from sprawl.broker.handlers.api import APIS as APIS  # complete here, because this module imports all handlers
from sprawl.broker.handlers.api import Api, Callers, audited
from sprawl.broker.handlers.api_versions import ApiVersionsHandlers
from sprawl.broker.handlers.cluster import QuorumHandlers
from sprawl.broker.handlers.former_coordinator import FormerCoordinator
from sprawl.broker.handlers.forwarder import EnvelopeHandlers, Forwarder
from sprawl.broker.handlers.login import LoginHandlers
from sprawl.broker.handlers.proven_answers import proven
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.deleted_topics_feature import DeletedTopicsFeature
from sprawl.node.wiring.diagnosis_feature import DiagnosisFeature
from sprawl.node.wiring.disks_feature import DisksFeature
from sprawl.node.wiring.feature_hooks import FeatureHooks
from sprawl.node.wiring.groups_feature import GroupsFeature
from sprawl.node.wiring.healing_feature import HealingFeature
from sprawl.node.wiring.link_health_feature import LinkHealthFeature
from sprawl.node.wiring.logins_feature import LoginsFeature
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.monitoring_feature import MonitoringFeature
from sprawl.node.wiring.network_feature import NetworkFeature
from sprawl.node.wiring.quotas_feature import QuotasFeature
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl.node.wiring.registry_feature import RegistryFeature
from sprawl.node.wiring.rights_feature import RightsFeature
from sprawl.node.wiring.secret_feature import SecretFeature
from sprawl.node.wiring.shares_feature import SharesFeature
from sprawl.node.wiring.stamps_feature import StampsFeature
from sprawl.node.wiring.stops_feature import StopsFeature
from sprawl.node.wiring.tiers_feature import TiersFeature
from sprawl.node.wiring.transactions_feature import TransactionsFeature
from sprawl_protocol.api import ApiKey

if TYPE_CHECKING:
    from sprawl.cluster.raft.bootstrap import Bootstrap

UNAUTHENTICATED: Final = frozenset(key for key, declared in APIS.items() if declared.callers is Callers.UNAUTHENTICATED)


class OptionalFeature(NodeFeature):
    """A feature that the core does not import. Its constructor uses the core's services, and may set `hooks`."""

    def __init__(self, node: Services) -> None:
        self.services = node
        """As in `Watch`, so that an alert rule reaches the broker in the same way in the core and in a feature."""

    def register_metrics(self, registry: Registry) -> None:
        """Called once before clients are served, if the broker is monitored."""

    def monitoring_tasks(self) -> Mapping[str, Callable[[], Coroutine[Any, Any, None]]]:
        """Returns tasks by name that run if the broker is monitored. Unlike `tasks`, they restart after a failure."""
        return {}


@dataclass(eq=False, kw_only=True)
class Services(NodeParts):
    """The features of a broker, which the HTTP API and the monitoring share.

    Each feature receives the earlier features that it uses, so that the type checker rejects a wrong order.
    """

    manifests: Sequence[FeatureManifest]

    def __post_init__(self) -> None:
        super().__post_init__()
        hooks = self.hooks = FeatureHooks()
        metadata = self.metadata = MetadataFeature(self)
        tiers = self.tiers = TiersFeature(self, metadata, hooks.unwritten, later=self)
        records = self.records = RecordsFeature(self, metadata, tiers, hooks.unwritten)
        witnesses = self.witnesses = StampsFeature(self, metadata)
        deleted_topics = self.deleted_topics = DeletedTopicsFeature(self, metadata, tiers, records)
        disks = self.disks = DisksFeature(self, metadata, records)
        network = self.network = NetworkFeature(self, metadata, records)
        link_health = self.link_health = LinkHealthFeature(self, metadata, network.probes, network.links)
        stops = self.stops = StopsFeature(self, metadata, tiers, records)
        logins = self.logins = LoginsFeature(self, metadata)
        secret = self.secret = SecretFeature(self, metadata, hooks)
        quotas = self.quotas = QuotasFeature(self, metadata, records)
        transactions = self.transactions = TransactionsFeature(self, metadata, records)
        shares = self.shares = SharesFeature(self, metadata, records)
        groups = self.groups = GroupsFeature(self, metadata, records, transactions, shares)
        self.former_coordinator = FormerCoordinator(
            groups.service.topic, records.partitions.moves, self.forwarder(any_node=True)
        )
        healing = HealingFeature(self, metadata)
        self.registry = RegistryFeature(self, metadata, tiers, records)
        monitoring = self.monitoring = MonitoringFeature(self, metadata, tiers, records, transactions)
        self.diagnosis = DiagnosisFeature(self, metadata)
        self.optional: dict[FeatureManifest, OptionalFeature] = {}
        for manifest in self.manifests:
            self.optional[manifest] = resolve_name(manifest.wiring)(self)
        serving = metadata, secret, logins, quotas, tiers, records, transactions, shares, groups
        self.features: Sequence[NodeFeature] = (
            *serving,
            witnesses,
            deleted_topics,
            disks,
            network,
            link_health,
            RightsFeature(self, metadata, records),
            stops,
            healing,
            *self.optional.values(),
        )
        """In the order in which they start. They stop in reverse."""
        self._handlers = (
            *metadata.handlers(quotas.client_quotas, records.partitions.served, shares.key_promises.check_may_grow),
            *logins.handlers(),
            *quotas.handlers(),
            *records.handlers(transactions.guard, hooks),
            *transactions.handlers(groups.service),
            *shares.handlers(),
            *groups.handlers(),
            *monitoring.handlers(),
        )

    def feature[F: OptionalFeature](self, kind: type[F]) -> F:
        """Returns an installed optional feature."""
        (feature,) = (feature for feature in self.optional.values() if isinstance(feature, kind))
        return feature

    def routes(self, served: Callable[[], Iterable[ApiKey]]) -> dict[ApiKey, Handler]:
        """Maps each Kafka API to the handler of the feature that serves it.

        The declarations of the handlers (`sprawl.broker.handlers.api`) decide which APIs exist and who may call them.
        `served` returns all served API keys, including those of these routes.
        """
        any_node_listeners = self.config.any_node_listeners
        routes: dict[ApiKey, Handler] = {}
        families = (
            ApiVersionsHandlers(
                lambda software: self.monitoring.client_telemetry.announced(served(), software),
                self.image,
                self.identity.node_id,
                any_node_listeners=any_node_listeners,
                unfinished=self.config.unstable_api_versions_enable,
            ),
            EnvelopeHandlers(routes, self.metadata.calls, self.quorum),
            *self._handlers,
        )

        def wrapped(declared: Api, own: Handler) -> Handler:
            return proven(declared, audited(declared, own, self.metadata.audit), self.groups.coordinators)

        @cache
        def routes_with(any_node: bool) -> dict[ApiKey, Handler]:
            forwarder = self.forwarder(any_node=any_node)
            found: dict[ApiKey, Handler] = {}
            for family in families:
                found.update(family.routes_through(forwarder, wrapped))
            if any_node:
                for feature in self.features:
                    found.update(feature.any_node_routes(forwarder))
            else:
                found.update(self.records.direct_routes(forwarder))
                found.update(self.former_coordinator.wrap(found))
            return found

        all_are_any = all(endpoint.name in any_node_listeners for endpoint in self.config.endpoints)
        routes.update(routes_with(all_are_any))
        if any_node_listeners and not all_are_any:
            for key, handler in routes_with(True).items():
                routes[key] = _by_listener(any_node_listeners, handler, routes[key])
        tunnels = Tunnels(self.forwarder(any_node=True), routes_with, any_node_listeners)
        api_versions = partial(tunnels.api_versions, routes[ApiKey.API_VERSIONS])
        routes[ApiKey.API_VERSIONS] = partial(self.metadata.endpoints.isolation.admit, api_versions)
        missing = APIS.keys() - routes.keys() - {declared.key for _, declared in LoginHandlers.apis()}
        assert not missing, f"no feature has handlers for {missing}"
        return routes

    def forwarder(self, *, any_node: bool) -> Forwarder:
        return Forwarder(
            self.identity.node_id,
            self.quorum,
            self.groups.coordinators,
            self.peers,
            self.metadata.controller_client,
            self.runtime.clock,
            self.metadata.endpoints.isolation,
            any_node=any_node,
        )


def _by_listener(any_node_listeners: Container[str], any_node: Handler, direct: Handler) -> Handler:
    return lambda context, request: (any_node if context.listener in any_node_listeners else direct)(context, request)


def bootstrap_routes(bootstrap: Bootstrap) -> dict[ApiKey, Handler]:
    """Returns the routes of a node that does not belong to a cluster yet."""
    return {**QuorumHandlers(bootstrap).routes(), ApiKey.FETCH: lambda _, request: bootstrap.fetch(request)}
