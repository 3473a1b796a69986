"""What a group's coordinator collects from all brokers about its consumers: errors and fetch positions."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall

LONGEST_NAME: Final = 250

HTTP_CLIENT_ID: Final = "http"
"""The client id of all callers of the HTTP API, for quotas and in groups."""
LINK_CLIENT_PREFIX: Final = "sprawl-link-"
"""The client ID of a link at its source, without the link's name."""


class ClientName(Struct, frozen=True, array_like=True, gc=False):
    """Identifies a consumer, because a Fetch request contains no group ID."""

    id: str
    host: str

    @classmethod
    def of(cls, client_id: str, host: str) -> ClientName:
        return cls(client_id[:LONGEST_NAME], host.lstrip("/"))

    def __str__(self) -> str:
        return f"client {self.id} on {self.host}"


class ClientFactKind(StrEnum):
    DENIED = "denied"
    THROTTLED = "throttled"
    COMMIT_REFUSED = "commit-refused"
    FENCED = "fenced"
    RELEASED = "released"
    LOCK_EXPIRED = "lock-expired"
    DEAD_LETTERED = "dead-lettered"
    DROPPED = "dropped"
    """A share group has discarded records after their last delivery attempt, without a dead letter."""
    OTHER = "other"

    @classmethod
    def _missing_(cls, value: object) -> ClientFactKind:
        """Accepts the kinds of later releases."""
        return cls.OTHER


class ClientFact(Struct, frozen=True):
    """Something that a broker did to a client, such as a denial or throttling. Fields that do not apply are empty."""

    kind: ClientFactKind
    client: ClientName | None = None
    group: str = ""
    topic: str = ""
    error: str = ""
    """The name of Kafka's error code."""


class CountedFact(Struct, frozen=True):
    fact: ClientFact
    count: int
    first_seconds_ago: float
    last_seconds_ago: float


class FetchPosition(Struct, frozen=True, array_like=True, gc=False):
    client: ClientName
    topic: str
    partition: int
    offset: int
    idle_seconds: float = 0.0
    """Time since the client's latest fetch."""
    is_repeated: bool = False
    """True if the client keeps going back to `offset`."""


class ClientFactsQuery(Struct, frozen=True):
    positions_of: list[ClientName]


class NodeClientFacts(Struct, frozen=True):
    facts: list[CountedFact]
    positions: list[FetchPosition]
    is_overloaded: bool


CLIENT_FACTS: Final = NodeCall[ClientFactsQuery, NodeClientFacts]("client-facts", channel="unread records")
