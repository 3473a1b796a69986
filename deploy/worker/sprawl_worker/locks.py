"""Renews the locks of one queue's jobs, and reports their outcomes, in batches from a thread."""

from __future__ import annotations

import logging
import math
import threading
import time
from collections import defaultdict
from dataclasses import dataclass
from itertools import islice
from typing import Final, Literal

from sprawl_worker.brokers import BrokerClient, SprawlError, in_path

log: Final = logging.getLogger("sprawl_worker")

MAX_RECEIPTS: Final = 1000
_PAUSE_SECONDS: Final = 0.25
_FINAL_ERRORS: Final = ("INVALID_RECORD_STATE", "INVALID_REQUEST", "UNKNOWN_TOPIC_ID")


@dataclass(frozen=True, slots=True)
class JobOutcome:
    kind: Literal["accept", "release", "reject", "retry"]
    delay_ms: int = 0
    count_attempt: bool = True


ACCEPT: Final = JobOutcome("accept")
RELEASE: Final = JobOutcome("release")
REJECT: Final = JobOutcome("reject")
UNTRIED: Final = JobOutcome("retry", count_attempt=False)


class LockKeeper:
    """Only a broker's rejection ends the ownership of a job, because a new leader honors locks after an outage."""

    def __init__(self, brokers: BrokerClient, queue: str) -> None:
        self._brokers = brokers
        self._queue = queue
        self._changed = threading.Condition()
        self._renew_at: dict[str, float] = {}
        """The receipts of unfinished jobs."""
        self._outcomes: dict[str, JobOutcome] = {}
        """The outcomes that no broker has confirmed yet."""
        self._interval = 0.0
        self._is_closed = False
        self._is_failing = False
        threading.Thread(target=self._run, name=f"sprawl locks of {queue}", daemon=True).start()

    def hold(self, receipts: list[str], lock_ms: int) -> None:
        with self._changed:
            self._interval = lock_ms / 3000
            self._renew_at |= dict.fromkeys(receipts, time.monotonic() + self._interval)
            self._changed.notify_all()

    def finish(self, receipt: str, outcome: JobOutcome) -> None:
        with self._changed:
            self._renew_at.pop(receipt, None)
            self._outcomes[receipt] = outcome
            self._changed.notify_all()

    def close(self, seconds: float) -> None:
        """Returns the unfinished jobs to the queue, and waits up to `seconds` until all outcomes are confirmed."""
        with self._changed:
            for receipt in list(self._renew_at):
                self.finish(receipt, UNTRIED)
            if not self._changed.wait_for(lambda: not self._outcomes, seconds):
                log.warning("queue %s: unconfirmed jobs may run again: %d", self._queue, len(self._outcomes))
            self._is_closed = True
            self._changed.notify_all()

    def _run(self) -> None:
        while batch := self._next_batch():
            if not self._report(batch):
                time.sleep(_PAUSE_SECONDS)

    def _next_batch(self) -> dict[str, JobOutcome | None]:
        """Waits for receipts to send; None stands for a renewal. Returns none after `close`."""
        with self._changed:
            while not self._is_closed:
                now = time.monotonic()
                first = min(self._renew_at.values(), default=math.inf)
                until = now + self._interval / 2 if first <= now else now  # one request renews several locks
                batch: dict[str, JobOutcome | None] = {key: None for key, at in self._renew_at.items() if at <= until}
                batch |= self._outcomes
                if batch:
                    return dict(islice(batch.items(), MAX_RECEIPTS))
                self._changed.wait(first - now if self._renew_at else None)
        return {}

    def _report(self, batch: dict[str, JobOutcome | None]) -> bool:
        """Sends receipts, and returns False if some must be sent again."""
        lists: defaultdict[str, list[object]] = defaultdict(list)
        for receipt, outcome in batch.items():
            if outcome is not None and outcome.kind == "retry":
                entry = {"receipt": receipt, "delay_ms": outcome.delay_ms, "count_attempt": outcome.count_attempt}
                lists["retry"].append(entry)
            else:
                lists["renew" if outcome is None else outcome.kind].append(receipt)

        sent_at = time.monotonic()
        path = f"/v1/groups/{in_path(self._queue)}/acknowledge"
        lost: dict[str, str] = {}
        failed: set[str] = set()
        try:
            # An unresponsive broker must leave time to renew at another.
            self._brokers.request(
                "POST", path, lists, seconds=0, response_seconds=min(max(self._interval * 0.7, 3), 10)
            )
        except SprawlError as problem:
            if "retry" in lists and problem.status in (400, 501) and not problem.refused:
                log.warning("queue %s: releasing jobs with the usual backoff, because: %s", self._queue, problem)
                with self._changed:
                    self._outcomes |= {key: RELEASE for key, sent in batch.items() if sent and sent.kind == "retry"}
                return False
            lost = {row["receipt"]: row["detail"] for row in problem.refused if row["error"] in _FINAL_ERRORS}
            failed = ({row["receipt"] for row in problem.refused} or set(batch)) - lost.keys()
            if failed and not self._is_failing:
                log.warning("queue %s: retrying acknowledgments and renewals after: %s", self._queue, problem)
        self._is_failing = bool(failed)
        if lost:
            reason = next(iter(lost.values()))
            log.warning("queue %s: jobs whose lock this worker has lost: %d (%s)", self._queue, len(lost), reason)

        with self._changed:
            for receipt in batch.keys() - failed:
                if batch[receipt] is not None:
                    self._outcomes.pop(receipt, None)
                elif receipt in lost:
                    self._renew_at.pop(receipt, None)
                elif receipt in self._renew_at:
                    self._renew_at[receipt] = sent_at + self._interval
            self._changed.notify_all()
        return not failed
