"""Three broker processes on the loopback interface, with a directory as their bucket. Needs Linux and cc."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from sprawl.base.config.identity import STATE_FILE, open_kept_twice
from sprawl.base.runtime.real.runtime import RealRuntime
from sprawl.tiers.objects.directory import TRAILER_BYTES
from tools.corruption.cases import ROOT, Listing
from tools.corruption.site import BROKERS, REPLICATED, VICTIM
from tools.harness.cluster import RealCluster
from tools.harness.server import call
from tools.simulated_runtime.disk import SECTOR

_MARKER: Final = "~BadSec~"


def preload_library(directory: Path) -> Path:
    """Builds the library that makes the sectors of `mark_unreadable` fail."""
    library = directory / "bad_sectors.so"
    source = Path(__file__).with_name("bad_sectors.c")
    subprocess.run(["cc", "-shared", "-fPIC", f'-DMARKER="{_MARKER}"', "-o", library, source, "-ldl"], check=True)
    return library


def mark_unreadable(path: Path, position: int) -> None:
    start = position - position % SECTOR
    size = max(min(SECTOR, path.stat().st_size - start), len(_MARKER))
    with path.open("r+b") as file:
        file.seek(start)
        file.write((_MARKER.encode() * SECTOR)[:size])


class RealSite:
    def __init__(self, directory: Path) -> None:
        self.shape = REPLICATED
        self.runtime = RealRuntime()
        self._directory = directory
        settings = self.shape.settings | {"sprawl.tier.url": f"file://{directory}/bucket"}
        self._cluster = RealCluster(directory, settings, nodes=len(BROKERS), separate_hosts=True)
        self._cluster.format()
        self._servers = {node.number: node for node in self._cluster.nodes}
        self._victim = self._servers[VICTIM]
        self._output_start = 0
        self._victim.environment["LD_PRELOAD"] = str(preload_library(directory))

    def close(self) -> None:
        self._cluster.kill()
        self.runtime.close()

    def kafka_address(self, broker: int) -> tuple[str, int]:
        return "127.0.0.1", self._servers[broker].port

    async def http(self, broker: int, method: str, path: str, body: object) -> object:
        return await asyncio.to_thread(call, self._servers[broker].http_port, method, path, body)

    def start(self, broker: int) -> None:
        if broker == VICTIM and self._victim.log_path.exists():
            self._output_start = len(self._victim.said())
        self._servers[broker].start(wait=False)

    async def stop(self, broker: int) -> None:
        await asyncio.to_thread(self._servers[broker].stop)

    def kill(self) -> None:
        self._victim.kill()

    def reboot(self, broker: int) -> None:
        with closing(open_kept_twice(self.runtime, str(self._servers[broker].data_directory))) as state:
            state["boot_id"] = "an earlier boot"

    def exit_message(self, broker: int) -> str | None:
        server = self._servers[broker]
        return None if server.running else " ".join(server.said().splitlines()[-4:])

    def output(self) -> str:
        return self._victim.said()[self._output_start :]

    def format(self) -> None:
        self._victim.format(self._cluster.cluster_id, self._cluster.secret)

    def vote(self) -> tuple[int, int]:
        copy = shutil.copy(self._victim.data_directory / STATE_FILE, self._directory)
        with closing(self.runtime.open_state(str(copy))) as state:
            quorum = state["quorum"]["value"]
        return quorum.get("epoch", 0), quorum.get("voted_id", -1)

    def listing(self, broker: int) -> Listing:
        return _read_tree(self._servers[broker].data_directory)

    def bucket_listing(self) -> Listing:
        return {key: data[:-TRAILER_BYTES] for key, data in _read_tree(self._directory / "bucket").items()}

    def overwrite(self, path: str, data: bytes, broker: int = VICTIM) -> None:
        with open(os.open(self._servers[broker].data_directory / path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            file.write(data)
            file.truncate()

    def delete(self, path: str, broker: int = VICTIM) -> None:
        (shutil.rmtree if path.endswith("/") else os.remove)(self._servers[broker].data_directory / path)

    def make_unreadable(self, path: str, position: int, broker: int = VICTIM) -> None:
        mark_unreadable(self._servers[broker].data_directory / path, position)


def _read_tree(root: Path) -> Listing:
    contents = {}
    for folder, _, names in os.walk(root):
        prefix = f"{os.path.relpath(folder, root)}/"
        contents[prefix] = b""
        for name in names:
            with suppress(FileNotFoundError):  # a running broker has just deleted it
                contents[prefix.removeprefix(ROOT) + name] = Path(folder, name).read_bytes()
    return contents
