"""Emulators of Google Cloud Storage and Azure Blob Storage on loopback: fetched once, and kept in `.cache/`.

    python -m tools.emulators

Needs the standard library only, because `make emulators` installs no packages.
"""

from __future__ import annotations

import base64
import fcntl
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tools.harness.ports import leased_port

CACHE: Final = Path(__file__).resolve().parents[1] / ".cache" / "emulators"
ACCOUNT: Final = "sprawltests"
KEY: Final = base64.b64encode(b"an invented key for Azurite only").decode()
QUICK_GO_BUILD: Final = ("-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w")
"""Turns off optimization and debug information. All Go programs of the tests use it, so they share Go's build cache."""
_FAKE_GCS: Final = "github.com/fsouza/fake-gcs-server@v1.56.1"
_AZURITE: Final = "azurite@3.38.0"
_START_SECONDS: Final = 120


class NoEmulatorError(Exception):
    """This machine does not have the emulator, and cannot get it."""


def fake_gcs_program() -> Path:
    return _fetched("fake-gcs-server", "fake-gcs-server", ["go", "install", *QUICK_GO_BUILD, _FAKE_GCS])


def azurite_program() -> Path:
    options = ["--no-audit", "--no-fund", "--no-update-notifier", "--ignore-scripts"]
    return _fetched(
        "azurite", "node_modules/.bin/azurite-blob", ["npm", "install", "--prefix", ".", *options, _AZURITE]
    )


def _fetched(name: str, program: str, command: Sequence[str]) -> Path:
    """Returns the path of a program that `command` puts into its own folder. Raises `NoEmulatorError`."""
    folder = CACHE / name
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "fetching").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several test processes may ask at the same time
        if (folder / program).exists():
            return folder / program
        if shutil.which(command[0]) is None:
            raise NoEmulatorError(f"there is no {command[0]} here to fetch {name} with")
        variables = {**os.environ, "GOBIN": str(folder)}
        done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
        if done.returncode or not (folder / program).exists():
            raise NoEmulatorError(f"fetching {name} failed: {done.stderr.strip()[-300:]}")
    return folder / program


@contextmanager
def fake_gcs(log: Path) -> Iterator[str]:
    """Yields the endpoint. Objects are in memory."""
    port = leased_port()
    options = ["-backend", "memory", "-scheme", "http", "-host", "127.0.0.1", "-port", str(port), "-log-level", "error"]
    addresses = ["-public-host", f"127.0.0.1:{port}", "-external-url", f"http://127.0.0.1:{port}"]
    with _serving([str(fake_gcs_program()), *options, *addresses], {}, port, log):
        yield f"http://127.0.0.1:{port}"


@contextmanager
def azurite(log: Path) -> Iterator[str]:
    """Yields the endpoint of `ACCOUNT`. Blobs are in memory."""
    port = leased_port()
    options = ["--disableTelemetry", "--inMemoryPersistence", "--skipApiVersionCheck", "--silent"]
    command = [str(azurite_program()), *options, "--blobHost", "127.0.0.1", "--blobPort", str(port)]
    with _serving(command, {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{KEY}"}, port, log):
        yield f"http://127.0.0.1:{port}/{ACCOUNT}"


@contextmanager
def _serving(command: Sequence[str], variables: dict[str, str], port: int, log: Path) -> Iterator[None]:
    with log.open("ab") as output:
        process = subprocess.Popen(
            command, cwd=log.parent, env=os.environ | variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    try:
        deadline = time.monotonic() + _START_SECONDS
        while not _is_listening(port):
            if process.poll() is not None or time.monotonic() > deadline:
                raise NoEmulatorError(f"{command[0]} did not start: {log.read_text()[-300:]}")
            time.sleep(0.1)
        yield
    finally:
        process.kill()
        process.wait()


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def main() -> None:
    """Fetches both ahead of the tests, whose time would run out meanwhile."""
    for program in (fake_gcs_program, azurite_program):
        try:
            print(f"An emulator is {program()}")
        except NoEmulatorError as problem:
            print(f"The tests with an emulator are skipped: {problem}")


if __name__ == "__main__":
    main()
