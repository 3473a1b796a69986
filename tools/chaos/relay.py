"""Injects network faults on hosts without namespaces, through a TCP and UDP relay in front of each broker.

Each broker advertises its relay's address. The arguments are `NODE:RELAY_PORT:NODE_PORT,...` and a seed. The commands
and responses are those of `switch.py`, plus `{"process": [1, 4711]}`, which registers a broker's process ID.

The relay identifies a UDP sender by its port, and a TCP sender by the process that owns the socket. A stream cannot
lose data, so packet loss becomes a delay, and a blocked link holds data until it is unblocked.
"""

from __future__ import annotations

import asyncio
import json
import random
import socket
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from tools.chaos.links import LinkConditions, LinkRules
from tools.chaos.switch import OUTSIDE

_HOST: Final = "127.0.0.1"
_CHUNK_BYTES: Final = 65_536
_RECHECK_SECONDS: Final = 0.05
_RETRANSMIT_SECONDS: Final = 0.25
"""TCP's retransmission delay."""


class ChaosRelays:
    def __init__(self, ports: dict[int, tuple[int, int]], rules: LinkRules) -> None:
        """Creates the relay. `ports` has each broker's relay port and its own port."""
        self._ports = ports
        self._rules = rules
        self._nodes = {own: node for node, (_, own) in ports.items()}
        self._processes: dict[int, int] = {}
        self._sockets: dict[int, asyncio.DatagramTransport] = {}
        self.carried = 0
        self.dropped = 0

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        for node, (port, _) in self._ports.items():
            transport, _ = await loop.create_datagram_endpoint(
                partial(_Datagrams, self, node), local_addr=(_HOST, port)
            )
            self._sockets[node] = transport
            await asyncio.start_server(partial(self._relay_connection, node), _HOST, port, limit=_CHUNK_BYTES)
        orders = asyncio.StreamReader()
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
        _respond({"networks": {}})
        while line := await orders.readline():
            self._run_command(json.loads(line))

    def _run_command(self, order: dict[str, Any]) -> None:
        if "process" in order:
            node, process = order["process"]
            self._processes[node] = process
        elif order.get("clear"):
            self._rules.clear()
        else:
            self._rules.set([(a, b) for a, b in order["links"]], LinkConditions(**order["conditions"]))
        _respond({"carried": self.carried, "dropped": self.dropped})

    # -- datagrams --------------------------------------------------------------------------------------------

    def datagram(self, target: int, data: bytes, port: int) -> None:
        source = self._nodes.get(port)
        if source is None:
            return
        now = time.monotonic()
        arrival = self._rules.arrival(source, target, now)
        if arrival is None:
            self.dropped += 1
            return
        self.carried += 1
        send = self._sockets[source].sendto  # the sender's relay has its advertised address
        asyncio.get_running_loop().call_later(arrival - now, send, data, (_HOST, self._ports[target][1]))

    # -- streams ----------------------------------------------------------------------------------------------

    async def _relay_connection(self, target: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = self._owner(writer.get_extra_info("peername")[1])
        upstream: asyncio.StreamWriter | None = None
        with suppress(OSError, asyncio.CancelledError):
            await self._await_passage(source, target)
            await self._await_passage(target, source)
            back, upstream = await asyncio.open_connection(_HOST, self._ports[target][1], limit=_CHUNK_BYTES)
            directions = [
                asyncio.create_task(self._copy_stream(reader, upstream, source, target)),
                asyncio.create_task(self._copy_stream(back, writer, target, source)),
            ]
            await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
            for direction in directions:
                direction.cancel()
            await asyncio.gather(*directions, return_exceptions=True)
        for end in (writer, upstream):
            if end is not None:
                end.close()

    async def _copy_stream(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: int, target: int
    ) -> None:
        with suppress(OSError):
            while chunk := await reader.read(_CHUNK_BYTES):
                await self._await_passage(source, target)
                writer.write(chunk)
                self.carried += 1
                await writer.drain()
        await self._await_passage(source, target)  # the FIN crosses the link too

    async def _await_passage(self, source: int, target: int) -> None:
        """Waits until a packet would have crossed the link."""
        while True:
            now = time.monotonic()
            arrival = self._rules.arrival(source, target, now)
            if arrival is not None:
                if arrival > now:
                    await asyncio.sleep(arrival - now)
                return
            self.dropped += 1
            await asyncio.sleep(_RECHECK_SECONDS if self._rules.blocked(source, target) else _RETRANSMIT_SECONDS)

    def _owner(self, port: int) -> int:
        """Returns the node that owns the socket, or the number for clients."""
        inode = _inode(port)
        wanted = f"socket:[{inode}]"
        for node, process in self._processes.items():
            with suppress(OSError):
                for descriptor in Path(f"/proc/{process}/fd").iterdir():
                    with suppress(OSError):
                        if str(descriptor.readlink()) == wanted:
                            return node
        return OUTSIDE


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, relays: ChaosRelays, node: int) -> None:
        self._relays = relays
        self._node = node

    def datagram_received(self, data: bytes, addr: tuple[str | Any, int]) -> None:
        self._relays.datagram(self._node, data, addr[1])


def _inode(port: int) -> str:
    """Returns the inode of the connected TCP socket at this loopback port, from the kernel's table."""
    local = f"{socket.htonl(int.from_bytes(socket.inet_aton(_HOST), 'big')):08X}:{port:04X}"
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        if fields[1] == local:
            return fields[9]
    return ""


def _respond(response: dict[str, Any]) -> None:
    sys.stdout.write(json.dumps(response) + "\n")
    sys.stdout.flush()


def main() -> None:
    ports = {}
    for each in sys.argv[1].split(","):
        node, relay, own = map(int, each.split(":"))
        ports[node] = (relay, own)
    asyncio.run(ChaosRelays(ports, LinkRules(random.Random(f"links {sys.argv[2]}"))).run())


if __name__ == "__main__":
    main()
