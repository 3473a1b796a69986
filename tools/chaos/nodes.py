"""A broker under test, started with the `sprawl` command, on a disk of its own that can be filled or wiped."""

from __future__ import annotations

import random
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from tools.chaos.network import ChaosNetwork
from tools.chaos.replicas import Flip
from tools.harness.cluster import RealNode
from tools.harness.sprawl_server import SPRAWL

_FILL_BYTES = 1 << 20


class NodeError(Exception):
    """A broker exited unexpectedly, or did not stop cleanly."""


class ChaosNode(RealNode):
    own_session = True

    def __init__(self, directory: Path, number: int, network: ChaosNetwork, *, disk_mb: int) -> None:
        """Creates a node with its own disk of `disk_mb`, or on the shared file system if that is 0."""
        super().__init__(directory, number, network)
        self.disk = directory / "disk"
        self.full = False
        self.frozen = False
        self.disk.mkdir(parents=True)
        if disk_mb:
            mount = ["mount", "-t", "tmpfs", "-o", f"size={disk_mb}m", f"chaos-{number}", str(self.disk)]
            subprocess.run(mount, check=True)

    @property
    def data_directory(self) -> Path:
        return self.disk / "data"

    @property
    def log_path(self) -> Path:
        return self.directory / "node.log"

    def ended_by_itself(self) -> int | None:
        """Returns the exit code of a process that ended unexpectedly."""
        return None if self.process is None else self.process.poll()

    def sprawl(self, *arguments: object) -> str:
        """Runs the command in a process of its own, because faults call it from other threads."""
        done = subprocess.run([SPRAWL, *map(str, arguments)], capture_output=True, text=True, check=False, timeout=60)
        if done.returncode:
            raise NodeError(f"sprawl {arguments[0]} for node {self.number}: {done.stdout}{done.stderr}")
        return done.stdout

    def start(self, *, wait: bool = False) -> None:
        super().start(wait=wait)
        self.frozen = False

    def kill(self) -> None:
        super().kill()
        self.frozen = False

    def stop(self, number: signal.Signals = signal.SIGTERM) -> int | None:
        """Stops the broker. Raises `NodeError` unless it exits with code 0, or by the signal while still starting."""
        if self.process is None:
            return None
        self.thaw()
        served = self.ready()
        code = super().stop(number)
        if code is None:
            raise NodeError(f"node {self.number} did not stop in time")
        if code and (served or code != -number):
            raise NodeError(f"node {self.number} was told to stop and ended with {code}")
        return code

    def freeze(self) -> None:
        super().freeze()
        self.frozen = True

    def thaw(self) -> None:
        super().thaw()
        self.frozen = False

    # -- its disk ---------------------------------------------------------------------------------------------

    def lose_partitions(self) -> int:
        """Deletes the directories of all topics but the cluster's own. Returns their number."""
        lost = [
            each.parent
            for each in self.data_directory.glob("*/partition.metadata")
            if not each.parent.name.startswith("__")
        ]
        for directory in lost:
            shutil.rmtree(directory)
        return len(lost)

    def fill(self) -> int:
        """Fills the disk, and returns the number of bytes written."""
        self.full = True
        taken = 0
        with (self.disk / "filler").open("ab", buffering=0) as filler, suppress(OSError):
            while True:
                taken += filler.write(bytes(_FILL_BYTES))
        with (self.disk / "filler").open("ab", buffering=0) as filler, suppress(OSError):
            while True:
                taken += filler.write(bytes(512))
        return taken

    def make_room(self) -> None:
        (self.disk / "filler").unlink(missing_ok=True)
        self.full = False

    def flip(self, rng: random.Random, topic: str) -> Flip | None:
        """Flips a bit of a closed segment of this topic; None if there is no such segment yet."""
        assert not self.running
        closed: list[Path] = []
        for partition in sorted(self.data_directory.rglob(f"{topic}-*")):
            if partition.is_dir():
                closed += sorted(partition.glob("*.log"))[:-1]
        closed = [each for each in closed if each.stat().st_size > 1024]
        if not closed:
            return None
        segment = rng.choice(closed)
        at, bit = rng.randrange(segment.stat().st_size), rng.randrange(8)
        with segment.open("r+b") as file:
            file.seek(at)
            byte = file.read(1)[0]
            file.seek(at)
            file.write(bytes([byte ^ 1 << bit]))
        return Flip(segment, at, bit, byte ^ 1 << bit)
