"""FindCoordinator in every version, over real bytes."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.base.security.access import Operation
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.coordinators.topic import CoordinatorKind
from sprawl.broker.handlers.coordinators import CoordinatorHandlers
from sprawl.broker.routing.endpoints import AdvertisedAddress
from sprawl.broker.routing.isolation import Isolation
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FindCoordinatorRequest
from tests.broker.handlers.wired import Denying, call_handler, versions_of

GROUP = "g"


@dataclass
class FakeLocator:
    """Coordinates everything on one node, once its topic exists."""

    leader: int = 1
    exists: bool = True
    created: int = 0

    def leader_of(self, key: str) -> int | None:
        return self.leader if self.exists else None

    async def ensure_topic(self) -> None:
        self.created += 1
        self.exists = True


def find_node(context: RequestContext, node: int) -> tuple[int, AdvertisedAddress] | None:
    return None if node < 0 else (node, AdvertisedAddress("localhost", 9092))


def find(request: FindCoordinatorRequest, version: int, locator: FakeLocator | None = None, **denied: Any) -> Any:
    coordinators = {CoordinatorKind.GROUP: locator or FakeLocator(), CoordinatorKind.TRANSACTION: FakeLocator(leader=2)}
    handlers = CoordinatorHandlers(
        coordinators, SimpleNamespace(find=find_node, isolation=Isolation()), Denying(**denied)
    )
    return asyncio.run(call_handler(handlers.find_coordinator, request, version))


@pytest.mark.parametrize("version", versions_of(FindCoordinatorRequest))
def test_find_coordinator_of_groups(version: int) -> None:
    if version < 4:
        found = find(FindCoordinatorRequest(key=GROUP), version)
        assert (found.error_code, found.node_id, found.host, found.port) == (ErrorCode.NONE, 1, "localhost", 9092)
    else:
        found = find(FindCoordinatorRequest(coordinator_keys=[GROUP, "other"]), version)
        assert [(each.key, each.node_id, each.error_code) for each in found.coordinators] == [
            (GROUP, 1, ErrorCode.NONE),
            ("other", 1, ErrorCode.NONE),
        ]


def test_first_find_coordinator_creates_the_topic() -> None:
    locator = FakeLocator(exists=False)
    found = find(FindCoordinatorRequest(key=GROUP), 3, locator)
    assert (found.error_code, found.node_id, locator.created) == (ErrorCode.NONE, 1, 1)


def test_partition_without_leader_has_no_coordinator() -> None:
    found = find(FindCoordinatorRequest(key=GROUP), 3, FakeLocator(leader=-1))
    assert (found.error_code, found.node_id, found.host) == (ErrorCode.COORDINATOR_NOT_AVAILABLE, -1, "")
    assert found.error_message


REFUSED = ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize(("version", "key_type"), [(2, 2), (5, 2), (6, 9)])
def test_find_coordinator_rejects_an_unknown_key_type(version: int, key_type: int) -> None:
    request = FindCoordinatorRequest(key_type=key_type)
    if version < 4:
        request.key = "x"
    else:
        request.coordinator_keys = ["x"]
    found = find(request, version)
    result = found if version < 4 else found.coordinators[0]
    assert result.error_code == REFUSED and result.error_message


def test_transactions_have_their_own_coordinator() -> None:
    request = FindCoordinatorRequest(key="x", key_type=1)
    assert find(request, 2).node_id == 2
    denied = find(request, 2, forbidden={(Operation.DESCRIBE, "x")})
    assert denied.error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED


def test_find_coordinator_needs_describe_on_the_group() -> None:
    request = FindCoordinatorRequest(coordinator_keys=[GROUP])
    (found,) = find(request, 6, forbidden={(Operation.DESCRIBE, GROUP)}).coordinators
    assert found.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED
