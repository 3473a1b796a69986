"""A listening socket and its connections.

`open` binds the address, so that the port is known and clients queue. `serve` starts accepting them.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from asyncio.tasks import sleep
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from sprawl.base.config.listeners import host_to_bind
from sprawl.base.contract.loads import WaitCause, WaitingRequest
from sprawl.base.reporting.client_harm import ClientHarm
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.reporting.request_waits import RequestWaits
from sprawl.base.runtime import Clock, ListeningSocket, Network
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.interface import AcceptedSocket, ProtocolFactory
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all, restarting
from sprawl.base.security.peers import PeerSession
from sprawl.base.wire.admission import Admission, ConnectionLimits
from sprawl.base.wire.connection import Connection
from sprawl.base.wire.dispatch import Dispatcher
from sprawl.base.wire.flow_control import FlowControl
from sprawl.base.wire.memory import RequestMemory, ResponseMemory
from sprawl.base.wire.proxy_protocol import ProxyGate, reject_header_before_tls
from sprawl.base.wire.scheduler import ACCEPT, BROKER_ACCEPT
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.framing import SCRATCH_BYTES

if TYPE_CHECKING:
    from sprawl.base.security.listener_tls import ListenerTls

log = logging.getLogger(__name__)

_SETUP_SECONDS = 0.00015
"""Approximate cost of creating a connection's transport and state."""
_MAX_AWAITING_SETUP = 4096
_SWEEP_SECONDS = 1.0
_CHECKS_PER_ITERATION = 200
"""Number of connections checked per event loop iteration, which takes 0.5 ms."""


class KafkaListener:
    """Serves Kafka clients on one address, and owns their connections.

    The lifecycle is `open`, `serve`, `drain`, `drained`, `stop`.
    """

    def __init__(
        self,
        name: str,
        host: str,
        port: int,
        *,
        network: Network,
        clock: Clock,
        dispatcher: Dispatcher,
        limits: ConnectionLimits,
        memory: RequestMemory,
        response_memory: ResponseMemory,
        ids: itertools.count[int],
        admission: Admission | None = None,
        tls: ListenerTls | None = None,
        flow: FlowControl | None = None,
        harm: ClientHarm | None = None,
        waits: RequestWaits | None = None,
        proxies: Sequence[str] = (),
    ) -> None:
        """Creates a listener that is not bound yet.

        A broker's listeners share `admission` and `flow`. Without `admission`, connections are unlimited. `tls` is
        None for plaintext. `proxies` are the addresses that send a PROXY header.
        """
        self.name = name
        self.host = host
        self._port = port
        self._network = network
        self._clock = clock
        self._dispatcher = dispatcher
        self._limits = limits
        self._memory = memory
        self._response_memory = response_memory
        self._ids = ids
        self._admission = admission or Admission()
        self.tls = tls
        self._proxies = ProxyGate(proxies) if proxies else None
        self._harm = harm or ClientHarm()
        self._waits = waits or RequestWaits()
        self._flow = flow or FlowControl(clock.monotonic)
        self._awaiting_setup: Counter[int] = Counter()
        """Number of accepted sockets that wait for their turn, by the scheduler's kind."""
        self._scratch = bytearray(SCRATCH_BYTES)
        self._log_limiter = LogLimiter()
        self._listener: ListeningSocket | None = None
        self._connections: dict[Connection, None] = {}
        """Connections in the order of their arrival. The order of a set would differ from run to run."""
        self._serving = False
        self._sweeper: asyncio.Task[None] | None = None
        self._empty = asyncio.Event()
        self._empty.set()

    @property
    def port(self) -> int:
        """The bound port once open, which the system chooses if the configured port is 0."""
        return self._listener.port if self._listener is not None else self._port

    @property
    def connections(self) -> int:
        return len(self._connections)

    async def open(self, *, shares_port: bool = False) -> None:
        """Binds the address.

        `shares_port` leaves the other IP version to another listener (KIP-797). Raises `OSError`.
        """
        self._listener = await self._network.listen(
            self._accept if self.tls is None else self._accept_tls,
            self.host if shares_port else host_to_bind(self.host),
            self._port,
            backlog=self._limits.backlog,
            preamble=self._prepare,
        )
        self._sweeper = restarting(self._sweep, f"sweep {self.name}")

    def serve(self) -> None:
        self._serving = True
        for connection in list(self._connections):
            connection.release()

    def end_throttling(self) -> None:
        """Unmutes all clients after a quota change. Those that still exceed their quota are throttled again."""
        for connection in list(self._connections):
            connection.end_throttling()

    def peer_sessions(self) -> list[PeerSession]:
        logins = (connection.state.login for connection in self._connections if connection.is_node)
        return [login.client.peer_session for login in logins if login and login.client and login.client.peer_session]

    async def end_revoked_sessions(self) -> None:
        async for connection in cooperatively(list(self._connections)):
            connection.end_if_revoked()

    def has_unacknowledged_producers(self, within_seconds: float) -> bool:
        """Returns True if a client that produces with acks=0 was active within the given time."""
        return any(
            connection.state.uses_acks_zero and connection.idle_seconds() < within_seconds
            for connection in self._connections
        )

    async def disconnect_producers(self) -> None:
        """Accepts no further connections, and closes those of non-idempotent producers between two requests."""
        if self._listener is not None:
            self._listener.close()
        producers = [connection for connection in self._connections if connection.may_lose_batches]
        if producers:
            await asyncio.wait([connection.close_when_idle() for connection in producers])

    def drain(self) -> None:
        """Accepts no further connections and requests. Each connection closes once its last response is sent."""
        if self._listener is not None:
            self._listener.close()
        for connection in list(self._connections):
            connection.drain()

    async def drained(self, timeout: float) -> None:
        """Waits up to `timeout` seconds for the last connection to close."""
        if not await wait_for_event(self._empty, timeout):
            log.info("%s: closing %d connections that did not finish in %.1f s", self.name, self.connections, timeout)

    async def stop(self) -> None:
        await cancel_all([self._sweeper])
        if self._listener is not None:
            self._listener.close()
        for connection in list(self._connections):
            connection.abort()
        if self._listener is not None:
            await self._listener.wait_closed()

    async def _wait_for_setup(self, host: str) -> None:
        """Waits for a new connection's turn. Raises `OSError` if too many wait already.

        Connections wait here instead of in the kernel's queue, where another broker could not overtake them.
        """
        kind = BROKER_ACCEPT if self._flow.is_broker_host(host) else ACCEPT
        if self._awaiting_setup[kind] >= min(_MAX_AWAITING_SETUP, self._admission.room):
            if self._log_limiter.due((self.name, "setup"), self._clock.monotonic()):
                log.warning(
                    "%s: closing new connections, because %d wait for the broker already. Their clients will retry",
                    self.name,
                    self._awaiting_setup[kind],
                )
            raise ConnectionAbortedError("too many connections wait for their setup")

        self._awaiting_setup[kind] += 1
        try:
            await self._flow.scheduler.wait_for_turn(kind, host, _SETUP_SECONDS)
        finally:
            self._awaiting_setup[kind] -= 1

    async def _prepare(self, accepted: AcceptedSocket) -> ProtocolFactory:
        """Waits for a turn, reads the PROXY header if one is required, and returns the protocol factory.

        Raises `OSError` if the connection must be closed.
        """
        await self._wait_for_setup(accepted.peer[0])
        try:
            client = None if self._proxies is None else await self._proxies.client_of(accepted)
            client = client or accepted.peer
            if self.tls is None:
                return partial(self._accept, client)
            await reject_header_before_tls(accepted)
        except ProtocolError as problem:
            if self._log_limiter.due((accepted.peer[0], "PROXY"), self._clock.monotonic()):
                log.warning("%s: closing a connection from %s: %s", self.name, accepted.peer[0], problem)
            raise ConnectionAbortedError(str(problem)) from None
        return partial(self._accept_tls, client)

    def _accept_tls(self, client: tuple[str, int] | None = None) -> asyncio.Protocol:
        from sprawl.base.wire.tls_channel import TlsChannel  # imports cryptography, which only TLS needs

        assert self.tls is not None, "this listener speaks TLS"
        return cast("asyncio.Protocol", TlsChannel(self._accept(client), self.tls.context, self.tls.principal_of))

    def _accept(self, client: tuple[str, int] | None = None) -> Connection:
        connection = Connection(
            next(self._ids),
            self._dispatcher,
            self._limits,
            self._memory,
            self._response_memory,
            self.name,
            self._clock.monotonic,
            self._register,
            self._unregister,
            self._scratch,
            self._log_limiter,
            self._network.zero_copy_transport,
            self._flow,
        )
        if client is not None:
            connection.set_client(*client)
        return connection

    def _register(self, connection: Connection) -> bool:
        """Registers a new connection. Returns False if the connection must be closed."""
        if not self._admission.enter(connection):
            return False

        self._connections[connection] = None
        if not self._serving:
            connection.hold()
        self._empty.clear()
        return True

    def _unregister(self, connection: Connection) -> None:
        if connection not in self._connections:
            return

        del self._connections[connection]
        self._admission.leave(connection)
        self._observe_broker(connection)
        self._observe_certificate(connection)
        if connection.has_sent_request and not connection.is_node:
            self._harm.disconnected(connection)
        if not self._connections:
            self._empty.set()

    async def _sweep(self) -> None:
        while True:
            await sleep(_SWEEP_SECONDS)
            self._admission.admit_waiting()  # the limit may have risen
            oldest = await self._check_connections()
            if self._dispatcher.is_open:  # until then, all clients wait for the broker to start
                self._waits.record_scan(self.name, oldest.values(), self._clock.monotonic())

    async def _check_connections(self) -> dict[WaitCause, WaitingRequest]:
        """Enforces the deadlines of all connections, and returns the oldest waiting request for each reason."""
        oldest: dict[WaitCause, WaitingRequest] = {}
        connections = list(self._connections)
        for start in range(0, len(connections), _CHECKS_PER_ITERATION):
            if start:
                await sleep(0)
            now = self._clock.monotonic()
            for connection in connections[start : start + _CHECKS_PER_ITERATION]:
                if connection not in self._connections:
                    continue
                connection.check_deadlines(now)
                self._observe_broker(connection)
                self._observe_certificate(connection)

                request = connection.oldest_wait(now)
                if request is not None and request.seconds >= oldest.get(request.waits_for, request).seconds:
                    oldest[request.waits_for] = request
        return oldest

    def _observe_broker(self, connection: Connection) -> None:
        if (peer := connection.state.peer) is not None:
            self._flow.broker_hosts[peer.node_id] = connection.client_host

    def _observe_certificate(self, connection: Connection) -> None:
        if connection.certificate is not None and connection.has_sent_request and not connection.is_node:
            self._harm.has_certificate(connection, connection.certificate, self._clock.wall_ms() / 1000)
