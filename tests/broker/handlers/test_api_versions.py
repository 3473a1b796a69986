"""ApiVersions: the advertised APIs and request validation."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.security.logins import ConnectionLogin
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.dispatch import ConnectionState, RequestContext
from sprawl.broker.handlers.api_versions import ApiVersionsHandlers
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.services import APIS
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import REQUESTS, ApiVersionsRequest, ApiVersionsResponse
from tests.broker.handlers.wired import call_handler, versions_of

SERVED = [ApiKey.PRODUCE, ApiKey.FETCH, ApiKey.INIT_PRODUCER_ID, ApiKey.API_VERSIONS]
assert set(SERVED) <= APIS.keys()
IMAGE = MetadataImage("the-cluster", offset=42, features={"metadata.version": 29})


def handlers(*, any_node: bool = False) -> ApiVersionsHandlers:
    return ApiVersionsHandlers(lambda _: SERVED, lambda: IMAGE, 1, any_node_listeners=["PLAINTEXT"] if any_node else [])


async def answer(version: int, *, any_node: bool = False, **fields: Any) -> Any:
    named = {"client_software_name": "librdkafka", "client_software_version": "2.6.1"} if version >= 3 else {}
    request = ApiVersionsRequest(**{**named, **fields})
    return await call_handler(handlers(any_node=any_node).api_versions, request, version)


@pytest.mark.parametrize("version", versions_of(ApiVersionsRequest))
async def test_api_versions_lists_exactly_the_routed_apis(version: int) -> None:
    found = await answer(version)
    assert found.error_code == 0
    assert {each.api_key: (each.min_version, each.max_version) for each in found.api_keys} == {
        ApiKey.PRODUCE: (0, 13),
        ApiKey.FETCH: (4, 18),
        ApiKey.API_VERSIONS: (0, 5),
        ApiKey.INIT_PRODUCER_ID: (0, 5),
    }
    if version >= 3:
        assert found.finalized_features_epoch == 42
        assert {each.name: each.max_version_level for each in found.finalized_features} == {
            "metadata.version": 29,
            "kraft.version": 1,
            "eligible.leader.replicas.version": 1,
        }
        known = {"metadata.version", "kraft.version", "eligible.leader.replicas.version"}
        known |= {"transaction.version", "group.version", "share.version", "streams.version"} if version >= 4 else set()
        assert {each.name for each in found.supported_features} == known


def test_unsupported_api_versions_request_gets_supported_range() -> None:
    context = RequestContext(6, "client", "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1)
    found = handlers().api_versions(context, ApiVersionsRequest())
    assert found.error_code == ErrorCode.UNSUPPORTED_VERSION
    assert [(each.api_key, each.min_version, each.max_version) for each in found.api_keys] == [(18, 0, 5)]
    found.encode(0)


@pytest.mark.parametrize(
    ("name", "version"), [("", "1"), ("kafka", ""), ("-x", "1"), ("a b", "1"), ("x.", "1"), ("x", "1\n")]
)
async def test_invalid_client_software_name_or_version_is_rejected(name: str, version: str) -> None:
    found = await answer(3, client_software_name=name, client_software_version=version)
    assert (found.error_code, found.api_keys) == (ErrorCode.INVALID_REQUEST, [])


def test_client_can_retry_with_v0_after_its_software_name_is_rejected() -> None:
    login = ConnectionLogin(lambda: None)
    connection = ConnectionState("127.0.0.1", ANONYMOUS, "SASL", 1, login=login)
    assert login.admits(ApiKey.API_VERSIONS, 3)
    request = ApiVersionsRequest(client_software_name="my app", client_software_version="1")
    assert handlers().api_versions(connection.of_request(3, "client"), request).error_code == ErrorCode.INVALID_REQUEST
    assert login.admits(ApiKey.API_VERSIONS, 0)
    assert login.admits(ApiKey.SASL_HANDSHAKE, 1)


@pytest.mark.parametrize(
    ("cluster", "node", "any_node", "reached"),
    [
        (None, -1, False, True),
        (None, 9, False, True),
        ("the-cluster", 1, False, True),
        ("the-cluster", 2, False, False),
        ("the-cluster", -1, False, False),
        ("another", 1, False, False),
        ("the-cluster", 2, True, True),
        ("another", 2, True, False),
    ],
)
async def test_wrong_cluster_or_node_id_returns_rebootstrap_required(
    cluster: str | None, node: int, any_node: bool, reached: bool
) -> None:
    found = await answer(5, any_node=any_node, cluster_id=cluster, node_id=node)
    assert found.error_code == (0 if reached else ErrorCode.REBOOTSTRAP_REQUIRED)
    assert bool(found.api_keys) == reached


def test_cached_response_for_peers_is_refreshed_when_metadata_changes() -> None:
    image = IMAGE
    node = ApiVersionsHandlers(lambda _: SERVED, lambda: image, 1)
    peer = PeerIdentity(2, "directory", "the-cluster")
    context = RequestContext(3, "node-2", "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1, peer=peer)
    request = ApiVersionsRequest(client_software_name="sprawl", client_software_version="1")

    def answered(correlation_id: int) -> ApiVersionsResponse:
        frame = b"".join(node.api_versions(context, request).framed(3, correlation_id))
        assert (int.from_bytes(frame[:4], "big"), int.from_bytes(frame[4:8], "big")) == (len(frame) - 4, correlation_id)
        return ApiVersionsResponse.parse(frame, 3, 8)

    first = answered(7)
    assert {each.api_key for each in first.api_keys} == {int(key) for key in REQUESTS}
    assert answered(8) == first
    image = replace(image, offset=43)
    assert answered(9).finalized_features_epoch == 43


def test_unstable_api_version_is_advertised_only_if_enabled() -> None:
    def highest(*, unfinished: bool) -> int:
        node = ApiVersionsHandlers(lambda _: [ApiKey.INIT_PRODUCER_ID], lambda: IMAGE, 1, unfinished=unfinished)
        request = ApiVersionsRequest(client_software_name="a", client_software_version="1")
        answer = node.api_versions(RequestContext(3, "c", "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1), request)
        assert isinstance(answer, ApiVersionsResponse)
        return answer.api_keys[0].max_version

    assert (highest(unfinished=False), highest(unfinished=True)) == (5, 6)
