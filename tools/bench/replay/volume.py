"""A real file system on an emulated network volume, such as AWS gp3. It needs root, FUSE and loop devices.

A child process holds the volume's blocks in memory, and serves them as a FUSE file to a loop device
with direct, asynchronous I/O. It delays each response according to `VolumeLimits`. Like a network volume, the device
has no write cache, so a flush is free.
"""

from __future__ import annotations

import errno
import mmap
import multiprocessing
import os
import select
import subprocess
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from ctypes import c_bool
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tools.harness.fuse_file import (
    MAX_TRANSFER,
    REQUEST_BUFFER_BYTES,
    REQUEST_HEADER,
    TRANSFER,
    WITHOUT_RESPONSE,
    FuseOpcode,
    fixed_responses,
    mount_file,
    respond,
    write_response,
)
from tools.harness.waiting import until

MKFS_OPTIONS: Final = {
    "ext4": ("-m0", "-J", "size=256", "-i", "65536", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0"),
    "xfs": ("-K",),
}
"""The ext4 journal has the size that a large volume gets. Nothing is left to initialize after the mount."""

_QUEUE_SETTINGS: Final = {"write_cache": "write through", "max_sectors_kb": str(MAX_TRANSFER // 1024)}
"""AWS counts a request of more than 256 KiB as several."""


@dataclass(slots=True)
class VolumeLimits:
    """Schedules requests in order of arrival, under limits for IOPS and throughput. The defaults are those of gp3."""

    latency: float = 0.001
    iops: float = 3000
    bytes_per_second: float = 125 * 2**20
    burst_seconds: float = 0.1
    """How long unused capacity remains available."""
    _iops_used_until: float = 0.0
    _throughput_used_until: float = 0.0

    def completion(self, size: int, now: float) -> float:
        """Returns the time at which a new request completes."""
        earliest = now - self.burst_seconds
        self._iops_used_until = max(self._iops_used_until, earliest) + 1 / self.iops
        self._throughput_used_until = max(self._throughput_used_until, earliest) + size / self.bytes_per_second
        return max(now, self._iops_used_until, self._throughput_used_until) + self.latency


@contextmanager
def emulated_volume(mount_point: Path, file_system: str, size: int, limits: VolumeLimits) -> Iterator[None]:
    """Mounts an empty file system. The volume takes `size` bytes of memory. Raises `CalledProcessError`, `OSError`."""
    mount_point.mkdir(parents=True)
    image = mount_point.with_suffix(".image")
    processes = multiprocessing.get_context("fork")
    is_limited = processes.Value(c_bool, False, lock=False)
    with ExitStack() as stack:
        fuse = mount_file(image)
        server = processes.Process(target=_serve, args=(fuse, size, limits, is_limited))
        server.start()
        os.close(fuse)
        stack.callback(server.kill)
        stack.callback(_run, "umount", "--lazy", image)
        device = _run("losetup", "--find", "--show", "--direct-io=on", image)
        stack.callback(_run, "losetup", "--detach", device)
        queue = Path("/sys/block", Path(device).name, "queue")
        for name, value in _QUEUE_SETTINGS.items():
            stack.callback((queue / name).write_text, (queue / name).read_text())  # they outlast the detach
            (queue / name).write_text(value)
        _run(f"mkfs.{file_system}", "-q", *MKFS_OPTIONS[file_system], device)
        _run("mount", device, mount_point)
        stack.callback(_unmount, mount_point)
        is_limited.value = True
        try:
            yield
        finally:
            is_limited.value = False


def disk_writes(path: Path) -> tuple[int, int]:
    """Returns the write requests and bytes that the device of `path` has completed."""
    device = path.stat().st_dev
    fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    return int(fields[4]), int(fields[6]) * 512


def _unmount(mount_point: Path) -> None:
    """Retries, because killed brokers close their files a little later."""
    command = ["umount", str(mount_point)]
    until(
        f"{mount_point} is unmounted",
        lambda: not subprocess.run(command, capture_output=True, check=False).returncode,
        pause=0.5,
    )


def _run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def _serve(fuse: int, size: int, limits: VolumeLimits, is_limited: c_bool) -> None:
    """Answers FUSE requests until the file is unmounted."""
    os.setsid()  # Ctrl-C must leave the volume working until it is unmounted
    os.nice(-10)  # a real volume does not compete for the host's CPU
    blocks = memoryview(mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE))
    request = memoryview(bytearray(REQUEST_BUFFER_BYTES))
    fixed = fixed_responses(size) | {FuseOpcode.FSYNC: b""}
    delayed: deque[tuple[float, int, bytes | memoryview]] = deque()

    while True:
        while delayed and delayed[0][0] <= time.monotonic():
            respond(fuse, *delayed.popleft()[1:])
        timeout = max(delayed[0][0] - time.monotonic(), 0) if delayed else None
        if not select.select([fuse], [], [], timeout)[0]:
            continue
        try:
            os.readv(fuse, [request])
        except OSError as error:
            if error.errno == errno.ENODEV:
                return
            raise
        _, opcode, request_id = REQUEST_HEADER.unpack_from(request)
        if opcode in (FuseOpcode.READ, FuseOpcode.WRITE):
            offset, length = TRANSFER.unpack_from(request, REQUEST_HEADER.size)
            body: bytes | memoryview = blocks[offset : offset + length]
            if opcode == FuseOpcode.WRITE:
                blocks[offset : offset + length] = request[REQUEST_HEADER.size + TRANSFER.size :][:length]
                body = write_response(length)
            now = time.monotonic()
            delayed.append((limits.completion(length, now) if is_limited.value else now, request_id, body))
        elif opcode in fixed:
            respond(fuse, request_id, fixed[opcode])
        elif opcode not in WITHOUT_RESPONSE:
            respond(fuse, request_id, b"", errno.ENOSYS)
