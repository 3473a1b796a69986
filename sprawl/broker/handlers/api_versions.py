"""ApiVersions (18): lists the supported APIs and the cluster's features, and detects misrouted clients.

Only APIs that have a handler are listed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable
from typing import Final

from sprawl.base.security.logins import LoginPhase
from sprawl.base.wire.dispatch import Hangup, Outcome, RequestContext
from sprawl.broker.handlers.api import APIS, Access, ApiHandlers, Callers, api
from sprawl.cluster.metadata.features import ALWAYS_ON, RELEASE_FLOOR, SUPPORTED
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.api import CONTROLLER_APIS, ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Response, binary, field
from sprawl_protocol.messages import (
    REQUESTS,
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)
from sprawl_protocol.primitives import Buffer

_SOFTWARE_NAMED_SINCE: Final = 3
_FEATURES_FROM_ZERO_SINCE: Final = 4
_IDENTITY_SINCE: Final = 5
_SOFTWARE: Final = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9.-]*[a-zA-Z0-9])?", re.ASCII)


class _EncodedVersions(Response, api_key=ApiKey.API_VERSIONS):
    """An encoded response that is shared by many connections."""

    frame: bytes = field(binary, default=b"")

    def framed(self, version: int, correlation_id: int) -> list[Buffer]:
        return [self.frame[:4] + correlation_id.to_bytes(4, "big") + self.frame[8:]]


class ApiVersionsHandlers(ApiHandlers):
    def __init__(
        self,
        served: Callable[[str], Iterable[ApiKey]],
        image: Callable[[], MetadataImage],
        node_id: int,
        *,
        any_node_listeners: Container[str] = (),
        unfinished: bool = False,
    ) -> None:
        """Configures the API versions to advertise.

        `served` returns the APIs for a client's software. On `any_node_listeners`, every broker serves all requests.
        `unfinished` also advertises the versions that Kafka marks as unstable.
        """
        self._served = served
        self._image = image
        self._node_id = node_id
        self._any_node_listeners = any_node_listeners
        self._unfinished = unfinished
        self._ranges: dict[tuple[tuple[ApiKey, ...], bool], list[ApiVersion]] = {}
        """The versions for clients, by served APIs and kind of listener. Each new connection asks for them."""
        self._for_nodes: dict[int, tuple[MetadataImage, Response]] = {}
        """The last response to other nodes, by version, and the image that it was made from. It takes 0.1 ms to make,
        and nodes ask on each of their many connections."""

    @api(ApiKey.API_VERSIONS, access=Access.EVERYONE)
    def api_versions(self, context: RequestContext, request: ApiVersionsRequest) -> Outcome:
        login = context.connection.login
        if login is not None and login.phase is LoginPhase.EXCHANGE:
            return _reject_during_sasl()

        version = context.api_version
        if not request.MIN_VERSION <= version <= request.MAX_VERSION:
            return ApiVersionsResponse(
                error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[self._range_of(ApiKey.API_VERSIONS)]
            )
        if version >= _SOFTWARE_NAMED_SINCE and not (
            _SOFTWARE.fullmatch(request.client_software_name) and _SOFTWARE.fullmatch(request.client_software_version)
        ):
            if login is not None:
                login.reject_versions()
            return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST)
        image = self._image()
        if version >= _IDENTITY_SINCE and self._misrouted(context, request, image):
            return ApiVersionsResponse(error_code=ErrorCode.REBOOTSTRAP_REQUIRED)
        if context.peer is None:
            software = f"{request.client_software_name} {request.client_software_version}"
            return self._response(context, image, software)
        known = self._for_nodes.get(version)
        if known is None or known[0] is not image:
            frame = b"".join(self._response(context, image, "").framed(version, 0))
            known = self._for_nodes[version] = (image, _EncodedVersions(frame=frame))
        return known[1]

    def _response(self, context: RequestContext, image: MetadataImage, software: str) -> ApiVersionsResponse:
        version, finalized = context.api_version, {**image.features, **ALWAYS_ON}
        return ApiVersionsResponse(
            api_keys=self._offered(context, software),
            supported_features=[
                SupportedFeatureKey(name=name, min_version=minimum, max_version=greatest)
                for name, (minimum, greatest) in SUPPORTED.items()
                if minimum > 0 or version >= _FEATURES_FROM_ZERO_SINCE
            ],
            finalized_features_epoch=max(image.offset, 0),
            finalized_features=[
                FinalizedFeatureKey(name=name, max_version_level=level, min_version_level=level)
                for name, level in finalized.items()
                if name != RELEASE_FLOOR
            ],
        )

    def _offered(self, context: RequestContext, software: str) -> list[ApiVersion]:
        """Returns the advertised APIs. Other brokers see all of them, because they may ask during startup."""
        if context.peer is not None:
            return [self._range_of(key) for key in sorted(REQUESTS)]

        served = tuple(self._served(software))
        ranges = self._ranges.get((served, context.to_controller))
        if ranges is None:
            ranges = self._ranges[served, context.to_controller] = [
                self._range_of(key)
                for key in sorted(served)
                if APIS[key].callers is not Callers.NODES and (not context.to_controller or key in CONTROLLER_APIS)
            ]
        return ranges.copy()

    def _misrouted(self, context: RequestContext, request: ApiVersionsRequest, image: MetadataImage) -> bool:
        """Returns True if the client expected a different cluster or broker (KIP-1242)."""
        if request.cluster_id is None:
            return False
        is_right_node = request.node_id == self._node_id or context.listener in self._any_node_listeners
        return request.cluster_id != image.cluster_id or not is_right_node

    def _range_of(self, key: ApiKey) -> ApiVersion:
        request, declared = REQUESTS[key], APIS.get(key)
        lowest, highest = request.MIN_VERSION, request.MAX_VERSION
        if declared is not None:
            lowest = lowest if declared.announced_from is None else declared.announced_from
            highest = highest if declared.announced_to is None or self._unfinished else declared.announced_to
        return ApiVersion(api_key=key, min_version=lowest, max_version=highest)


async def _reject_during_sasl() -> Response:
    response = ApiVersionsResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
    raise Hangup("sent ApiVersions during its SASL exchange", response)
