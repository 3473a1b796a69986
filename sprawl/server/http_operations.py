"""The operations of a node's HTTP API, connected with its services."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from sprawl.api.acls import AclRoutes, QuotaRoutes
from sprawl.api.asking import ClusterClient
from sprawl.api.balancing import BalancerRoutes, ForecastRoutes
from sprawl.api.clusters import ClusterRoutes
from sprawl.api.configs import ConfigRoutes
from sprawl.api.connectors import ConnectorRoutes
from sprawl.api.declarations import HttpOperation
from sprawl.api.delays import DelayRoutes
from sprawl.api.deleted_topics import DeletedTopicRoutes
from sprawl.api.diagnosis import AlertRoutes, DiagnosisRoutes
from sprawl.api.group_pauses import PauseRoutes
from sprawl.api.groups import GroupRoutes
from sprawl.api.histories import HistoryRoutes
from sprawl.api.hotspots import HotspotRoutes
from sprawl.api.http_logins import HttpLogins
from sprawl.api.keys import KeyRoutes
from sprawl.api.links import LinkRoutes
from sprawl.api.loads import BackupRoutes, DiskRoutes, LoadRoutes
from sprawl.api.login_routes import LoginRoutes
from sprawl.api.nodes import NodeRoutes
from sprawl.api.queues import QueueRoutes
from sprawl.api.record_search import SearchRoutes
from sprawl.api.records import RecordRoutes
from sprawl.api.rights import RightsRoutes
from sprawl.api.schema_refusals import SchemaRefusalRoutes
from sprawl.api.sql import SqlRoutes
from sprawl.api.topic_activity import TopicActivityRoutes
from sprawl.api.topics import TopicContentRoutes, TopicRoutes
from sprawl.node.listeners import Listeners
from sprawl.node.services import Services
from sprawl.runtime import Runtime
from sprawl.wire.dispatch import Handler
from sprawl_protocol.api import ApiKey

if TYPE_CHECKING:
    from sprawl.api.openid_login import OpenIdLogin

ROUTES: Final = (
    ClusterRoutes,
    BalancerRoutes,
    ForecastRoutes,
    HotspotRoutes,
    TopicRoutes,
    DeletedTopicRoutes,
    TopicActivityRoutes,
    TopicContentRoutes,
    ConfigRoutes,
    RecordRoutes,
    SearchRoutes,
    KeyRoutes,
    SqlRoutes,
    SchemaRefusalRoutes,
    DelayRoutes,
    GroupRoutes,
    PauseRoutes,
    QueueRoutes,
    NodeRoutes,
    DiagnosisRoutes,
    ConnectorRoutes,
    AclRoutes,
    RightsRoutes,
    QuotaRoutes,
    HistoryRoutes,
    LoadRoutes,
    BackupRoutes,
    DiskRoutes,
    AlertRoutes,
    LinkRoutes,
)


def all_operations(
    logins: HttpLogins, services: Services, routes: dict[ApiKey, Handler], listeners: Listeners, runtime: Runtime
) -> Iterator[HttpOperation]:
    """Raises `ConfigError`."""
    yield from LoginRoutes(logins, services.identity, _openid_login(logins, services)).operations()
    yield from operations_of(services, routes, listeners, runtime)


def _openid_login(logins: HttpLogins, services: Services) -> OpenIdLogin | None:
    config, runtime = services.config, services.runtime
    rules = config.openid
    if rules is None:
        return None
    from sprawl.api.openid_login import OpenIdLogin  # joserfc takes time to import
    from sprawl.security.openid import OpenIdProvider

    return OpenIdLogin(OpenIdProvider(rules, runtime), logins, runtime, services.secrets, config.http_path_prefix)


def operations_of(
    services: Services, routes: dict[ApiKey, Handler], listeners: Listeners, runtime: Runtime
) -> Iterator[HttpOperation]:
    """The operations that need no logins. Raises `ConfigError`."""
    cluster = ClusterClient(services, routes, runtime, listeners.name)
    operations = (operation for family in ROUTES for operation in family(cluster).operations())
    return (replace(operation, budget=cluster.budget) for operation in operations)
