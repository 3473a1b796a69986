"""Gives each pod a network, and makes services reachable by name and address, as CoreDNS and kube-proxy do."""

from __future__ import annotations

import itertools
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final

from tools.kubernetes.control_plane import API_ADDRESS, NAMESPACE, SERVICE_RANGE, Manifest
from tools.kubernetes.host import RigThreads, execute, report

_POD_RANGE: Final = IPv4Network("10.32.0.0/16")
_ROUTER: Final = str(_POD_RANGE[1])
_DOMAIN: Final = f"{NAMESPACE}.svc.cluster.local"
_DNS_HEADER: Final = struct.Struct("!6H")
_A_RECORD: Final = struct.Struct("!3HIH4s")
_AUTHORITATIVE_ANSWER: Final = 0x8580
_NO_SUCH_NAME: Final = 3
_NAME_OF_QUESTION: Final = 0xC000 | _DNS_HEADER.size
_RULESET: Final = """
flush ruleset
table ip rig {{
    chain services {{
        {translations}
    }}
    chain from_pods {{ type nat hook prerouting priority -100; jump services; }}
    chain from_clients {{ type nat hook output priority -100; jump services; }}
    chain replies {{ type nat hook postrouting priority 100; ct status dnat snat to {router}; }}
}}
"""


@dataclass(slots=True)
class ServiceRoutes:
    names: dict[str, list[str]] = field(default_factory=dict)
    translations: list[str] = field(default_factory=list)
    """Rules of nftables. A port without one refuses connections, because all service addresses are local."""

    def add(self, service: Manifest, slices: Sequence[Manifest]) -> None:
        name, address = service["metadata"]["name"], service["spec"]["clusterIP"]
        ready = [
            (endpoint, {port["name"]: port["port"] for port in part["ports"] or ()})
            for part in slices
            if part["metadata"]["labels"]["kubernetes.io/service-name"] == name
            for endpoint in part["endpoints"] or ()
            if endpoint["conditions"]["ready"]
        ]
        if address == "None":
            for endpoint, _ in ready:
                self.names.setdefault(f"{name}.{_DOMAIN}", []).extend(endpoint["addresses"])
                if "hostname" in endpoint:
                    self.names[f"{endpoint['hostname']}.{name}.{_DOMAIN}"] = endpoint["addresses"]
            return
        self.names[f"{name}.{_DOMAIN}"] = [address]
        for port in service["spec"]["ports"]:
            key = port.get("name", "")
            targets = sorted(f"{endpoint['addresses'][0]}:{ports[key]}" for endpoint, ports in ready if key in ports)
            match = f"ip daddr {address} {port['protocol'].lower()} dport {port['port']}"
            while targets:
                self.translations.append(f"{match} numgen random mod {len(targets)} 0 dnat to {targets.pop()}")


def dns_answer(query: bytes, names: Mapping[str, Sequence[str]]) -> bytes:
    """Answers one question (RFC 1035, 4.1). Names have only IPv4 addresses."""
    labels = []
    rest = query[_DNS_HEADER.size :]
    while length := rest[0]:
        labels.append(rest[1 : 1 + length])
        rest = rest[1 + length :]
    question = query[_DNS_HEADER.size : len(query) - len(rest) + 5]
    name = b".".join(labels).decode().lower()
    addresses = names.get(name, ()) if int.from_bytes(rest[1:3]) == 1 else ()
    flags = _AUTHORITATIVE_ANSWER | (0 if name in names else _NO_SUCH_NAME)
    records = [_A_RECORD.pack(_NAME_OF_QUESTION, 1, 1, 5, 4, socket.inet_aton(address)) for address in addresses]
    return b"".join([_DNS_HEADER.pack(int.from_bytes(query[:2]), flags, 1, len(records), 0, 0), question, *records])


class PodNetwork:
    def __init__(self, directory: Path, threads: RigThreads) -> None:
        self._numbers = itertools.count(2)
        self._routes = ServiceRoutes()
        resolver = directory / "resolv.conf"
        resolver.write_text(
            f"nameserver {_ROUTER}\nsearch {_DOMAIN} svc.cluster.local cluster.local\noptions ndots:5\n"
        )
        execute("mount", "--bind", resolver, "/etc/resolv.conf")
        execute("mount", "--mkdir", "-t", "tmpfs", "pods", "/run/netns")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        _configure(
            "link set lo up",
            f"address add {_ROUTER} dev lo",
            f"address add {API_ADDRESS} dev lo",
            f"route add local {SERVICE_RANGE} dev lo src {_ROUTER}",
            f"route add blackhole {_POD_RANGE}",
        )
        threads.start(self._serve_names)

    @contextmanager
    def attached(self) -> Iterator[str]:
        """Yields a new address, which is also the name of its network namespace. Later packets to it get no answer."""
        address = str(_POD_RANGE[next(self._numbers)])
        _configure(
            f"netns add {address}",
            f"link add {address} up type veth peer name eth0 netns {address}",
            f"address add {_ROUTER} peer {address} dev {address}",
        )
        inside = ("link set lo up", "link set eth0 up", f"address add {address} peer {_ROUTER} dev eth0")
        _configure(*inside, f"route add default via {_ROUTER}", namespace=address)
        try:
            yield address
        finally:
            _configure(f"link delete {address}", f"netns delete {address}")

    def publish(self, services: Sequence[Manifest], slices: Sequence[Manifest]) -> None:
        routes = ServiceRoutes()
        for service in services:
            routes.add(service, slices)
        if routes.translations != self._routes.translations:
            execute(
                "nft", "-f", "-", stdin=_RULESET.format(translations="\n".join(routes.translations), router=_ROUTER)
            )
        self._routes = routes

    def _serve_names(self) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as server:
            server.bind((_ROUTER, 53))
            while True:
                query, client = server.recvfrom(1024)
                try:
                    server.sendto(dns_answer(query, self._routes.names), client)
                except OSError as problem:
                    report(f"DNS: {client[0]} has gone before its answer: {problem}")


def _configure(*commands: str, namespace: str = "") -> None:
    execute("ip", *(("-netns", namespace) if namespace else ()), "-batch", "-", stdin="\n".join(commands) + "\n")
