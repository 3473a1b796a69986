"""A valid batch for Produce requests."""

from __future__ import annotations

from sprawl_protocol.records import Record, build_batch

BATCH = build_batch([Record(0, 0, None, b"v")])
