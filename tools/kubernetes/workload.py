"""Runs the verified load throughout a trial, and reports its result."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from tools.harness.load import VerifiedLoad
from tools.kubernetes.host import RigError, report

TOPIC: Final = "orders"
PARTITIONS: Final = 6
_LONGEST_WAIT_SECONDS: Final = 15.0
_NOTABLE_SECONDS: Final = 2.0
_PAUSE_SECONDS: Final = 0.2
_FILLER_BYTES: Final = 20_000


@dataclass(frozen=True, slots=True)
class WorkloadResult:
    acknowledged: int
    problems: Sequence[str]
    longest_wait: float

    @property
    def is_good(self) -> bool:
        return self.acknowledged > 0 and not self.problems and self.longest_wait <= _LONGEST_WAIT_SECONDS

    def __str__(self) -> str:
        verdict = "; ".join(self.problems) or "none was lost, duplicated or reordered, and no send failed"
        return (
            f"{self.acknowledged:,} records were acknowledged: {verdict}. "
            f"The producer waited at most {self.longest_wait:.1f} s."
        )


class RigWorkload:
    def __init__(self, bootstrap: str, stored_bytes: int) -> None:
        """Fills the topic first. These records must survive too, but their latency does not count."""
        settings = {"batch.size": 100_000}
        self._load = VerifiedLoad(bootstrap, TOPIC, PARTITIONS, pause=_PAUSE_SECONDS, producer_settings=settings)
        try:
            self._load.fill(stored_bytes // _FILLER_BYTES, _FILLER_BYTES)
        except TimeoutError as error:
            raise RigError(str(error)) from None
        self._started_at = time.monotonic()
        self._load.start()
        self._load.until_flowing()

    def finish(self) -> WorkloadResult:
        self._load.stop()
        longest_wait = 0.0
        for record in self._load.history.records:
            if record.sent_at >= self._started_at and record.latency > longest_wait:
                longest_wait = record.latency
                if longest_wait > _NOTABLE_SECONDS:
                    age = time.monotonic() - record.sent_at
                    report(f"producer: {age:.0f} s ago, a send to {TOPIC}-{record.partition} took {longest_wait:.1f} s")
        return WorkloadResult(self._load.history.acknowledged_count, self._load.problems(), longest_wait)
