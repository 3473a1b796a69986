"""The network between all nodes: names, ports, who listens where, who is connected to whom.

In: requests of the nodes' networks. Out: connections and datagrams that obey the links. Never decides when: the links
and the scheduler do.
"""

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
        """Seconds after which TCP gives up a connection whose segments or acknowledgements don't get through."""
        self.connect_timeout = 20.0
        self.detection = (5.0, 30.0)
        """Seconds after which the peer of a machine that lost power is told, had it nothing to send itself."""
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

    def resolve(self, host: str, seeker: SimulatedNode) -> SimulatedNode:
        if host in _LOOPBACK or host in _ANY:
            return seeker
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
        """Called when the client knows that it is connected; the server learns of it with the next segment."""
        self._connection_count += 2
        number = self._connection_count
        client_address = "127.0.0.1" if loopback else client.node.address
        server_address = "127.0.0.1" if loopback else server.process.node.address
        here, there = (client_address, self.free_port(client.node)), (server_address, port)
        near = SimulatedTransport(self, client, number, here, there)
        far = SimulatedTransport(self, server.process, number + 1, there, here)
        near.join(far)
        far.join(near)
        self._accepting[far] = server
        self._connections = [ends for ends in self._connections if ends[0].connected or ends[1].connected]
        self._connections.append((near, far))
        near.send_mark(Mark.OPEN)
        return near

    def accept(self, endpoint: SimulatedTransport) -> None:
        """The connection has reached the server's kernel: hand it over in the process's next turn."""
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
        """Keepalives go unanswered for a while; then the kernel gives the connection up."""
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
    """A slow line on which all TCP connections of some links take turns."""

    bytes_per_second: float
    free_at: float = 0.0

    def pass_through(self, size: int, now: float) -> float:
        """Returns the time at which the bytes have passed."""
        self.free_at = max(self.free_at, now) + size / self.bytes_per_second
        return self.free_at


@dataclass(slots=True)
class Link:
    """Conditions from one node to another. Times in seconds, chances from 0 to 1. May be changed at any moment."""

    latency: float = 0.0003
    distance: float = 0.0
    """Further latency between two sites, which faults leave as it is."""
    jitter: float = 0.0002
    bandwidth: float = 1e9
    bottleneck: Bottleneck | None = None
    tcp_blocked: bool = False
    tcp_rejected: bool = False
    """True if a firewall answers each packet with a refusal, as a machine does where nothing listens."""
    syn_blocked: bool = False
    """True if only the packets that open a connection are dropped, as with a full connection-tracking table."""
    largest_segment: int | None = None
    """Bytes. Larger TCP segments are dropped, as on a path whose MTU is too small."""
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
    """Draws delays and losses of messages between nodes from the seed.

    Each link has one direction, so that partitions can have one too. Links hold no messages; connections and datagrams
    do.

    All pairs. A pair not spoken of has the default conditions; a node's link to itself is never cut by `split`.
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
        """Every link between two different nodes."""
        return [self.between(source, target) for source in self._names for target in self._names if source != target]

    def block(self, source: str, target: str, *, both_ways: bool = True, tcp: bool = True, udp: bool = True) -> None:
        link = self.between(source, target)
        link.tcp_blocked = link.tcp_blocked or tcp
        link.udp_blocked = link.udp_blocked or udp
        if both_ways:
            self.block(target, source, both_ways=False, tcp=tcp, udp=udp)

    def split(self, *groups: Iterable[str], tcp: bool = True, udp: bool = True) -> None:
        """Nothing passes between nodes of different groups. A node in no group reaches all."""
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
        """Lift all blocks and losses; latencies stay."""
        for link in self._links.values():
            link.tcp_blocked = link.tcp_rejected = link.syn_blocked = link.udp_blocked = False
            link.largest_segment = None
            link.tcp_loss = link.packet_loss = link.udp_loss = link.udp_duplicates = link.udp_reordered = 0.0
