"""The process of `sprawl start --temporary`: a `Cluster` for tests in any language, with HTTP routes for its faults.

Its arguments are the parent's process ID, the number of brokers, a settings file or an empty string, and `KEY=VALUE`
pairs. It prints one line of JSON to standard output when the cluster is ready, and logs to standard error. It exits
with its parent, or on SIGTERM, SIGINT or SIGHUP. It ignores settings in the environment, because those are meant for
the application under test.
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import signal
import subprocess
import sys
from asyncio.tasks import sleep
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.loading import load, parse_pair
from sprawl.base.reporting import logs
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.server.api.front import HttpFront
from sprawl.server.options import USAGE, placeholders, read
from sprawl.server.process import allow_open_files
from sprawl.testing.cluster import Cluster
from sprawl.testing.control import ClusterError
from sprawl.testing.control_routes import ControlRoutes, described
from sprawl.testing.settings import HOST

_TIMEOUT: Final = 120.0
"""Seconds for the start and for each action. Build machines can be very slow."""
_POLL_SECONDS: Final = 0.1


def main(arguments: Sequence[str]) -> int:
    """Returns the exit code."""
    parent, nodes, file, *pairs = arguments
    signals: list[int] = []
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda received, _: signals.append(received))
    allow_open_files()
    try:
        settings = _settings(file, pairs)
        logs.configure(settings.get("sprawl.log.level", "warning"))
        with Cluster(int(nodes), settings, console=True, timeout=_TIMEOUT) as cluster:
            remover = _remove_after_exit(cluster.directory)
            with suppress(BrokenPipeError):  # the reader of the addresses has ended
                asyncio.run(_serve(cluster, lambda: bool(signals) or os.getppid() != int(parent)))
    except (ConfigError, ClusterError, OSError) as problem:
        sys.stderr.write(f"Error: {problem}\n")
        return USAGE if isinstance(problem, ConfigError) else 1
    remover.communicate()
    return 0


def _settings(file: str, pairs: Sequence[str]) -> Mapping[str, str]:
    """Loads the settings from a file and from `key=value` pairs. Raises `ConfigError`."""
    content = (file, read(file)) if file else None
    loaded = load(file=content, arguments=[parse_pair(pair) for pair in pairs], placeholders=placeholders())
    if loaded.warning:
        sys.stderr.write(f"Warning: {loaded.warning}\n")
    return loaded.config.given


def _remove_after_exit(directory: str) -> subprocess.Popen[bytes]:
    """Starts a shell that removes the directory when this process has ended. Many test runners end it with SIGKILL."""
    return subprocess.Popen(  # noqa: S603 - the script is fixed
        ["/bin/sh", "-c", 'read -r line; command -p rm -rf -- "$0"', directory],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    )


async def _serve(cluster: Cluster, must_end: Callable[[], bool]) -> None:
    token = secrets.token_hex(16)
    server = StatusServer(RealRuntime(), {}, HttpFront(ControlRoutes(cluster, token), local=True))
    port = await server.start(HOST, 0)
    try:
        sys.stdout.write(json.dumps({"control_url": f"http://{HOST}:{port}/{token}", **described(cluster)}) + "\n")
        sys.stdout.flush()
        while not must_end():
            await sleep(_POLL_SECONDS)
    finally:
        await server.stop()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
