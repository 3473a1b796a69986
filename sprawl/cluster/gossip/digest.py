"""A broker's load digest: a few rounded numbers in at most 256 bytes, which are gossiped to all other brokers.

Placement and routing use digests as hints. An unknown value is None, never 0. A digest also lists the broker's worst
network links, which displace hot partitions if both do not fit.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntFlag
from typing import Final
from uuid import UUID

from sprawl.cluster.gossip.packets import MAX_DIGEST_BYTES
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import Struct, array, field, int8, int32, int64, uint16, uint32, uuid
from sprawl_protocol.primitives import NO_ID, Buffer

MAX_PARTITIONS: Final = 6
MAX_LINKS: Final = 8
_VERSION: Final = 0
_RATE_UNIT: Final = 1024
_CPU_SCALE: Final = 10_000
_DISK_UNIT: Final = 1024 * 1024
_SYNC_UNIT_MS: Final = 0.01
_UNKNOWN_16: Final = 2**16 - 1
_UNKNOWN_32: Final = 2**32 - 1
_MAX_8: Final = 127
_MAX_16: Final = _UNKNOWN_16 - 1
_MAX_32: Final = _UNKNOWN_32 - 1
_NO_TIME: Final = -1
_STALL_UNIT: Final = 0.1
_UNKNOWN_FLAG: Final = -1


@dataclass(frozen=True, slots=True)
class HotPartition:
    topic_id: UUID
    partition: int
    bytes_per_s: float
    """Bytes written to the leader; reads are not counted."""


class LinkFault(IntFlag):
    NONE = 0
    DOWN = 1
    """The latest probe failed."""
    UNSTABLE = 2
    """Probes have stalled repeatedly, while both brokers were running."""
    NO_NEW_CONNECTIONS = 4
    """Established connections work, but new ones fail."""


@dataclass(frozen=True, slots=True)
class LinkReport:
    """A broker's trouble with the link to one peer."""

    peer: int
    fault: LinkFault
    stalled_seconds: float
    """The total of the last minute's stalls."""
    age_seconds: float
    calm_seconds: float = 0.0
    """The time since the end of the latest stall."""


@dataclass(frozen=True, slots=True)
class Digest:
    cpu: float | None = None
    """The utilization of the one core that a broker's event loop can use, from 0 to 1."""
    net_in: float | None = None
    net_out: float | None = None
    """The network throughput of the whole host, in bytes per second."""
    disk_free: float | None = None
    """The free disk space, in bytes."""
    disk_write: float | None = None
    """The disk write throughput, in bytes per second."""
    loop_lag_ms: float | None = None
    """The largest recent event loop lag."""
    hottest: tuple[HotPartition, ...] = ()
    """Hottest partition first; the encoded digest holds at most `MAX_PARTITIONS`."""
    wall_ms: int | None = None
    """The node's wall clock when it made the digest."""
    sync_ms: float | None = None
    """The current fsync latency, or the age of a hanging fsync."""
    links: tuple[LinkReport, ...] = ()
    """Worst link first; the encoded digest holds at most `MAX_LINKS`."""
    omitted_links: int = 0
    is_steady: bool | None = None
    """True if the event loop has run without pauses for several seconds."""


class _HotPartitionEntry(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partition: int = field(int32, default=0)
    rate: int = field(uint32, default=0)


class _LinkReportEntry(Struct):
    peer: int = field(int32, default=0)
    fault: int = field(int8, default=0)
    stalled_time: int = field(uint16, default=0)
    age_seconds: int = field(uint32, default=0)
    calm_seconds: int = field(int8, default=0)


class _Digest(Struct, versions="0", flexible="0+"):
    cpu: int = field(uint16, default=0)
    net_in: int = field(uint32, default=0)
    net_out: int = field(uint32, default=0)
    disk_free: int = field(uint32, default=0)
    disk_write: int = field(uint32, default=0)
    loop_lag_ms: int = field(uint16, default=0)
    hottest: list[_HotPartitionEntry] = field(array(_HotPartitionEntry), default_factory=list)
    wall_ms: int = field(int64, default=_NO_TIME, tag=0, tagged="0+")
    sync_time: int = field(uint32, default=_UNKNOWN_32, tag=1, tagged="0+")
    links: list[_LinkReportEntry] = field(array(_LinkReportEntry), default_factory=list, tag=2, tagged="0+")
    omitted_links: int = field(uint16, default=0, tag=3, tagged="0+")
    is_steady: int = field(int8, default=_UNKNOWN_FLAG, tag=4, tagged="0+")


def encode(digest: Digest) -> bytes:
    """Encodes rates in KiB, disk space in MiB and fractions in ten-thousandths, each clamped to its range."""
    message = _Digest(
        cpu=_quantize(digest.cpu, 1 / _CPU_SCALE, _CPU_SCALE, _UNKNOWN_16),
        net_in=_quantize(digest.net_in, _RATE_UNIT, _MAX_32, _UNKNOWN_32),
        net_out=_quantize(digest.net_out, _RATE_UNIT, _MAX_32, _UNKNOWN_32),
        disk_free=_quantize(digest.disk_free, _DISK_UNIT, _MAX_32, _UNKNOWN_32),
        disk_write=_quantize(digest.disk_write, _RATE_UNIT, _MAX_32, _UNKNOWN_32),
        loop_lag_ms=_quantize(digest.loop_lag_ms, 1, _MAX_16, _UNKNOWN_16),
        hottest=[
            _HotPartitionEntry(
                topic_id=hot.topic_id,
                partition=hot.partition,
                rate=_quantize(hot.bytes_per_s, _RATE_UNIT, _MAX_32, _UNKNOWN_32),
            )
            for hot in digest.hottest[:MAX_PARTITIONS]
        ],
        wall_ms=_NO_TIME if digest.wall_ms is None else digest.wall_ms,
        sync_time=_quantize(digest.sync_ms, _SYNC_UNIT_MS, _MAX_32, _UNKNOWN_32),
        links=[
            _LinkReportEntry(
                peer=link.peer,
                fault=int(link.fault),
                stalled_time=_quantize(link.stalled_seconds, _STALL_UNIT, _MAX_16, _UNKNOWN_16),
                age_seconds=_quantize(link.age_seconds, 1, _MAX_32, _UNKNOWN_32),
                calm_seconds=round(min(link.calm_seconds, _MAX_8)),
            )
            for link in digest.links[:MAX_LINKS]
        ],
        omitted_links=min(digest.omitted_links + len(digest.links[MAX_LINKS:]), _MAX_16),
        is_steady=_UNKNOWN_FLAG if digest.is_steady is None else int(digest.is_steady),
    )
    while len(data := message.encode(_VERSION)) > MAX_DIGEST_BYTES:
        message.hottest.pop()
    return data


def decode(data: Buffer) -> Digest:
    """Decodes a digest. Raises `ProtocolError`."""
    if len(data) > MAX_DIGEST_BYTES:
        raise ProtocolError(f"the load digest is too large: {len(data)} bytes; the limit is {MAX_DIGEST_BYTES}")
    decoded = _Digest.parse(data, _VERSION)
    return Digest(
        cpu=_dequantize(decoded.cpu, 1 / _CPU_SCALE, _UNKNOWN_16),
        net_in=_dequantize(decoded.net_in, _RATE_UNIT, _UNKNOWN_32),
        net_out=_dequantize(decoded.net_out, _RATE_UNIT, _UNKNOWN_32),
        disk_free=_dequantize(decoded.disk_free, _DISK_UNIT, _UNKNOWN_32),
        disk_write=_dequantize(decoded.disk_write, _RATE_UNIT, _UNKNOWN_32),
        loop_lag_ms=_dequantize(decoded.loop_lag_ms, 1, _UNKNOWN_16),
        hottest=tuple(
            HotPartition(hot.topic_id, hot.partition, float(hot.rate * _RATE_UNIT)) for hot in decoded.hottest
        ),
        wall_ms=None if decoded.wall_ms == _NO_TIME else decoded.wall_ms,
        sync_ms=_dequantize(decoded.sync_time, _SYNC_UNIT_MS, _UNKNOWN_32),
        links=tuple(
            LinkReport(
                link.peer,
                LinkFault(link.fault & 0x7F),
                link.stalled_time * _STALL_UNIT,
                link.age_seconds,
                link.calm_seconds,
            )
            for link in decoded.links
        ),
        omitted_links=decoded.omitted_links,
        is_steady=None if decoded.is_steady == _UNKNOWN_FLAG else bool(decoded.is_steady),
    )


def _quantize(value: float | None, unit: float, maximum: int, unknown: int) -> int:
    """Rounds a value, and maps None and NaN to `unknown`."""
    if value is None or value != value:
        return unknown
    return round(min(max(value / unit, 0.0), maximum))


def _dequantize(number: int, unit: float, unknown: int) -> float | None:
    return None if number == unknown else float(number * unit)
