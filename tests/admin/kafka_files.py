"""Writes batches and data directories in Kafka's format."""

from __future__ import annotations

from pathlib import Path

from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch, stamp


def batch(base: int, *values: str, epoch: int = 7, codec: Codec = Codec.NONE, time: int = 1000) -> bytes:
    records = [
        Record(at, time + at, f"k{base + at}".encode(), value.encode(), [("h", b"x")])
        for at, value in enumerate(values)
    ]
    made = bytearray(build_batch(records, compression=codec))
    stamp(made, 0, base, epoch)
    return bytes(made)


def kafka(path: Path, **segments: bytes) -> Path:
    """A partition's directory: `s0=...`, `s5=...` are segments by base offset."""
    path.mkdir(parents=True)
    (path / "partition.metadata").write_text("version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ\n")
    (path / "leader-epoch-checkpoint").write_text("0\n1\n7 0\n")
    for name, data in segments.items():
        (path / f"{int(name[1:]):020}.log").write_bytes(data)
    return path
