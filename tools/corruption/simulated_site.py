"""Simulated brokers. Their RocksDB and SQLite files have no bytes, so listings omit them."""

from __future__ import annotations

import asyncio
import io
import json
import logging
from collections.abc import Mapping
from copy import deepcopy
from typing import Final
from unittest.mock import patch

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import STATE_FILE
from sprawl.server import data_directory
from sprawl.storage.salvage import LogLoss, salvage_logs
from tools.corruption.cases import ROOT, Listing
from tools.corruption.damage import PAGE
from tools.corruption.site import REPLICATED, VICTIM, ClusterShape
from tools.simulate.cluster import DIRECTORY, PORT, SimulatedCluster
from tools.simulate.http_api import SimulatedHttpExchange
from tools.simulate.tier import SimulatedTier
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.disk import Inode, SimulatedDisk
from tools.simulated_runtime.tripwire import Tripwire

FileCopies = Mapping[str, Inode | None]
"""Copies of files by their relative path, including stores and small state. None is a folder."""

_HTTP_PORT: Final = 9644
_HOUR_MS: Final = 3_600_000
_UNTIL_FULL_HOUR_MS: Final = 7000
"""Some files are written on the hour, so a world starts shortly before one."""


def running_host() -> str:
    """Returns the name of the simulated host whose code is running."""
    return getattr(asyncio._get_running_loop(), "name", "-")


def start_command(broker: int) -> str:
    return f"systemctl start sprawl@{broker}"


class SimulatedSite:
    def __init__(self, simulation: Simulation, shape: ClusterShape = REPLICATED) -> None:
        tier = SimulatedTier()
        settings = {
            **shape.settings,
            "sprawl.http.listener": f"0.0.0.0:{_HTTP_PORT}",
            "sprawl.tier.url": "s3://shared/prefix",
        }
        self.shape = shape
        self.runtime = simulation.driver.runtime
        self.bucket = tier.bucket
        self._cluster = SimulatedCluster(
            simulation,
            len(shape.brokers),
            settings,
            open_store=tier.open,
            settings_of=lambda broker: {"sprawl.start.command": start_command(broker)},
        )
        self._members = self._cluster.members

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

    def start(self, broker: int, wire: Tripwire | None = None) -> None:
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
            if wire is not None:
                member.machine.process.runtime = wire.runtime(member.machine.runtime)
            member.start()

    async def accept_loss(self, broker: int, *, dry_run: bool, wire: Tripwire | None = None) -> list[LogLoss]:
        """Runs `sprawl accept-loss` on the host of a stopped broker. Raises `NodeDownError`, `OSError`."""
        self.kill(broker)
        machine = self._members[broker].machine
        runtime = machine.boot()
        try:
            return await machine.run(
                salvage_logs(runtime if wire is None else wire.runtime(runtime), DIRECTORY, dry_run=dry_run)
            )
        finally:
            machine.kill()

    async def stop(self, broker: int) -> None:
        if self._members[broker].up:
            await self._members[broker].stop()

    def kill(self, broker: int = VICTIM) -> None:
        self._members[broker].kill()

    def reboot(self, broker: int) -> None:
        self._members[broker].crash()

    def power_on(self, broker: int) -> None:
        """Boots the host of a stopped broker, which then refuses connections."""
        self.kill(broker)
        self._members[broker].machine.boot()
        self.kill(broker)

    def is_ready(self, broker: int) -> bool:
        return self._members[broker].ready

    def scrubber_findings(self) -> int:
        """Returns how often the scrubbers of the running brokers have found damage."""
        services = (member.node.services for member in self._members.values() if member.up and member.node)
        return sum(running.records.scrubber.found_damaged for running in services if running is not None)

    def exit_message(self, broker: int) -> str | None:
        member = self._members[broker]
        if member.up:
            return None
        error = member.life.exception() if member.life is not None else None
        return "; ".join(member.endings + ([f"{type(error).__name__}: {error}"] if error else []))

    def output(self) -> str:
        return self._output.stream.getvalue()

    def format(self, broker: int = VICTIM) -> None:
        self.kill(broker)
        self._members[broker].machine.boot()
        self._cluster.prepare(self._members[broker])

    def vote(self) -> tuple[int, int]:
        quorum = json.loads(self._disk(VICTIM).names.get(f"{DIRECTORY}/{STATE_FILE}").state["quorum"])["value"]
        return quorum.get("epoch", 0), quorum.get("voted_id", -1)

    def listing(self, broker: int) -> Listing:
        contents = {}
        for path, inode in self._files(broker).items():
            if inode is None:
                contents[path] = b""
            elif inode.store is None and inode.state is None:
                data = bytearray(inode.data)
                for position, _ in inode.unreadable:  # the kernel reads whole pages
                    start = position - position % PAGE
                    data[start : start + PAGE] = b"\xff" * min(PAGE, len(data) - start)
                contents[path] = bytes(data)
        return contents

    def bucket_listing(self) -> Listing:
        return {key: data for key, (data, _) in self.bucket.objects.items()}

    def copy_files(self, broker: int, prefix: str = "") -> FileCopies:
        return deepcopy({path: inode for path, inode in self._files(broker).items() if path.startswith(prefix)})

    def put_files(self, broker: int, copies: FileCopies) -> None:
        """Writes durable files into the data directory of a stopped broker, like `cp -a` and `sync`."""
        disk = self._disk(broker)
        for path, original in deepcopy(copies).items():
            target = f"{DIRECTORY}/{path}"
            if original is None:
                disk.names.make_dirs(target)
            else:
                inode = disk.new_inode(target, original.modified_ms)
                inode.replace(bytes(original.data))
                inode.state = original.state
                inode.store = original.store
                if inode.store is not None:
                    inode.store.flush()
                disk.take_space(len(inode.data), target)
            disk.names.sync_entry(target)

    def overwrite(self, path: str, data: bytes, broker: int = VICTIM) -> None:
        disk = self._disk(broker)
        path = f"{DIRECTORY}/{path}"
        if not disk.names.exists(path):
            disk.new_inode(path, self.runtime.clock.wall_ms())
        inode = disk.names.get(path)
        if len(data) < len(inode.data):
            disk.truncate(path, len(data))
        inode.replace(data)

    def delete(self, path: str, broker: int = VICTIM) -> None:
        self._disk(broker).delete(f"{DIRECTORY}/{path}")

    def make_unreadable(self, path: str, position: int, broker: int = VICTIM) -> None:
        self._disk(broker).make_unreadable(f"{DIRECTORY}/{path}", position)

    def _disk(self, broker: int) -> SimulatedDisk:
        return self._members[broker].machine.disk

    def _files(self, broker: int) -> dict[str, Inode | None]:
        """Returns the contents of a data directory, with each folder before its files."""
        names = self._disk(broker).names
        files: dict[str, Inode | None] = {}
        folders = [""] if names.exists(DIRECTORY) else []
        while folders:
            folder = folders.pop()
            files[folder or ROOT] = None
            for name in names.entries(f"{DIRECTORY}/{folder}"):
                path = f"{DIRECTORY}/{folder}{name}"
                if names.is_directory(path):
                    folders.append(f"{folder}{name}/")
                else:
                    files[folder + name] = names.get(path)
        return files
