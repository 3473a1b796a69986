"""The network that all simulated hosts share: their names, listeners and connections, and the links between them."""

from __future__ import annotations

import asyncio
import errno
import os
import random
import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from math import log
from typing import TYPE_CHECKING, Final

from tools.simulated_runtime.connections import SimulatedTransport
from tools.simulated_runtime.pipes import Mark
from tools.simulated_runtime.scheduler import Event, Scheduler

if TYPE_CHECKING:
    from tools.simulated_runtime.network import SimulatedDatagram
    from tools.simulated_runtime.node import Process, SimulatedNode


_LOOPBACK: Final = frozenset({"127.0.0.1", "localhost", "::1"})
_ANY: Final = frozenset({"", "0.0.0.0", "::"})
_FIRST_EPHEMERAL: Final = 32768


class Listening:
    """A port that a process accepts connections on."""

    __slots__ = ("backlog", "factory", "loopback_only", "process", "secured", "waiting")

    def __init__(
        self,
        process: Process,
        factory: Callable[[], asyncio.BaseProtocol],
        *,
        backlog: int,
        loopback_only: bool,
        secured: bool,
    ) -> None:
        self.process = process
        self.factory = factory
        self.backlog = backlog
        self.loopback_only = loopback_only
        self.secured = secured
        self.waiting = 0


@dataclass(slots=True)
class NameServer:
    """DNS as one node sees it."""

    delay: float = 0.0
    """Seconds until a lookup ends."""
    is_silent: bool = False
    """True if a lookup ends without an answer."""


class Fabric:
    def __init__(self, scheduler: Scheduler) -> None:
        self.scheduler = scheduler
        self.links = Links()
        self.give_up = 60.0
        """Seconds without an acknowledgement after which TCP aborts a connection."""
        self.connect_timeout = 20.0
        self.detection = (5.0, 30.0)
        """The range of seconds until keepalives detect that an idle connection's peer has lost power."""
        self.has_dns = False
        """True if connections look up host names. Otherwise a name is as good as an address."""
        self.wrong_addresses: dict[str, str] = {}
        """Addresses that DNS returns for host names, instead of their own."""
        self._name_servers: dict[str, NameServer] = {}
        self.listening: dict[tuple[str, int], Listening] = {}
        self.datagrams: dict[tuple[str, int], SimulatedDatagram] = {}
        self._nodes: dict[str, SimulatedNode] = {}
        self._accepting: dict[SimulatedTransport, Listening] = {}
        self._connections: list[tuple[SimulatedTransport, SimulatedTransport]] = []
        self._connection_count = 0

    def add_node(self, node: SimulatedNode) -> None:
        self._nodes[node.name] = self._nodes[node.address] = node
        self.links.add_node(node.name)

    def trace(self, event: Event, a: int, b: int, c: int) -> None:
        self.scheduler.trace.add(self.scheduler.now, event, a, b, c)

    def resolve(self, host: str, source: SimulatedNode) -> SimulatedNode:
        if host in _LOOPBACK or host in _ANY:
            return source
        node = self._nodes.get(host)
        if node is None:
            raise socket.gaierror(socket.EAI_NONAME, f"no node is called {host!r}")
        return node

    def name_server_of(self, node: str) -> NameServer:
        return self._name_servers.setdefault(node, NameServer())

    def free_port(self, node: SimulatedNode) -> int:
        port = node.next_port
        while (node.name, port) in self.listening or (node.name, port) in self.datagrams:
            port += 1
        node.next_port = port + 1 if port < 60999 else _FIRST_EPHEMERAL
        return port

    def check_bindable(self, node: SimulatedNode, host: str) -> bool:
        """Returns True if only the node itself can reach the address. Raises `OSError` if the node does not have it."""
        if host in _LOOPBACK:
            return True
        if host in _ANY or self.resolve(host, node) is node:
            return False
        raise OSError(errno.EADDRNOTAVAIL, f"{node.name} does not have the address {host}")

    def reset_connections(self, first: str, second: str) -> None:
        """Resets every connection between two nodes on both ends, like a middlebox or an operator."""
        for ends in list(self._connections):
            if {end.node.name for end in ends} == {first, second}:
                for end in ends:
                    end.reset()

    def connect_ends(self, client: Process, server: Listening, port: int, loopback: bool) -> SimulatedTransport:
        """Creates both ends of a connection once the client has its SYN-ACK. The server accepts it later."""
        self._connection_count += 2
        number = self._connection_count
        client_address = "127.0.0.1" if loopback else client.node.address
        server_address = "127.0.0.1" if loopback else server.process.node.address
        here, there = (client_address, self.free_port(client.node)), (server_address, port)
        client_end = SimulatedTransport(self, client, number, here, there)
        server_end = SimulatedTransport(self, server.process, number + 1, there, here)
        client_end.join(server_end)
        server_end.join(client_end)
        self._accepting[server_end] = server
        self._connections = [ends for ends in self._connections if ends[0].connected or ends[1].connected]
        self._connections.append((client_end, server_end))
        client_end.send_mark(Mark.OPEN)
        return client_end

    def accept(self, endpoint: SimulatedTransport) -> None:
        """Passes a connection that has reached the server's kernel to its process."""
        server = self._accepting.pop(endpoint)
        server.waiting -= 1
        if server.process.alive and server in self.listening.values():
            server.process.loop.call_soon(self._accept, server, endpoint)
        else:
            endpoint.abort()

    def release_backlog(self, endpoint: SimulatedTransport) -> None:
        """Frees the place of a connection that was reset before its server accepted it."""
        if (server := self._accepting.pop(endpoint, None)) is not None:
            server.waiting -= 1

    def _accept(self, server: Listening, endpoint: SimulatedTransport) -> None:
        if not endpoint.is_closing():
            endpoint.open(server.factory())

    def detect_later(self, endpoint: SimulatedTransport) -> None:
        """Aborts a connection once its keepalives would have timed out."""
        minimum, maximum = self.detection
        delay = self.scheduler.rng.uniform(minimum, maximum)
        self.scheduler.after(delay, self._detected, endpoint)

    def process_ended(self, process: Process) -> None:
        for key in [key for key, server in self.listening.items() if server.process is process]:
            del self.listening[key]
        for key in [key for key, datagram in self.datagrams.items() if datagram.process is process]:
            del self.datagrams[key]

    def _detected(self, endpoint: SimulatedTransport) -> None:
        endpoint.break_off(TimeoutError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT)))


@dataclass(slots=True)
class Bottleneck:
    """A narrow link that the TCP connections of several `Link`s share."""

    bytes_per_second: float
    free_at: float = 0.0

    def pass_through(self, size: int, now: float) -> float:
        """Returns the time at which the bytes have passed."""
        self.free_at = max(self.free_at, now) + size / self.bytes_per_second
        return self.free_at


@dataclass(slots=True)
class Link:
    """The conditions in one direction between two hosts, in seconds and probabilities. They may change at any time."""

    latency: float = 0.0003
    distance: float = 0.0
    """Additional latency between two sites, which faults do not change."""
    jitter: float = 0.0002
    bandwidth: float = 1e9
    bottleneck: Bottleneck | None = None
    tcp_blocked: bool = False
    tcp_rejected: bool = False
    """True if a firewall answers each packet with a reset, like a host on which nothing listens."""
    syn_blocked: bool = False
    """True if only the packets that open a connection are dropped, as with a full connection-tracking table."""
    largest_segment: int | None = None
    """The size in bytes above which TCP segments are dropped, as on a path whose MTU is too small."""
    tcp_loss: float = 0.0
    """The chance that a whole write is lost."""
    packet_loss: float = 0.0
    """The chance that a TCP packet is lost, which delays a large write more often than a small one."""
    udp_blocked: bool = False
    udp_loss: float = 0.0
    udp_duplicates: float = 0.0
    udp_reordered: float = 0.0
    reorder_delay: float = 0.02

    def delay(self, size: int, rng: random.Random) -> float:
        return self.distance + self.latency - log(1.0 - rng.random()) * self.jitter + size / self.bandwidth


class Links:
    """The link for each ordered pair of hosts, so that faults can be asymmetric.

    A link has the `default` conditions until it is changed. `split` never cuts a host's link to itself.
    """

    __slots__ = ("_links", "_names", "default")

    def __init__(self) -> None:
        self.default = Link()
        self._links: dict[tuple[str, str], Link] = {}
        self._names: list[str] = []

    def add_node(self, name: str) -> None:
        self._names.append(name)

    def between(self, source: str, target: str) -> Link:
        link = self._links.get((source, target))
        if link is None:
            link = Link(latency=2e-5, jitter=1e-5) if source == target else replace(self.default)
            self._links[source, target] = link
        return link

    def all(self) -> list[Link]:
        """Returns all links between different hosts."""
        return [self.between(source, target) for source in self._names for target in self._names if source != target]

    def block(self, source: str, target: str, *, both_ways: bool = True, tcp: bool = True, udp: bool = True) -> None:
        link = self.between(source, target)
        link.tcp_blocked = link.tcp_blocked or tcp
        link.udp_blocked = link.udp_blocked or udp
        if both_ways:
            self.block(target, source, both_ways=False, tcp=tcp, udp=udp)

    def split(self, *groups: Iterable[str], tcp: bool = True, udp: bool = True) -> None:
        """Blocks the links between different groups. A host that is in no group still reaches all others."""
        of_node = {name: index for index, group in enumerate(groups) for name in group}
        for source, side in of_node.items():
            for target, other in of_node.items():
                if side != other:
                    self.block(source, target, both_ways=False, tcp=tcp, udp=udp)

    def isolate(self, name: str, *, tcp: bool = True, udp: bool = True) -> None:
        for other in self._names:
            if other != name:
                self.block(name, other, tcp=tcp, udp=udp)

    def heal(self) -> None:
        """Removes all blocks and packet loss, but keeps the latencies."""
        for link in self._links.values():
            link.tcp_blocked = link.tcp_rejected = link.syn_blocked = link.udp_blocked = False
            link.largest_segment = None
            link.tcp_loss = link.packet_loss = link.udp_loss = link.udp_duplicates = link.udp_reordered = 0.0
