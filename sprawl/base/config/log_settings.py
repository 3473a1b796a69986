"""Broker settings for compaction, and for scrubbing closed segments."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from sprawl.base.config.definitions import BOOLEAN, DOUBLE, LONG, at_least, setting

_NO_LIMIT: Final = 1.7976931348623157e308


@dataclass(frozen=True, kw_only=True)
class CleanerConfig:
    log_cleaner_enable: bool = setting(BOOLEAN, True, "Compacts topics with `cleanup.policy=compact`.")
    log_cleaner_backoff_ms: int = setting(
        LONG, 15_000, "Time between two checks for logs to compact.", at_least(0), dynamic=True
    )
    log_cleaner_dedupe_buffer_size: int = setting(
        LONG,
        134_217_728,
        "Memory for the keys of the log that is being compacted, about 200 bytes each. Compaction in the cloud "
        "tier uses the same amount again. Keys that do not fit are compacted in the next run.",
        at_least(1),
        dynamic=True,
    )
    log_cleaner_io_max_bytes_per_second: float = setting(
        DOUBLE, _NO_LIMIT, "Largest rate at which compaction reads and writes, together.", at_least(1), dynamic=True
    )
    sprawl_scrub_interval_ms: int = setting(
        LONG,
        604_800_000,
        "Time in which the node reads and checks all closed segments once, so that damage is found while another "
        "replica has the records. -1: never.",
        at_least(-1),
    )
    sprawl_scrub_bytes_per_second: int = setting(
        LONG, 10_485_760, "Largest rate at which closed segments are read for that check.", at_least(1)
    )
