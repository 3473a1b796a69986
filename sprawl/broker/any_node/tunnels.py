"""Lets a tool reach any broker through the broker that it is connected to.

After authentication, the tool sends ApiVersions with the software name `sprawl-tunnel` and the ID of the target broker
(KIP-1242). The connection then becomes a tunnel:

- Metadata and FindCoordinator report the real brokers, even with `sprawl.routing=any`. Without a target ID, nothing
  else changes.
- The target handles the requests that concern one broker but have no field for its ID.
- All other requests are routed as with `sprawl.routing=any`.

Requests are forwarded in envelopes with the tool's principal, so the receiving broker checks access, and may run any
release. The connected broker applies the quotas.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from sprawl.base.security.logins import LoginPhase
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import ConnectionState, Handler, Hangup, Outcome, RequestContext, response_of
from sprawl.base.wire.tunnels import TUNNEL_FEATURE, TUNNEL_SOFTWARE
from sprawl.broker.handlers.forwarder import Forwarder
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import ApiVersionsRequest, ApiVersionsResponse, FetchRequest, SupportedFeatureKey

ABOUT_ONE_BROKER: Final = frozenset(
    {ApiKey.API_VERSIONS, ApiKey.DESCRIBE_LOG_DIRS, ApiKey.FETCH, ApiKey.LIST_GROUPS, ApiKey.LIST_TRANSACTIONS}
)
_API_VERSIONS_OF_ALL_RELEASES: Final = 4
_SECONDS: Final = 30.0


class Tunnels:
    def __init__(
        self,
        forwarder: Forwarder,
        routes_with: Callable[[bool], Mapping[ApiKey, Handler]],
        any_node_listeners: Container[str],
    ) -> None:
        """Sets up tunnels for `any_node_listeners`.

        `routes_with(True)` returns the routes of `sprawl.routing=any`, and `routes_with(False)` the direct ones.
        """
        self._forwarder = forwarder
        self._routes_with = routes_with
        self._any_node_listeners = any_node_listeners

    def api_versions(self, handler: Handler, context: RequestContext, request: ApiVersionsRequest) -> Outcome:
        """Opens a tunnel if the request asks for one, and otherwise calls `handler`."""
        connection = context.connection
        if request.client_software_name != TUNNEL_SOFTWARE or connection.is_internal:
            return handler(context, request)
        is_logged_in = connection.login is None or connection.login.phase is LoginPhase.OPEN
        if context.is_inter_broker or context.to_controller or not is_logged_in:
            return handler(context, request)
        return self._open(connection, context, request)

    async def _open(
        self, connection: ConnectionState, context: RequestContext, request: ApiVersionsRequest
    ) -> Response:
        """Returns the API versions of the target broker. Raises `ApiError`, `Hangup`."""
        image, me = self._forwarder.image, self._forwarder.node_id
        broker = me if request.node_id < 0 else request.node_id
        if request.cluster_id not in (None, image.cluster_id) or (broker != me and broker not in image.brokers):
            raise ApiError(ErrorCode.REBOOTSTRAP_REQUIRED, f"This broker is not part of cluster {image.cluster_id}.")
        answer = await self._ask(broker, replace(context, api_version=_API_VERSIONS_OF_ALL_RELEASES), request)
        assert isinstance(answer, ApiVersionsResponse), "only nodes get encoded versions"
        answer.supported_features.append(SupportedFeatureKey(name=f"{TUNNEL_FEATURE}{me}"))
        connection.sees_all_brokers = True
        if broker != me or (request.node_id == me and context.listener in self._any_node_listeners):
            to_broker = dict.fromkeys(ABOUT_ONE_BROKER, partial(self._ask, broker))
            connection.tunnel = {**self._routes_with(True), **to_broker}
        return answer

    async def _ask(self, broker: int, context: RequestContext, request: Request) -> Response | None:
        """Sends a request to a broker, which may be the local one. Raises `ApiError`.

        If the broker is unreachable, the client is disconnected, as it would be from a direct connection.
        """
        if broker == self._forwarder.node_id:
            return await response_of(self._routes_with(False)[request.API_KEY](context, request))
        waits = max(request.max_wait_ms, 0) / 1000 if isinstance(request, FetchRequest) else 0.0
        try:
            answer: Response = await self._forwarder.ask_other(broker, context, request, _SECONDS + waits)
        except ClientError as problem:
            raise Hangup(f"broker {broker} does not respond through the tunnel: {problem}") from None
        return answer
