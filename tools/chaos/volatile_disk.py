"""A real file system on a disk that loses unflushed writes when its power fails. Needs root, FUSE and a loop device.

The disk is one file in the memory of a process, served by FUSE's protocol (`linux/fuse.h`). A loop device makes it a
block device, and turns the file system's flushes into syncs of the file.
"""

from __future__ import annotations

import errno
import mmap
import multiprocessing
import os
import random
import select
import subprocess
import time
from collections.abc import Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final

from tools.harness.fuse_file import (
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

_FORMAT: Final = {
    "ext4": ("-q", "-F", "-m0", "-E", "nodiscard,lazy_journal_init=1"),
    "xfs": ("-q", "-f", "-K", "-ssize=4096"),
}
_SECTOR_BYTES: Final = {"ext4": (512, 4096), "xfs": (4096,)}
"""Units in which writes are torn. XFS cannot always mount after a block of its metadata was torn."""
FILE_SYSTEMS: Final = tuple(_FORMAT)
_SIZE: Final = 2 << 30
"""The size of a disk. Only written bytes take memory."""
_DETACH_SECONDS: Final = 120.0


class VolatileImage:
    """The content of a disk with a write cache."""

    def __init__(self, size: int, rng: random.Random) -> None:
        self.data = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE)
        self.flushes_left: int | None = None
        """Flushes that succeed before the power fails; None if no failure is planned."""
        self.has_power = True
        self.flush_seconds = 0.0
        self._rng = rng
        self._overwritten: list[tuple[int, bytes]] = []
        """Position and former bytes of each write since the last flush."""

    def write(self, position: int, data: bytes) -> None:
        self._overwritten.append((position, self.data[position : position + len(data)]))
        self.data[position : position + len(data)] = data

    def flush(self) -> None:
        if self.flushes_left == 0:
            self.has_power = False
        elif self.has_power:
            self._overwritten.clear()
            self.flushes_left = None if self.flushes_left is None else self.flushes_left - 1

    def power_on(self, sector_sizes: Sequence[int]) -> int:
        """Reverts a random number of the latest unflushed writes in each sector. Returns the number of lost writes."""
        sector_bytes = self._rng.choice(sector_sizes)
        kept_share = self._rng.choice((0.0, 0.3, 0.5, 0.8, 0.95))
        kept: set[int] = set()
        lost = 0
        for position, former in reversed(self._overwritten):
            end = position + len(former)
            for sector in range(position // sector_bytes, (end - 1) // sector_bytes + 1):
                if sector in kept or self._rng.random() < kept_share:
                    kept.add(sector)
                    continue
                low, high = max(position, sector * sector_bytes), min(end, (sector + 1) * sector_bytes)
                self.data[low:high] = former[low - position : high - position]
                lost += 1
        self._overwritten.clear()
        self.has_power = True
        self.flushes_left = None
        return lost


_FIXED_ANSWERS: Final = fixed_responses(_SIZE)


def _answer(image: VolatileImage, opcode: int, body: bytes) -> bytes:
    """Handles one FUSE request. Raises `OSError` with the error for the kernel."""
    if opcode in _FIXED_ANSWERS:
        return _FIXED_ANSWERS[opcode]
    if opcode == FuseOpcode.READ:
        position, size = TRANSFER.unpack_from(body)
        return image.data[position : position + size]
    if opcode == FuseOpcode.WRITE and image.has_power:
        position, size = TRANSFER.unpack_from(body)
        image.write(position, body[TRANSFER.size :])
        return write_response(size)
    if opcode == FuseOpcode.FSYNC:
        time.sleep(image.flush_seconds)
        image.flush()
        if image.has_power:
            return b""
    raise OSError(errno.EIO if opcode in (FuseOpcode.WRITE, FuseOpcode.FSYNC) else errno.ENOSYS, "")


def _serve(device: int, orders: Connection, seed: int) -> None:
    """Serves the kernel's FUSE requests, and the commands of the parent process."""
    image = VolatileImage(_SIZE, random.Random(seed))
    while True:
        readable, _, _ = select.select([device, orders], [], [])
        if orders in readable:
            order, arguments = orders.recv()
            orders.send(order(image, *arguments))
        if device in readable:
            request = os.read(device, REQUEST_BUFFER_BYTES)
            _, opcode, number = REQUEST_HEADER.unpack_from(request)
            if opcode in WITHOUT_RESPONSE:
                continue
            try:
                error, body = 0, _answer(image, opcode, request[REQUEST_HEADER.size :])
            except OSError as refusal:
                error, body = refusal.errno, b""
            respond(device, number, body, error)


class VolatileDisk:
    def __init__(self, mount_point: Path, file_system: str, seed: int) -> None:
        """Formats a new disk, and mounts it."""
        self._mount_point = mount_point
        self._file_system = file_system
        self._image = mount_point.with_suffix(".image")
        device = mount_file(self._image)
        self._orders, theirs = multiprocessing.Pipe()
        self._server = multiprocessing.get_context("fork").Process(
            target=_serve, args=(device, theirs, seed), daemon=True
        )
        self._server.start()
        os.close(device)
        subprocess.run([f"mkfs.{file_system}", *_FORMAT[file_system], self._image], check=True)
        self._mount()

    def _order(self, function: object, *arguments: object) -> int:
        self._orders.send((function, arguments))
        return self._orders.recv()

    @property
    def has_power(self) -> bool:
        return bool(self._order(getattr, "has_power"))

    def delay_flushes(self, seconds: float) -> None:
        self._order(setattr, "flush_seconds", seconds)

    def fail_after(self, flushes: int) -> None:
        """Schedules a power failure during the flush that follows this many successful ones."""
        self._order(setattr, "flushes_left", flushes)

    def fail_now(self) -> None:
        self._order(setattr, "has_power", False)

    def power_on(self) -> int:
        """Mounts the file system again. Returns the number of sectors that lost a write. No file may be open."""
        self._unmount()
        lost = self._order(VolatileImage.power_on, _SECTOR_BYTES[self._file_system])
        self._mount()
        return lost

    def close(self) -> None:
        if self._mount_point.is_mount():
            self._unmount()
        self._server.kill()
        subprocess.run(["umount", "--lazy", self._image], check=True)

    def _mount(self) -> None:
        subprocess.run(["mount", "-o", "loop", self._image, self._mount_point], check=True)

    def _unmount(self) -> None:
        """Waits until the loop device and its cached pages are released. Raises `TimeoutError`."""
        deadline = time.monotonic() + _DETACH_SECONDS
        while subprocess.run(["umount", self._mount_point], capture_output=True, check=False).returncode:
            _pause_until(deadline, f"{self._mount_point} stays busy")
        while any(self._image == _backing_file(device) for device in Path("/sys/block").glob("loop*")):
            _pause_until(deadline, f"{self._image} stays attached to a loop device")


def _backing_file(device: Path) -> Path | None:
    try:
        return Path((device / "loop/backing_file").read_text().strip())
    except OSError:
        return None  # the device is free


def _pause_until(deadline: float, problem: str) -> None:
    if time.monotonic() > deadline:
        raise TimeoutError(problem)
    time.sleep(0.05)
