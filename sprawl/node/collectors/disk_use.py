"""Describes the logs whose size is bounded by retention, for the disk usage forecast."""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable

from sprawl.base.reporting.disk_filling import LimitedLog
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.storage.log.log import Log


async def limited_logs(logs: Iterable[Log], now_ms: int) -> dict[Hashable, LimitedLog]:
    limited: dict[Hashable, LimitedLog] = {}
    async for log in cooperatively(list(logs), size=64):
        config = log.config
        if config.remote_storage_enable and not config.remote_log_copy_disable:
            retention_ms, retention_bytes = config.local_ms, config.local_bytes
        elif config.deletes:
            retention_ms, retention_bytes = config.retention_ms, config.retention_bytes
        else:
            continue
        if not log.closed and max(retention_ms, retention_bytes) >= 0:
            limited[log.topic_id.bytes, log.partition] = LimitedLog(  # hashing a UUID calls Python code
                size=log.size_bytes,
                retention_seconds=retention_ms / 1000 if retention_ms >= 0 else math.inf,
                retention_bytes=retention_bytes if retention_bytes >= 0 else math.inf,
                segment_seconds=config.segment_ms / 1000,
                segment_bytes=config.segment_bytes,
                oldest_seconds=max(0, now_ms - log.segments.all[0].newest_ms) / 1000,
            )
    return limited
