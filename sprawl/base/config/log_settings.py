"""Broker settings for compaction, and for scrubbing closed segments."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from sprawl.base.config.definitions import BOOLEAN, DOUBLE, LONG, at_least, setting

_NO_LIMIT: Final = 1.7976931348623157e308


@dataclass(frozen=True, kw_only=True)
class CleanerConfig:
    log_cleaner_enable: bool = setting(
        BOOLEAN,
        True,
        "Enables log compaction for topics with `cleanup.policy=compact`. The coordinators' topics are always "
        "compacted.",
    )
    log_cleaner_backoff_ms: int = setting(
        LONG, 15_000, "Interval, in ms, between checks for logs that need compaction.", at_least(0), dynamic=True
    )
    log_cleaner_dedupe_buffer_size: int = setting(
        LONG,
        134_217_728,
        "Memory, in bytes, for the keys of the log being compacted, at 10 to 60 bytes per key. Compaction in the "
        "cloud tier uses the same amount again. Keys that do not fit are compacted in the next run.",
        at_least(1),
        dynamic=True,
    )
    log_cleaner_io_max_bytes_per_second: float = setting(
        DOUBLE, _NO_LIMIT, "Maximum combined read and write rate of compaction, in bytes/s.", at_least(1), dynamic=True
    )
    sprawl_scrub_interval_ms: int = setting(
        LONG,
        604_800_000,
        "Period, in ms, over which the broker verifies all segments on its disk, to detect corruption while "
        "another replica still has the records. -1 disables scrubbing.",
        at_least(-1),
    )
    sprawl_scrub_bytes_per_second: int = setting(
        LONG,
        10_485_760,
        "Maximum rate, in bytes/s, at which the broker reads closed segments to verify them.",
        at_least(1),
    )
