"""Runs a real MinIO on loopback, in a directory of its own. Unless MinIO is installed, Go builds it once in `.cache/`.

Needs the standard library only, because `make minio` installs no packages.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tools.harness.ports import leased_port

CACHE = Path(__file__).resolve().parents[1] / ".cache" / "minio"
PACKAGE = "github.com/minio/minio@latest"
USER, SECRET = "minio-root", "minio-root-secret"


class NoMinioError(Exception):
    """This machine has no MinIO."""


def program() -> Path:
    """Returns the path of MinIO. `MINIO` names another one. Raises `NoMinioError`."""
    given = os.environ.get("MINIO")
    if given:
        if not Path(given).exists():
            raise NoMinioError(f"there is no {given}")
        return Path(given)
    if installed := shutil.which("minio"):
        return Path(installed)
    binary = CACHE / "minio"
    if binary.exists():
        return binary
    if shutil.which("go") is None:
        raise NoMinioError("MinIO is not installed, and there is no Go here to build it with")
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "building").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several test processes ask for it at the same moment: one builds
        if not binary.exists():
            _build(binary)
    return binary


def _build(binary: Path) -> None:
    environment = {**os.environ, "GOBIN": str(CACHE)}
    command = ["go", "install", "-ldflags=-s -w", PACKAGE]  # data for debuggers would take a fifth of the time
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode != 0 or not binary.exists():
        lines = done.stderr.strip().splitlines() or ["without a word"]
        raise NoMinioError(f"building MinIO failed: {lines[-1]}")


async def make_bucket(name: str, *, versioning: bool = False, object_lock: bool = False) -> None:
    """Creates a bucket in the S3 store that the environment specifies."""
    from sprawl.tiers.objects.s3_client import new_session

    async with new_session().create_client("s3") as client:
        await client.create_bucket(Bucket=name, **({"ObjectLockEnabledForBucket": True} if object_lock else {}))
        if versioning:
            await client.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})


@dataclass
class Minio:
    """Can be stopped and started again on the same port, with what it held."""

    directory: Path
    binary: Path
    port: int
    process: subprocess.Popen[bytes] | None = None
    host: str = "127.0.0.1"
    drives: tuple[str, ...] = ()
    """URLs of the directories of all servers, if several are one store."""

    @property
    def endpoint(self) -> str:
        return f"http://{self.host}:{self.port}"

    def start(self, timeout: float = 60.0) -> None:
        self.launch()
        self.until_ready(timeout)

    def launch(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        environment = {**os.environ, "MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_BROWSER": "off"}
        environment["MINIO_UPDATE"] = "off"
        environment["MINIO_CI_CD"] = "1"  # several servers may use drives of one disk
        environment["_MINIO_SERVER_LOCAL"] = f"{self.host}:{self.port}"  # a container's loopback does not count
        with (self.directory.parent / f"{self.directory.name}.log").open("ab") as log:
            self.process = subprocess.Popen(
                [
                    *(str(self.binary), "server", "--quiet", "--address", f"{self.host}:{self.port}"),
                    *(self.drives or (str(self.directory),)),
                ],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def until_ready(self, timeout: float = 60.0) -> None:
        end = time.monotonic() + timeout
        while not self._ready():
            if self.process is None or self.process.poll() is not None or time.monotonic() > end:
                self.stop()
                raise NoMinioError(f"MinIO did not start: see {self.directory}.log")
            time.sleep(0.1)

    def stop(self) -> None:
        """Kills the server, as a failure of its machine would."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def _ready(self) -> bool:
        """Asks `health/cluster`, because `health/ready` succeeds while bucket requests still fail."""
        try:
            with urllib.request.urlopen(f"{self.endpoint}/minio/health/cluster", timeout=1) as answer:
                return answer.status == 200
        except urllib.error.HTTPError as answer:
            answer.close()
            return False
        except OSError:
            return False


@contextmanager
def minio(directory: Path) -> Iterator[Minio]:
    running = Minio(directory, program(), leased_port())
    running.start()
    try:
        yield running
    finally:
        running.stop()


def main() -> None:
    """Builds it ahead of the tests, whose time would run out meanwhile."""
    try:
        print(f"MinIO is {program()}")
    except NoMinioError as problem:
        print(f"No MinIO here, so its tests are skipped: {problem}")


if __name__ == "__main__":
    main()
