"""The demo's broker processes. Each exits when its standard input closes, so none outlives the demo."""

from __future__ import annotations

import asyncio
import sysconfig
from asyncio.subprocess import PIPE, STDOUT, Process
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.members import handover, members_of
from sprawl.server.data_directory import prepare, prepare_all, read_secret
from sprawl.server.supervisor import NODE

HOST: Final = "127.0.0.1"
FIRST_NODES: Final = 3
NEWCOMER: Final = FIRST_NODES + 1
HTTP_ABOVE: Final = 552
"""Distance from a node's port to its HTTP port, as for `sprawl start`."""
_LOG_LINES: Final = 5


def admin_program() -> str:
    """Returns `sprawl-admin` with its directory, because another terminal may have another PATH."""
    beside = Path(sysconfig.get_path("scripts"), "sprawl-admin")
    return str(beside) if beside.exists() else beside.name


class DemoNodes:
    def __init__(self, directory: Path, port: int, settings: Mapping[str, str]) -> None:
        """Builds the configurations of the demo's brokers. Raises `ConfigError`."""
        self._directory = directory
        self.bootstrap = tuple(f"{HOST}:{port + number}" for number in range(FIRST_NODES))
        self.http = f"{HOST}:{port + HTTP_ABOVE}"
        places = {
            "log.dirs": str(directory),
            "listeners": f"PLAINTEXT://{HOST}:{port}",
            "sprawl.http.listener": self.http,
        }
        self._base = BrokerConfig.of({**settings, **places})
        first, newcomer = members_of(self._base, FIRST_NODES, "demo"), members_of(self._base, NEWCOMER, "demo")[-1]
        self.configs = (*first, newcomer)
        self._configs = {config.id: config for config in self.configs}
        self._cluster_id = ""
        self._processes: dict[int, Process] = {}

    def data_dir(self, node: int) -> Path:
        return Path(self._configs[node].data_dir)

    async def start_first(self) -> None:
        """Prepares and starts the initial brokers. Raises `ConfigError`, `OSError`."""
        first = [config for node, config in self._configs.items() if node != NEWCOMER]
        self._cluster_id = prepare_all(self._base, first)[0].cluster_id
        for config in first:
            await self._start(config)

    async def start_newcomer(self) -> None:
        """Prepares and starts the broker that joins later. Raises `ConfigError`, `OSError`."""
        prepare(self._configs[NEWCOMER], self._cluster_id, read_secret(self._configs[1].secret_file))
        await self._start(self._configs[NEWCOMER])

    async def kill(self, node: int) -> None:
        process = self._processes.pop(node)
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()

    async def kill_all(self) -> None:
        await asyncio.gather(*(self.kill(node) for node in list(self._processes)))

    def failure(self) -> str:
        """Returns the log tail of a broker that exited unexpectedly, or an empty string if all are running."""
        for node, process in self._processes.items():
            if process.returncode is not None:
                lines = self._log(node).read_text(errors="replace").splitlines()[-_LOG_LINES:]
                return "\n".join([f"broker {node} exited with code {process.returncode}:", *lines])
        return ""

    def _log(self, node: int) -> Path:
        return self._directory / f"node-{node}.log"

    async def _start(self, config: BrokerConfig) -> None:
        with self._log(config.id).open("wb") as log:
            process = await asyncio.create_subprocess_exec(
                *NODE, f"node-{config.id}", config.data_dir, stdin=PIPE, stdout=log, stderr=STDOUT, process_group=0
            )
        self._processes[config.id] = process
        assert process.stdin is not None, "it is a pipe"
        process.stdin.write(handover(config))
