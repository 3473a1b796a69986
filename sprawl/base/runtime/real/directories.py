"""File system operations: opening, renaming, removing and locking files, and reading or writing small files whole.

A small file is never left half written, because `write_atomic` renames a synced copy.
"""

from __future__ import annotations

import fcntl
import os
import resource
import time
from collections.abc import Callable
from pathlib import Path
from shutil import rmtree

from sprawl.base.runtime.interface import Buffer, is_out_of_files
from sprawl.base.runtime.real.files import RealFile, sync_file
from sprawl.base.runtime.real.freeing import FileFreer
from sprawl.base.runtime.real.kernel_syncs import KernelSyncs
from sprawl.base.runtime.real.threads import WorkThreads
from sprawl.base.runtime.sync_meter import SyncMeter


class RealFileSystem:
    __slots__ = ("_freer", "_kernel", "_readers", "_syncers", "syncs")

    def __init__(self, readers: WorkThreads, syncers: WorkThreads, kernel: KernelSyncs, freer: FileFreer) -> None:
        self._readers = readers
        self._syncers = syncers
        self._kernel = kernel
        self._freer = freer
        self.syncs = SyncMeter(time.monotonic)

    def open(self, path: str, *, create: bool = False) -> RealFile:
        return RealFile(
            path,
            create=create,
            readers=self._readers,
            syncers=self._syncers,
            kernel=self._kernel,
            meter=self.syncs,
            freer=self._freer,
        )

    def exists(self, path: str) -> bool:
        return os.path.lexists(path)

    def list(self, directory: str) -> list[str]:
        return sorted(entry.name for entry in os.scandir(directory))

    def make_dirs(self, path: str) -> None:
        Path(path).mkdir(parents=True, exist_ok=True)

    def rename(self, old: str, new: str) -> None:
        with self._freer.holding(new):
            Path(old).replace(new)

    def remove(self, path: str) -> None:
        with self._freer.holding(path):
            Path(path).unlink()

    def remove_tree(self, path: str) -> None:
        rmtree(path)

    def sync_dir(self, path: str) -> None:
        sync_dir(path)

    def read_bytes(self, path: str) -> bytes:
        return Path(path).read_bytes()

    def write_atomic(self, path: str, data: Buffer) -> None:
        write_atomic(path, data)

    def absolute(self, path: str) -> str:
        return os.path.abspath(path)  # noqa: PTH100 - Path.resolve would follow symbolic links

    def has_spare_descriptors(self) -> bool:
        maximum, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        try:
            next_descriptor = os.open("/", os.O_RDONLY | os.O_CLOEXEC)
        except OSError as error:
            if is_out_of_files(error):
                return False
            raise

        os.close(next_descriptor)
        return maximum == resource.RLIM_INFINITY or next_descriptor < maximum - maximum // 8

    def free_bytes(self, path: str) -> int:
        status = os.statvfs(path)
        return status.f_bavail * status.f_frsize

    def total_bytes(self, path: str) -> int:
        status = os.statvfs(path)
        return status.f_blocks * status.f_frsize

    def used_bytes(self, path: str) -> int:
        status = os.statvfs(path)
        return (status.f_blocks - status.f_bfree) * status.f_frsize

    def modified_ms(self, path: str) -> int:
        return Path(path).stat().st_mtime_ns // 1_000_000

    def identity(self, path: str) -> str:
        status = Path(path).stat()
        return f"{status.st_dev}:{status.st_ino}:{status.st_ctime_ns}"  # inode numbers are used again

    def lock(self, path: str) -> Callable[[], None]:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(fd)
            raise BlockingIOError(f"{path} is locked by another process") from None
        except OSError:
            os.close(fd)
            raise

        def release() -> None:
            nonlocal fd
            if fd >= 0:
                os.close(fd)
                fd = -1

        return release


def sync_dir(path: str) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def write_atomic(path: str, data: Buffer) -> None:
    """Implements `FileSystem.write_atomic`, and also serves processes without a runtime. Raises `OSError`."""
    temporary = Path(f"{path}.tmp")
    with temporary.open("wb") as file:
        file.write(data)
        file.flush()
        sync_file(file.fileno())
    temporary.replace(path)
    sync_dir(str(temporary.parent))
