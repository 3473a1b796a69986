"""Handlers behind real bytes: each request is encoded, parsed and answered; the answer is encoded and parsed."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any
from uuid import UUID

from sprawl.base.security.access import ANONYMOUS, Operation, Requester, Resource, ResourceType, Scope
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.dispatch import Handler, RequestContext, response_of
from sprawl_protocol.message import Request, Response
from tests.broker.groups.fakes import Coordinating


@dataclass
class Denying:
    """An authorizer that forbids what is listed."""

    forbidden: set[tuple[Operation, str]] = field(default_factory=set)

    @property
    def version(self) -> int:
        return hash(frozenset(self.forbidden))

    def authorize(self, requester: Requester, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
        return (operation, resource.name) not in self.forbidden

    def authorize_any(self, requester: Requester, operation: Operation, kind: ResourceType) -> bool:
        return (operation, "*") not in self.forbidden

    def scope(self, requester: Requester, operation: Operation, kind: ResourceType) -> Scope | None:
        return None


@dataclass
class FakeTopic:
    name: str
    id: UUID
    partitions: tuple[int, ...]


class FakeImage:
    def __init__(self, *topics: FakeTopic) -> None:
        self.topics = {topic.name: topic for topic in topics}
        self.topics_by_id = {topic.id: topic for topic in topics}


def versions_of(request: type[Request]) -> range:
    return range(request.MIN_VERSION, request.MAX_VERSION + 1)


async def call_handler(
    handler: Handler,
    request: Request,
    version: int,
    client_id: str = "client",
    peer: PeerIdentity | None = None,
    software: str = "",
) -> Any:
    context = RequestContext(version, client_id, "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1, software, peer=peer)
    response = await response_of(handler(context, type(request).parse(request.encode(version), version)))
    assert isinstance(response, Response)
    return type(request).RESPONSE.parse(response.encode(version), version)


__all__ = ["Coordinating", "Denying", "FakeImage", "FakeTopic", "call_handler", "versions_of"]
