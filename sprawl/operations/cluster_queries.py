"""The interface between operations and a cluster.

`sprawl-admin` implements it with client connections. The HTTP API implements it with its own broker's handlers and the
caller's permissions.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.brokers import BrokerRow
from sprawl.base.contract.loads import ClusterBackup, LoadRow
from sprawl.base.contract.network import NetworkHealth
from sprawl.base.contract.replica_status import ReplicaReport
from sprawl.base.contract.secret_rotation import SecretRotation
from sprawl.base.contract.traffic_drops import TrafficDrop
from sprawl.base.contract.verdicts import Verdict
from sprawl_protocol.message import Request, Response


@dataclass(frozen=True, slots=True)
class Vantage:
    """Whose view of the cluster a client has, and what it reaches from its own location."""

    broker: int | None = None
    """The broker that answers the queries; None for Kafka."""
    passed_over: str = ""
    """The address of the first broker, if another one answers because it had no controller."""
    serving_fenced: frozenset[int] = frozenset()
    """Fenced brokers that serve this client."""
    unreachable_addresses: Mapping[int, str] = field(default_factory=dict)
    """The advertised addresses of brokers that this client reaches only through another broker."""


class ClusterQueries(Protocol):
    """Sends requests to the brokers of a cluster."""

    async def ask[R: Response](
        self,
        message: Request,
        answer: type[R],
        broker: int | None = None,
        *,
        version: int | None = None,
    ) -> R:
        """Sends a request to this broker or to any, with at most the given version.

        Raises `ClusterRefusedError`.
        """
        ...

    async def brokers(self) -> list[int]:
        """Returns the brokers that serve clients. Raises `ClusterRefusedError`."""
        ...

    def now_ms(self) -> int: ...

    @property
    def timeout_ms(self) -> int:
        """Time that a broker may take for a change."""
        ...

    async def silent(self, brokers: Sequence[int]) -> list[int]:
        """Returns the brokers among `brokers` that do not respond within two seconds."""
        ...

    def refused_certificates(self) -> Mapping[int, str]:
        """Returns why this client has rejected the certificates at brokers' own addresses. Call `silent` first."""
        ...

    async def prefer_broker_with_controller(self) -> None:
        """Switches to another broker if the current one is isolated, because its metadata may be stale."""
        ...

    async def vantage(self, brokers: Sequence[BrokerRow]) -> Vantage:
        """Tries the addresses that were in doubt. Call `silent` first."""
        ...

    async def network(self) -> NetworkHealth | None:
        """Returns the impaired links, as `GET /v1/network` does; None if not supported.

        Raises `ClusterRefusedError`.
        """
        ...

    async def coordinator(self, group: str) -> int:
        """Returns the coordinator of a group, once it has loaded its state. Raises `ClusterRefusedError`."""
        ...

    async def coordinator_of_transaction(self, name: str) -> int: ...

    async def with_retries[T](self, work: Callable[[], Awaitable[T]], *, only_reads: bool = False) -> T:
        """Retries work after retriable errors, until the timeout. Raises the exceptions of the work."""
        ...

    def offers(self, request: type[Request]) -> bool:
        """Returns True if brokers announce this request."""
        ...

    def version_of(self, request: type[Request]) -> int:
        """Returns the newest version of a request that brokers know. Raises `ClusterRefusedError`."""
        ...

    def must_offer(self, request: type[Request]) -> None:
        """Checks that the brokers support this API. Raises `ClusterRefusedError`."""
        ...

    async def alerts(self) -> list[Alert] | None:
        """Returns the alerts that fire on all nodes, as `GET /v1/alerts` does; None if not supported.

        Raises `ClusterRefusedError`.
        """
        ...

    async def loads(self) -> list[LoadRow] | None:
        """Returns the load of each node, as `GET /v1/load` does; None if not supported.

        Raises `ClusterRefusedError`.
        """
        ...

    async def backup(self) -> ClusterBackup | None:
        """Returns the backup's age, as `GET /v1/backup` does; None if not supported.

        Raises `ClusterRefusedError`.
        """
        ...

    async def secret_rotation(self) -> SecretRotation | None:
        """Returns the nodes' secrets, as `GET /v1/secret` does; None if not supported.

        Raises `ClusterRefusedError`.
        """
        ...

    async def replica_reports(self) -> list[ReplicaReport] | None:
        """Returns the replicas of offline partitions and all damaged ones; None if not supported.

        Raises `ClusterRefusedError`.
        """
        ...

    async def traffic_drops(self) -> list[TrafficDrop]:
        """Returns the topics that get far fewer records than usual. Raises `ClusterRefusedError`."""
        ...

    async def verdicts(self, group: str | None = None) -> list[Verdict] | None:
        """Returns the lag diagnoses of one group or of all, as `GET /v1/verdicts` does; None if not supported.

        Raises `ClusterRefusedError`.
        """
        ...

    async def is_port_closed(self, host: str, port: int) -> bool:
        """Returns True if no process listens there. A process that hangs still does."""
        ...

    def random_bytes(self, count: int) -> bytes: ...


class HttpQueries(ClusterQueries, Protocol):
    async def http[T](self, method: str, path: str, body: object = None, *, answer: type[T]) -> T:
        """Asks the HTTP API of any node."""
