"""Builds stand-ins for Sprawl's image, and runs a command as the first process of a container."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import tomllib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tools.kubernetes.host import execute

_HOME: Final = "/opt/sprawl"
_SYSTEM: Final = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/ld.so.cache", "/etc/ssl/certs", "/etc/resolv.conf")
_VARIABLES: Final = {
    "PATH": f"{_HOME}/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "PYTHONPATH": f"{_HOME}/source:{_HOME}/source/protocol",
    "PYTHONUNBUFFERED": "1",
    "HOME": "/var/lib/sprawl",
}


def build_image(source: Path, image: Path) -> None:
    """Copies code and chart, so that the checkout may change during a long trial."""
    ignored = shutil.ignore_patterns("__pycache__")
    shutil.copytree(source / "deploy/docker", image, ignore=ignored)
    shutil.copytree(source / "deploy/helm/sprawl", image / "chart")
    for folder in ("sprawl", "protocol", "docs"):
        shutil.copytree(source / folder, image / "source" / folder, ignore=ignored)
    execute(sys.executable, "-m", "compileall", "-q", image / "source")
    programs = {"python": f'#!/bin/sh\nexec "{sys.executable}" "$@"\n'}
    for name, entry in tomllib.loads((source / "pyproject.toml").read_text())["project"]["scripts"].items():
        module, _, function = entry.partition(":")
        programs[name] = f"#!{sys.executable}\nimport {module}\nif __name__ == '__main__':\n    {module}.{function}()\n"
    (image / "bin").mkdir()
    for name, text in programs.items():
        (image / "bin" / name).touch(0o755)
        (image / "bin" / name).write_text(text)


@dataclass(frozen=True, slots=True)
class ContainerMount:
    source: Path
    target: str
    read_only: bool = True


@dataclass(frozen=True, slots=True)
class PodSandbox:
    """The parts that all containers of a pod share."""

    hostname: str
    address: str
    user: int
    group: int
    log: Path


class RigContainer:
    def __init__(
        self,
        sandbox: PodSandbox,
        image: Path,
        command: Sequence[str],
        variables: Mapping[str, str],
        mounts: Sequence[ContainerMount],
    ) -> None:
        self._variables = {**_VARIABLES, "HOSTNAME": sandbox.hostname, **variables}
        self._as_user = ["setpriv", f"--reuid={sandbox.user}", f"--regid={sandbox.group}", "--clear-groups", "--nnp"]
        system = [ContainerMount(Path(path), path) for path in (*_SYSTEM, sys.base_prefix, sys.prefix)]
        line = ["nsenter", f"--net=/run/netns/{sandbox.address}", "bwrap", "--unshare-pid", "--as-pid-1"]
        line += ["--unshare-uts", "--hostname", sandbox.hostname, "--proc", "/proc", "--dev", "/dev"]
        for mount in (*mounts, ContainerMount(image, _HOME), *system):
            line += ["--dir", str(Path(mount.target).parent)]
            line += ["--ro-bind-try" if mount.read_only else "--bind", str(mount.source), mount.target]
        reading, writing = os.pipe()
        line += ["--remount-ro", "/", "--chdir", "/", "--json-status-fd", str(writing), *self._as_user, *command]
        with sandbox.log.open("ab") as log:
            os.chown(sandbox.log, sandbox.user, sandbox.group)  # hooks open it again, through /proc/1/fd
            self._process = subprocess.Popen(
                line, env=self._variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=[writing]
            )
        os.close(writing)
        self._status = os.fdopen(reading)
        self._pid = int(json.loads(self._status.readline())["child-pid"])

    def exit_code(self, seconds: float = 0) -> int | None:
        """Returns None if the container still runs after so many seconds."""
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(max(seconds, 0))
            self._status.close()
        return self._process.returncode

    def send(self, number: signal.Signals) -> None:
        if self.exit_code() is None:
            with suppress(ProcessLookupError):
                os.kill(self._pid, number)

    def run(self, command: Sequence[str], seconds: float) -> str:
        """Runs a further command, as `kubectl exec` does. Returns its output. Raises `RigError`."""
        variables = [f"{name}={value}" for name, value in self._variables.items()]
        enter = ["nsenter", f"--target={self._pid}", "--mount", "--uts", "--net", "--pid", "--root", "--wd"]
        return execute(*enter, *self._as_user, "env", "-i", *variables, *command, seconds=seconds)
