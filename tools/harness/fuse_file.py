"""The part of the FUSE protocol (`linux/fuse.h`) that serves a single file, which emulated disks use as their image."""

from __future__ import annotations

import os
import struct
import subprocess
from enum import IntEnum
from pathlib import Path
from typing import Final

MAX_TRANSFER: Final = 256 * 1024
_PAGE: Final = 4096
REQUEST_BUFFER_BYTES: Final = MAX_TRANSFER + 2 * _PAGE
REQUEST_HEADER: Final = struct.Struct("<IIQ24x")
"""Length, opcode and request ID."""
TRANSFER: Final = struct.Struct("<8xQI20x")
"""Offset and size of a read or a write."""
_RESPONSE_HEADER: Final = struct.Struct("<IiQ")


class FuseOpcode(IntEnum):
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    FLUSH = 25
    INIT = 26
    INTERRUPT = 36
    DESTROY = 38
    BATCH_FORGET = 42


WITHOUT_RESPONSE: Final = (FuseOpcode.FORGET, FuseOpcode.INTERRUPT, FuseOpcode.BATCH_FORGET)


def mount_file(path: Path) -> int:
    """Mounts a FUSE file, and returns the descriptor from which a server reads its requests. Needs root."""
    path.touch()
    fuse = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={fuse},rootmode=100600,user_id=0,group_id=0,allow_other"
    mount = ["mount", "--internal-only", "--no-canonicalize", "-t", "fuse", "-o", options, "disk", str(path)]
    subprocess.run(mount, check=True, pass_fds=[fuse])
    return fuse


def respond(fuse: int, request_id: int, body: bytes | memoryview, error: int = 0) -> None:
    os.writev(fuse, [_RESPONSE_HEADER.pack(_RESPONSE_HEADER.size + len(body), -error, request_id), body])


def write_response(size: int) -> bytes:
    return struct.pack("<I4x", size)


def fixed_responses(size: int) -> dict[int, bytes]:
    """Returns the responses, by opcode, that depend only on the file's size."""
    async_read, big_writes, async_direct_io, max_pages = 1, 1 << 5, 1 << 15, 1 << 22
    direct_io, parallel_direct_writes = 1, 1 << 6
    features = async_read | big_writes | async_direct_io | max_pages
    attributes = struct.pack("<Q8xQQQ36xII12xI4x", 3600, 1, size, size // 512, 0o100600, 1, _PAGE)
    return {
        FuseOpcode.INIT: struct.pack(
            "<IIIIHHIIH34x", 7, 31, 0, features, 256, 200, MAX_TRANSFER, 1, MAX_TRANSFER // _PAGE
        ),
        FuseOpcode.OPEN: struct.pack("<QI4x", 0, direct_io | parallel_direct_writes),
        FuseOpcode.STATFS: struct.pack("<40xIII28x", _PAGE, 255, _PAGE),
        FuseOpcode.GETATTR: attributes,
        FuseOpcode.SETATTR: attributes,
        **dict.fromkeys((FuseOpcode.RELEASE, FuseOpcode.FLUSH, FuseOpcode.DESTROY), b""),
    }
