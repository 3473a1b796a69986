"""Audits the bucket in the background, so that damage is found and repaired while a replica still has the records.

The controller runs a sample audit every hour, and reports its suspects to the partition leaders. Each leader also reads
all of its segments once per `sprawl.tier.verify.interval.ms`, at a time that follows from the segment's ID, so a new
leader needs no saved state. Only damage that a leader has read itself goes to `upload/segment_repair.py`.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.loads import BackupRisk, BucketUsage
from sprawl.base.contract.tiers import AUDIT_SEGMENTS, SuspectSegments, TierFinding, Trouble
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.storage.cleanup.walking import IoThrottler
from sprawl.tiers.audit.audit import AuditDepth, BucketAudit
from sprawl.tiers.audit.checks import REPAIRABLE, check_content
from sprawl.tiers.backup.backup import BadBackup
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.catalog import SegmentState
from sprawl.tiers.catalog.pages import LostPage
from sprawl.tiers.catalog.segments import SegmentName, TierSegment, is_due, parse_object_name
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.objects.probe import check_conditions
from sprawl.tiers.objects.streaming import list_old_versions

log = logging.getLogger(__name__)

_SAMPLE_SECONDS: Final = 3600.0
_MIN_RETRY_SECONDS: Final = 15.0
"""The first retry of a failed audit comes soon, so that the reported risk clears shortly after a repair."""
_MAX_RETRY_SECONDS: Final = 300.0
_SETTLE_SECONDS: Final = 45.0
"""Time in which a running cluster renews all sections of its backup."""
_POLL_SECONDS: Final = 60.0
_MIN_INTERVAL_MS: Final = 1000
_MIN_POLLS_PER_INTERVAL: Final = 10
_READ_BYTES: Final = 1024 * 1024
_MAX_SUSPECTS: Final = 10_000
"""Maximum number of suspect segments that one audit reports. The next audit reports the rest."""


def store_risk(error: StoreError) -> BackupRisk:
    return BackupRisk(error.what, error.do or "check the store's own log for the reason")


class BucketAuditor:
    def __init__(
        self,
        config: BrokerConfig,
        bucket: TierBucket,
        quorum: MetadataQuorum,
        calls: NodeCalls,
        led_partitions: Callable[[], Collection[TopicIdPartition]],
        repair: Callable[[TopicIdPartition, TierSegment, str], None],
    ) -> None:
        """Creates the auditor.

        `repair` gets each damaged segment of a partition that this broker leads, with the cause.
        """
        self._interval_ms = config.sprawl_tier_verify_interval_ms
        self._throttler = IoThrottler(lambda: config.sprawl_tier_verify_bytes_per_second)
        self._bucket = bucket
        self._clock = bucket.runtime.clock
        self._quorum = quorum
        self._calls = calls
        self._led_partitions = led_partitions
        self._repair = repair
        self._suspects: dict[SegmentName, None] = {}
        self._has_suspects = asyncio.Event()
        self._risks: tuple[BackupRisk, ...] = ()
        self._usage: BucketUsage | None = None
        self._probed_with_versioning = bool(bucket.store.description.versioning)
        self.passed_at: float | None = None
        """Monotonic time of this broker's last sample audit without findings."""

    @property
    def risks(self) -> tuple[BackupRisk, ...]:
        return self._risks if self._quorum.leading else ()

    @property
    def usage(self) -> BucketUsage | None:
        return self._usage if self._quorum.leading else None

    def suspect(self, suspects: SuspectSegments) -> None:
        for topic_id, partition, base_offset, segment_id in suspects.segments:
            self._suspects[SegmentName((topic_id, partition), base_offset, segment_id)] = None
        self._has_suspects.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._sample_while_controller())
            tasks.create_task(self._verify_suspects())
            if self._interval_ms >= 0:
                tasks.create_task(self._verify_all(max(self._interval_ms, _MIN_INTERVAL_MS)))

    async def _sample_while_controller(self) -> None:
        seed = b""
        while True:
            await self._quorum.until_leading()
            await self._measure_usage()
            await sleep(_SETTLE_SECONDS)
            next_measurement = 0.0
            failures = 0
            while self._quorum.leading:
                if not self._risks:  # otherwise keep the seed, because another sample could miss the damage
                    seed = self._bucket.runtime.token_bytes(8)
                self._risks = await self._sample(seed)
                if self._risks:
                    causes = "; ".join(risk.cause for risk in self._risks)
                    log.error("a restore from %s is at risk: %s", self._bucket.store.url, causes)
                else:
                    self.passed_at = self._clock.monotonic()
                if self._clock.monotonic() >= next_measurement:  # too costly for every retry: it lists all versions
                    next_measurement = self._clock.monotonic() + _SAMPLE_SECONDS
                    await self._measure_usage()
                retry_seconds = backoff_delay(failures, _MIN_RETRY_SECONDS, _MAX_RETRY_SECONDS)
                failures = failures + 1 if self._risks else 0
                await sleep(retry_seconds if self._risks else _SAMPLE_SECONDS)
            self._risks, self._usage = (), None

    async def _sample(self, seed: bytes, *, is_retry: bool = False) -> tuple[BackupRisk, ...]:
        store = self._bucket.store
        audit = BucketAudit(store, self._bucket.runtime, AuditDepth.SAMPLE, seed=seed, settle_seconds=_SETTLE_SECONDS)
        try:
            await self._probe_again_after_versioning()
            report = await audit.run()
        except (BadBackup, StoreError) as error:
            if not is_retry:
                await sleep(_SETTLE_SECONDS)
                return await self._sample(seed, is_retry=True)
            if isinstance(error, StoreError):
                return (store_risk(error),)
            return (BackupRisk(str(error), "check the brokers' logs for failed writes of the backup"),)
        await self._report_to_leaders(report.findings)
        return await store.in_thread(lambda: _risks_of(report.findings))

    async def _probe_again_after_versioning(self) -> None:
        """Probes the store again once versioning is enabled.

        Versioning breaks conditional writes on Ceph 16, and listings on SeaweedFS. Raises `StoreError`.
        """
        store = self._bucket.store
        if not self._probed_with_versioning and (await store.describe()).versioning:
            await self._bucket.confirm()
            await check_conditions(store, self._bucket.runtime.token_bytes(8).hex())
            self._probed_with_versioning = True

    async def _report_to_leaders(self, findings: Iterable[TierFinding]) -> None:
        """Sends suspect segments to their leaders.

        A leader that does not respond gets its suspects again after the next audit.
        """
        names = [
            name
            async for finding in cooperatively(findings)
            if finding.kind in REPAIRABLE and (name := SegmentName.parse(finding.object))
        ]
        by_leader = defaultdict[int, list[tuple[UUID, int, int, str]]](list)
        async for name in cooperatively(names[:_MAX_SUSPECTS]):
            if (state := self._quorum.image.partition(*name.key)) is not None and state.leader >= 0:
                by_leader[state.leader].append((*name.key, name.base_offset, name.id))
        for leader, segments in by_leader.items():
            await self._calls.ask(AUDIT_SEGMENTS, SuspectSegments(segments), nodes=[leader])

    async def _measure_usage(self) -> None:
        store, by_topic, total = self._bucket.store, Counter[UUID](), 0
        try:
            if (await store.describe()).retains_deleted is not False:
                async for version in list_old_versions(store, ""):
                    total += version.size
                    if (parsed := parse_object_name(version.key)) is not None:
                        by_topic[parsed[0]] += version.size
        except StoreError as error:
            log.info("the size of the old versions in %s is unknown: %s", store.url, error)
            self._usage = BucketUsage(store.description, None, None)
        else:
            self._usage = BucketUsage(store.description, dict(by_topic), total)

    async def _verify_suspects(self) -> None:
        while await self._has_suspects.wait():
            self._has_suspects.clear()
            suspects, self._suspects, led = self._suspects, {}, set(self._led_partitions())
            async for name in cooperatively(suspects):
                entry = self._bucket.catalogs[name.key].at_or_after(name.base_offset) if name.key in led else None
                if entry is not None:
                    await self._verify_entry(name.key, entry.segment, only_id=name.id)

    async def _verify_all(self, interval_ms: int) -> None:
        since_ms, unread = self._clock.wall_ms(), dict[TopicIdPartition, list[TierSegment]]()
        while True:
            await sleep(min(_POLL_SECONDS, interval_ms / 1000 / _MIN_POLLS_PER_INTERVAL))
            now_ms, retries, unread = self._clock.wall_ms(), unread, {}
            for key in self._led_partitions():
                chain = (entry.segment for entry in self._bucket.catalogs[key].chain)
                due = [entry async for entry in cooperatively(chain) if is_due(entry.id, since_ms, now_ms, interval_ms)]
                for entry in dict.fromkeys([*retries.get(key, ()), *due]):
                    unread.setdefault(key, []).extend(await self._verify_entry(key, entry))
            since_ms = now_ms

    async def _verify_entry(self, key: TopicIdPartition, entry: TierSegment, only_id: str = "") -> list[TierSegment]:
        """Verifies all bytes of a segment, or of a page's segments. Returns what must be retried after store errors."""
        unread = []
        try:
            segments = await self._bucket.pages.segments(key, entry) if await self._is_readable(key, entry) else ()
        except StoreError as error:
            log.log(logging.ERROR if isinstance(error, LostPage) else logging.INFO, "%s-%d: %s", *key, error)
            return [] if isinstance(error, LostPage) else [entry]
        for segment in (segment for segment in segments if only_id in ("", segment.id)):
            try:
                findings = await check_content(self._bucket.store, key, segment, self._on_read, read_bytes=_READ_BYTES)
                if findings and await self._is_readable(key, segment):
                    cause = f"{findings[0].object} {findings[0].cause}"
                    if findings[0].kind in REPAIRABLE:
                        self._repair(key, segment, cause)
                    else:
                        log.warning("%s-%d: %s", *key, cause)
            except StoreError as error:
                log.info("cannot check segment %s, retrying later: %s", segment.id, error)
                unread.append(segment)
        return unread

    async def _is_readable(self, key: TopicIdPartition, segment: TierSegment) -> bool:
        return await self._bucket.state_of(SegmentName.of(key, segment)) is SegmentState.COPY_FINISHED

    async def _on_read(self, size: int) -> None:
        self._bucket.counters.scrubbed_bytes += size
        await self._throttler.throttle(size)


def _risks_of(findings: Sequence[TierFinding]) -> tuple[BackupRisk, ...]:
    """Groups the findings by their fix, and returns one risk per group."""
    causes = defaultdict[str, list[str]](list)
    for finding in findings:
        offsets = f"offsets from {finding.first_offset}: " if finding.kind is Trouble.HOLE else ""
        causes[finding.step or ""].append(f"{finding.object} {offsets}{finding.cause}")
    return tuple(BackupRisk(some_names(texts, 5), step) for step, texts in causes.items())
