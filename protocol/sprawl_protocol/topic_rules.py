"""The topic settings against which `produced.py` validates records."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class TopicRules:
    compacts: bool
    compression_type: str
    compression_level: int | None
    log_append_time: bool
    message_timestamp_before_max_ms: int
    message_timestamp_after_max_ms: int
    max_decompressed_message_bytes: int
