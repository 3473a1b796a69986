"""Three simulated brokers. Their RocksDB and SQLite files have no bytes, so listings omit them."""

from __future__ import annotations

import asyncio
import io
import json
import logging
from typing import Final
from unittest.mock import patch

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import STATE_FILE
from sprawl.server import data_directory
from tools.corruption.cases import ROOT, Listing
from tools.corruption.site import BROKERS, SETTINGS, VICTIM
from tools.simulate.cluster import DIRECTORY, PORT, SimulatedCluster
from tools.simulate.http_api import SimulatedHttpExchange
from tools.simulate.tier import SimulatedTier
from tools.simulated_runtime import Simulation

_HTTP_PORT: Final = 9644
_HOUR_MS: Final = 3_600_000
_UNTIL_FULL_HOUR_MS: Final = 7000
"""Some files are written on the hour, so a world starts shortly before one."""


def running_host() -> str:
    """Returns the name of the simulated host whose code is running."""
    return getattr(asyncio._get_running_loop(), "name", "-")


class SimulatedSite:
    def __init__(self, simulation: Simulation) -> None:
        tier = SimulatedTier()
        settings = {
            **SETTINGS,
            "sprawl.http.listener": f"0.0.0.0:{_HTTP_PORT}",
            "sprawl.tier.url": "s3://shared/prefix",
        }
        self.runtime = simulation.driver.runtime
        self.bucket = tier.bucket
        self._cluster = SimulatedCluster(simulation, len(BROKERS), settings, open_store=tier.open)
        self._members = self._cluster.members
        self._disk = self._members[VICTIM].machine.disk

        jump_ms = -(self.runtime.clock.wall_ms() + _UNTIL_FULL_HOUR_MS) % _HOUR_MS
        for machine in simulation.nodes.values():
            machine.jump_clock(jump_ms)

        self._output = logging.StreamHandler(io.StringIO())
        self._output.addFilter(lambda _: running_host() == self._members[VICTIM].name)
        logging.getLogger().addHandler(self._output)

    def close(self) -> None:
        logging.getLogger().removeHandler(self._output)

    def kafka_address(self, broker: int) -> tuple[str, int]:
        return self._members[broker].name, PORT

    async def http(self, broker: int, method: str, path: str, body: object) -> object:
        content = "" if body is None else json.dumps(body)
        headers = f"Host: x\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {len(content)}"
        host = self._members[broker].name
        transport, exchange = await self.runtime.network.connect(SimulatedHttpExchange, host, _HTTP_PORT)
        transport.write(f"{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{content}".encode())

        await exchange.closed.wait()
        if not exchange.received:
            raise ConnectionResetError(f"broker {broker} did not respond to {path}")
        status, text = await exchange.response()
        if status >= 300:
            raise OSError(f"{path}: {text}")
        return json.loads(text or "null")

    def start(self, broker: int) -> None:
        if broker == VICTIM:
            self._output.setStream(io.StringIO())
        member = self._members[broker]
        member.endings.clear()
        member.kill()

        # `sprawl start` checks the directory first, and its errors contain the advice.
        try:
            with patch.object(data_directory, "RealRuntime", return_value=member.machine.boot()):
                data_directory.check_startable(BrokerConfig.of(member.config))
        except (ConfigError, OSError) as error:
            member.endings.append(str(error))
        else:
            member.start()

    async def stop(self, broker: int) -> None:
        if self._members[broker].up:
            await self._members[broker].stop()

    def kill(self) -> None:
        self._members[VICTIM].kill()

    def reboot(self, broker: int) -> None:
        self._members[broker].crash()

    def exit_message(self, broker: int) -> str | None:
        member = self._members[broker]
        if member.up:
            return None
        error = member.life.exception() if member.life is not None else None
        return "; ".join(member.endings + ([f"{type(error).__name__}: {error}"] if error else []))

    def output(self) -> str:
        return self._output.stream.getvalue()

    def format(self) -> None:
        self.kill()
        self._members[VICTIM].machine.boot()
        self._cluster.prepare(self._members[VICTIM])

    def vote(self) -> tuple[int, int]:
        quorum = json.loads(self._disk.names.get(f"{DIRECTORY}/{STATE_FILE}").state["quorum"])["value"]
        return quorum.get("epoch", 0), quorum.get("voted_id", -1)

    def listing(self, broker: int) -> Listing:
        names = self._members[broker].machine.disk.names
        contents = {}
        folders = [""] if names.exists(DIRECTORY) else []
        while folders:
            folder = folders.pop()
            contents[folder or ROOT] = b""
            for name in names.entries(f"{DIRECTORY}/{folder}"):
                path = f"{DIRECTORY}/{folder}{name}"
                if names.is_directory(path):
                    folders.append(f"{folder}{name}/")
                elif (inode := names.get(path)).store is None and inode.state is None:
                    data = bytearray(inode.data)
                    for start, end in inode.unreadable:
                        data[start:end] = b"\xff" * (end - start)
                    contents[folder + name] = bytes(data)
        return contents

    def bucket_listing(self) -> Listing:
        return {key: data for key, (data, _) in self.bucket.objects.items()}

    def overwrite(self, path: str, data: bytes) -> None:
        path = f"{DIRECTORY}/{path}"
        if not self._disk.names.exists(path):
            self._disk.new_inode(path, self.runtime.clock.wall_ms())
        inode = self._disk.names.get(path)
        if len(data) < len(inode.data):
            self._disk.truncate(path, len(data))
        inode.replace(data)

    def delete(self, path: str) -> None:
        self._disk.delete(f"{DIRECTORY}/{path}")

    def make_unreadable(self, path: str, position: int) -> None:
        self._disk.make_unreadable(f"{DIRECTORY}/{path}", position)
