"""Gives the nodes of a chaos network host names, and a name server that can be slow or silent.

It works only inside `isolation`, because it mounts over `/etc/hosts` and `/etc/resolv.conf`. The nodes use the system's
resolver with its default timeouts. Clients use a hosts file, so that faults of DNS strike only the brokers.
"""

from __future__ import annotations

import socket
import struct
import subprocess
import threading
from pathlib import Path
from typing import Final

from tools.chaos.network import KAFKA_PORT, Namespaces
from tools.chaos.switch import address

_DEAD_SERVER: Final = address(53)
"""No member has this address, so the switch drops its queries."""
_HEADER_BYTES: Final = 12
_TYPE_A: Final = b"\0\1"
_MOUNT_AND_RUN: Final = (
    'mount --bind "$0/hosts" /etc/hosts && mount --bind "$0/resolv.conf" /etc/resolv.conf && exec "$@"'
)


class NamedNamespaces(Namespaces):
    def __init__(self, nodes: list[int], seed: int, directory: Path) -> None:
        super().__init__(nodes, seed, mtu=1500)
        self._directory = directory
        self._addresses = {host_name(node): address(node) for node in nodes}
        local = f"127.0.0.1 localhost {socket.gethostname()}\n"
        (directory / "hosts").write_text(local)
        clients = directory / "hosts-of-clients"
        clients.write_text(local + "".join(f"{ip} {name}\n" for name, ip in self._addresses.items()))
        subprocess.run(["mount", "--bind", clients, "/etc/hosts"], check=True)

        self._use_servers(self.outside)
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((self.outside, 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def kafka(self, node: int) -> tuple[str, int]:
        return host_name(node), KAFKA_PORT

    def listener(self, node: int) -> tuple[str, int]:
        return "0.0.0.0", KAFKA_PORT

    def command(self, node: int) -> list[str]:
        return [*super().command(node), "unshare", "--mount", "sh", "-c", _MOUNT_AND_RUN, str(self._directory)]

    def silence_first_name_server(self) -> None:
        """Makes each lookup take 5 s."""
        self._use_servers(_DEAD_SERVER, self.outside)

    def silence_all_name_servers(self) -> None:
        self._use_servers(_DEAD_SERVER)

    def clear(self) -> None:
        super().clear()
        self._use_servers(self.outside)

    def _use_servers(self, *servers: str) -> None:
        (self._directory / "resolv.conf").write_text("".join(f"nameserver {server}\n" for server in servers))

    def _serve(self) -> None:
        while True:
            query, sender = self._socket.recvfrom(512)
            self._socket.sendto(self._response_to(query), sender)

    def _response_to(self, query: bytes) -> bytes:
        """Answers a query for an IPv4 address (RFC 1035). A known name has no records of other types."""
        position, labels = _HEADER_BYTES, []
        while length := query[position]:
            labels.append(query[position + 1 : position + 1 + length].decode())
            position += 1 + length
        ip = self._addresses.get(".".join(labels))
        answer = b""
        if ip is not None and query[position + 1 : position + 3] == _TYPE_A:
            answer = struct.pack(">HHHIH", 0xC000 | _HEADER_BYTES, 1, 1, 30, 4) + socket.inet_aton(ip)
        flags = 0x8183 if ip is None else 0x8180  # NXDOMAIN, or no error
        return (
            query[:2] + struct.pack(">5H", flags, 1, bool(answer), 0, 0) + query[_HEADER_BYTES : position + 5] + answer
        )


def host_name(node: int) -> str:
    return f"broker-{node}.test"
