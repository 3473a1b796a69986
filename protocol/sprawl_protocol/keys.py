"""Selects the partition of a key like Java's producer, so that HTTP and Kafka producers agree.

Uses MurmurHash 2 with 32 bits (Austin Appleby, public domain) and Kafka's seed.
"""

from __future__ import annotations

import zlib
from typing import Final

_SEED: Final = 0x9747B28C
_M: Final = 0x5BD1E995
_FNV_OFFSET: Final = 0x811C9DC5
_FNV_PRIME: Final = 0x01000193
_32: Final = 0xFFFFFFFF


def partition_of(key: bytes, partitions: int) -> int:
    return (murmur2(key) & 0x7FFFFFFF) % partitions


def usual_partitions(key: bytes, count: int) -> list[int]:
    """Returns the partitions that the producers of Java, librdkafka and Sarama choose for a key."""
    fnv = _FNV_OFFSET
    for byte in key:
        fnv = (fnv ^ byte) * _FNV_PRIME & 0xFFFFFFFF
    signed = fnv - (fnv >> 31 << 32)
    return list(dict.fromkeys((partition_of(key, count), zlib.crc32(key) % count, abs(signed) % count)))


def murmur2(data: bytes) -> int:
    mixed = (_SEED ^ len(data)) & _32
    whole = len(data) & ~3
    for at in range(0, whole, 4):
        k = int.from_bytes(data[at : at + 4], "little") * _M & _32
        k = (k ^ k >> 24) * _M & _32
        mixed = (mixed * _M & _32) ^ k
    rest = data[whole:]
    if rest:
        mixed = (mixed ^ int.from_bytes(rest, "little")) * _M & _32
    mixed = (mixed ^ mixed >> 13) * _M & _32
    return mixed ^ mixed >> 15
