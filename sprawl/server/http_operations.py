"""Binds the operations of the HTTP API to a broker's services."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Final

from sprawl.base.runtime import Runtime
from sprawl.base.wire.dispatch import Handler
from sprawl.node.listeners import Listeners
from sprawl.node.services import Services
from sprawl.operations.http.asking import ClusterClient
from sprawl.operations.http.declarations import HttpOperation, HttpRoutes
from sprawl.server.api.acls import AclRoutes, QuotaRoutes
from sprawl.server.api.buckets import BucketRoutes
from sprawl.server.api.clusters import ClusterRoutes
from sprawl.server.api.configs import ConfigRoutes
from sprawl.server.api.deleted_topics import DeletedTopicRoutes
from sprawl.server.api.diagnosis import AlertRoutes, DiagnosisRoutes
from sprawl.server.api.group_pauses import PauseRoutes
from sprawl.server.api.groups import GroupRoutes
from sprawl.server.api.histories import HistoryRoutes
from sprawl.server.api.http_logins import HttpLogins
from sprawl.server.api.job_queues import JobQueueRoutes
from sprawl.server.api.keys import KeyRoutes
from sprawl.server.api.loads import BackupRoutes, DiskRoutes, LoadRoutes
from sprawl.server.api.login_routes import LoginRoutes
from sprawl.server.api.nodes import NodeRoutes
from sprawl.server.api.overlay import OverlayRoutes
from sprawl.server.api.plans import PlanRoutes
from sprawl.server.api.queues import QueueRoutes
from sprawl.server.api.record_search import SearchRoutes
from sprawl.server.api.records import RecordRoutes
from sprawl.server.api.rights import RightsRoutes
from sprawl.server.api.topic_activity import TopicActivityRoutes
from sprawl.server.api.topics import TopicContentRoutes, TopicRoutes
from sprawl.server.features import INSTALLED_FEATURES
from sprawl_protocol.api import ApiKey

if TYPE_CHECKING:
    from sprawl.server.api.openid_login import OpenIdLogin

ROUTES: Final[tuple[type[HttpRoutes], ...]] = (
    ClusterRoutes,
    TopicRoutes,
    DeletedTopicRoutes,
    TopicActivityRoutes,
    TopicContentRoutes,
    ConfigRoutes,
    RecordRoutes,
    SearchRoutes,
    KeyRoutes,
    GroupRoutes,
    PauseRoutes,
    QueueRoutes,
    JobQueueRoutes,
    NodeRoutes,
    DiagnosisRoutes,
    AclRoutes,
    RightsRoutes,
    QuotaRoutes,
    HistoryRoutes,
    LoadRoutes,
    OverlayRoutes,
    BackupRoutes,
    BucketRoutes,
    DiskRoutes,
    AlertRoutes,
    PlanRoutes,
    *(resolve_name(routes) for manifest in INSTALLED_FEATURES for routes in manifest.routes),
)


def all_operations(
    logins: HttpLogins, services: Services, routes: dict[ApiKey, Handler], listeners: Listeners, runtime: Runtime
) -> Iterator[HttpOperation]:
    """Yields all HTTP operations, including the login routes. Raises `ConfigError`."""
    yield from LoginRoutes(logins, services.identity, _openid_login(logins, services)).operations()
    yield from operations_of(services, routes, listeners, runtime)


def _openid_login(logins: HttpLogins, services: Services) -> OpenIdLogin | None:
    config, runtime = services.config, services.runtime
    rules = config.openid
    if rules is None:
        return None
    from sprawl.base.security.openid import OpenIdProvider
    from sprawl.server.api.openid_login import OpenIdLogin  # joserfc takes time to import

    return OpenIdLogin(OpenIdProvider(rules, runtime), logins, runtime, services.secrets, config.http_path_prefix)


def operations_of(
    services: Services, routes: dict[ApiKey, Handler], listeners: Listeners, runtime: Runtime
) -> Iterator[HttpOperation]:
    """The operations that need no logins. Raises `ConfigError`."""
    cluster = ClusterClient(services, routes, runtime, listeners.name)
    operations = (operation for family in ROUTES for operation in family(cluster).operations())
    return (replace(operation, budget=cluster.budget) for operation in operations)
