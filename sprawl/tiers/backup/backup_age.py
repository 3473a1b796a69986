"""Measures the backup's age, which is the time since the oldest record arrived that is not in the bucket yet.

It samples the led partitions and their catalogs about once a second. Record timestamps are not used, because producers
choose them. A new leader therefore cannot tell the age of the records that it inherited, and uploads them immediately
(`upload/archiver.py`).
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import replace
from itertools import takewhile
from typing import Final, NamedTuple
from uuid import UUID

from sprawl.base.contract.loads import NodeBackup
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.catalogs import Catalogs

_AGE_RESOLUTION: Final = 8
"""After an upload, the age is overestimated by at most the previous age divided by this number. A long outage therefore
needs few samples."""
_CLUSTER_STATE: Final = "metadata and offsets"


class _ArrivalSample(NamedTuple):
    """The records from `offset` on arrived after the monotonic time `since`."""

    offset: int
    since: float


class ArrivalTimes:
    """Remembers when the records of one log arrived, until they are uploaded. Pure."""

    def __init__(self, first_own_offset: int, since: float) -> None:
        self._samples = deque([_ArrivalSample(first_own_offset, since)])

    def restart(self, log_end: int, now: float) -> None:
        """Forgets the arrival times of all present records."""
        self._samples.clear()
        self._samples.append(_ArrivalSample(log_end, now))

    def observe(self, uploaded: int, log_end: int, now: float, *, exactly: bool = False) -> None:
        """Samples the log end offset, and drops the samples that uploads have passed.

        `exactly` forces a sample, because an upload will end at `log_end`.
        """
        samples = self._samples
        if samples[-1].offset >= log_end:
            samples[-1] = _ArrivalSample(samples[-1].offset, now)
        elif exactly or uploaded >= log_end or now - samples[-1].since >= (now - samples[0].since) / _AGE_RESOLUTION:
            samples.append(_ArrivalSample(log_end, now))
        while len(samples) > 1 and samples[1].offset <= uploaded:
            samples.popleft()

    def age(self, uploaded: int, log_end: int, now: float) -> float | None:
        """Returns the seconds since the record at `uploaded` arrived; None if a former leader received it."""
        if uploaded >= log_end:
            return 0.0
        if uploaded < self._samples[0].offset:
            return None
        return now - max(sample.since for sample in takewhile(lambda sample: sample.offset <= uploaded, self._samples))


class BackupAges:
    def __init__(
        self,
        partitions: Callable[[], Iterable[Partition]],
        catalogs: Catalogs,
        clock: Clock,
        interval: float,
        target_seconds: float | None,
        segment_tag: Callable[[], str],
    ) -> None:
        """Measures the backup age every `interval` seconds. `target_seconds` is the age limit, if any."""
        self.target_seconds = target_seconds
        self.covered = frozenset[UUID]()
        """The topics whose partitions the last poll has measured."""
        self._records_backup = NodeBackup(0.0, _CLUSTER_STATE, "the broker has just started", target_seconds, ())
        self._partitions = partitions
        self._catalogs = catalogs
        self._segment_tag = segment_tag
        self._clock = clock
        self._interval = interval
        self._arrivals: dict[Partition, tuple[int, ArrivalTimes]] = {}
        """Arrival times by partition, with the leader epoch in which they were recorded."""
        self._checked_at = clock.monotonic()
        self.disputed: set[TopicIdPartition] = set()
        """Partitions whose leader's log diverges from the tier, so that it uploads nothing."""

    async def run(self) -> None:
        """Measures the ages periodically, until the broker stops."""
        while True:
            await self.poll()
            await sleep(self._interval)

    async def poll(self) -> None:
        started_at, led = self._clock.monotonic(), dict[Partition, tuple[int, ArrivalTimes]]()
        oldest, unknown, left_out, covered = (0.0, _CLUSTER_STATE), "", set[str](), set[UUID]()
        async for partition in cooperatively(self._partitions()):
            if not partition.leading or partition.topic in STATE_TOPICS:
                continue
            end, now = partition.log.log_end_offset, self._clock.monotonic()
            led[partition] = _, arrivals = self._arrivals_of(partition)
            if not partition.config.is_backed_up:
                arrivals.restart(end, now)  # in case its backup is enabled later
                left_out.add(partition.topic)
                continue
            arrivals.observe(self._uploaded_end(partition), end, now)
            covered.add(partition.topic_id)
            if (age := self.age(partition)) is None:
                unknown = f"the bucket lacks records of {partition} from before the broker became its leader"
            elif age > oldest[0]:
                oldest = age, str(partition)
        self._arrivals, self._checked_at, self.covered = led, started_at, frozenset(covered)
        self._records_backup = NodeBackup(*oldest, unknown, self.target_seconds, tuple(sorted(left_out)))

    def of_node(self, state_age: float) -> NodeBackup:
        """Returns the broker's backup age: that of its records or of its state, whichever is older.

        `state_age` is the seconds since metadata, schemas and offsets were backed up, or negative if they never were.
        """
        records = self._records_backup
        age = records.age_seconds + self._clock.monotonic() - self._checked_at
        if state_age < 0:
            return replace(records, age_seconds=age, unknown="no backup has been written since the broker started")
        if state_age > age:
            return replace(records, age_seconds=state_age, oldest=_CLUSTER_STATE)
        return replace(records, age_seconds=age)

    def record_upload(self, partition: Partition, end: int) -> None:
        """Samples the log end offset at the start of an upload, so that the age is exact after it completes."""
        _, arrivals = self._arrivals_of(partition)
        arrivals.observe(self._uploaded_end(partition), end, self._clock.monotonic(), exactly=True)

    def age(self, partition: Partition) -> float | None:
        """Returns the backup age of a led partition in seconds, or None if it is unknown."""
        if partition.config.diskless_enable:
            return 0.0  # its records are in the bucket before they are acknowledged
        if (partition.topic_id, partition.index) in self.disputed:
            return None
        _, arrivals = self._arrivals_of(partition)
        return arrivals.age(self._uploaded_end(partition), partition.log.log_end_offset, self._clock.monotonic())

    def _arrivals_of(self, partition: Partition) -> tuple[int, ArrivalTimes]:
        """Returns a partition's leader epoch and arrival times.

        In a new epoch, this leader's own records are assumed to have arrived at the last poll.
        """
        known, log = self._arrivals.get(partition), partition.log
        if known is not None and known[0] == partition.leader_epoch:
            return known
        epoch, start = log.epochs.entries[-1] if log.epochs.entries else (-1, 0)
        first_own = start if epoch == partition.leader_epoch else log.log_end_offset
        return partition.leader_epoch, ArrivalTimes(first_own, self._checked_at)

    def _uploaded_end(self, partition: Partition) -> int:
        catalog = self._catalogs[partition.topic_id, partition.index]
        end = -1 if catalog.is_abandoned(self._segment_tag()) else catalog.end_offset
        return max(end, partition.log.log_start_offset)
