"""The networks of chaos tests, which provide the brokers' addresses and command prefixes, and inject faults.

`Namespaces` gives each broker a network namespace, connected by a switch. `Loopback` puts a relay in front of each
broker on 127.0.0.1. `Direct` cannot inject faults.
"""

from __future__ import annotations

import json
import subprocess
import sys
import threading
from collections.abc import Iterable
from dataclasses import asdict
from itertools import chain
from typing import Any

from sprawl.testing.settings import ReservedPort
from tools.chaos.links import LinkConditions
from tools.chaos.switch import OUTSIDE, address

KAFKA_PORT = 9092
HTTP_PORT = 9644


class ChaosNetwork:
    """The addresses of nodes, and the faults between them."""

    outside = "127.0.0.1"
    """Address at which nodes reach services beside the clients."""
    carried = 0
    dropped = 0

    def kafka(self, node: int) -> tuple[str, int]:
        """Returns the address for clients and other nodes."""
        raise NotImplementedError

    def listener(self, node: int) -> tuple[str, int]:
        """Returns the address to bind."""
        return self.kafka(node)

    def http(self, node: int) -> tuple[str, int]:
        raise NotImplementedError

    def command(self, node: int) -> list[str]:
        """Returns the prefix of the command that starts a node."""
        return []

    def started(self, node: int, process: int) -> None:
        """Is called with the ID of each new broker process."""

    def set(self, links: Iterable[tuple[int, int]], conditions: LinkConditions) -> None:
        raise NotImplementedError

    def clear(self) -> None:
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError


class Direct(ChaosNetwork):
    """Connects clients and nodes without a program in between, so that nothing is slowed down, and nothing can fail."""

    def __init__(self, nodes: Iterable[int]) -> None:
        self._ports = {each: (ReservedPort("127.0.0.1"), ReservedPort("127.0.0.1")) for each in nodes}

    def kafka(self, node: int) -> tuple[str, int]:
        return "127.0.0.1", self._ports[node][0].number

    def http(self, node: int) -> tuple[str, int]:
        return "127.0.0.1", self._ports[node][1].number

    def close(self) -> None:
        for port in chain.from_iterable(self._ports.values()):
            port.release()


class FaultyNetwork(ChaosNetwork):
    """A network whose traffic passes through a helper process, which injects faults on command."""

    def __init__(self, module: str, members: str, seed: int, *arguments: str) -> None:
        self._program = subprocess.Popen(
            [sys.executable, "-m", module, members, str(seed), *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self._lock = threading.Lock()
        self._greeting = self._read_response()

    def set(self, links: Iterable[tuple[int, int]], conditions: LinkConditions) -> None:
        self._send_command({"links": list(links), "conditions": asdict(conditions)})

    def clear(self) -> None:
        self._send_command({"clear": True})

    def close(self) -> None:
        self._program.communicate(timeout=10)

    def _send_command(self, order: dict[str, object]) -> None:
        assert self._program.stdin is not None
        with self._lock:
            self._program.stdin.write(json.dumps(order) + "\n")
            self._program.stdin.flush()
            response = self._read_response()
        self.carried, self.dropped = response["carried"], response["dropped"]

    def _read_response(self) -> dict[str, Any]:
        assert self._program.stdout is not None
        line = self._program.stdout.readline()
        if not line:
            raise RuntimeError(f"the network between the nodes ended with {self._program.wait()}")
        answer: dict[str, Any] = json.loads(line)
        return answer


class Namespaces(FaultyNetwork):
    """Gives each broker a network namespace. It works only inside `isolation`."""

    outside = address(OUTSIDE)

    def __init__(self, nodes: list[int], seed: int, mtu: int = 9000) -> None:
        super().__init__("tools.chaos.switch", ",".join(map(str, nodes)), seed, str(mtu))

    def kafka(self, node: int) -> tuple[str, int]:
        return address(node), KAFKA_PORT

    def http(self, node: int) -> tuple[str, int]:
        return address(node), HTTP_PORT

    def command(self, node: int) -> list[str]:
        return ["nsenter", f"--net={self._greeting['networks'][str(node)]}", "--"]


class Loopback(FaultyNetwork):
    def __init__(self, nodes: list[int], seed: int) -> None:
        self._kafka, self._own, self._http = (
            {each: ReservedPort("127.0.0.1") for each in nodes} for _ in ("relay", "node", "http")
        )
        # A relay listens on its port as long as the run takes, so the port needs no reservation.
        ports = {each: self._kafka[each].number for each in nodes}
        for held in self._kafka.values():
            held.release()
        members = ",".join(f"{each}:{ports[each]}:{self._own[each].number}" for each in nodes)
        self._ports = ports
        super().__init__("tools.chaos.relay", members, seed)

    def kafka(self, node: int) -> tuple[str, int]:
        return "127.0.0.1", self._ports[node]

    def listener(self, node: int) -> tuple[str, int]:
        return "0.0.0.0", self._own[node].number  # with a specific address, peers would bypass the relay

    def http(self, node: int) -> tuple[str, int]:
        return "127.0.0.1", self._http[node].number

    def started(self, node: int, process: int) -> None:
        self._send_command({"process": [node, process]})

    def close(self) -> None:
        super().close()
        for port in (*self._own.values(), *self._http.values()):
            port.release()


__all__ = ["OUTSIDE", "ChaosNetwork", "Direct", "Loopback", "Namespaces"]
