"""Validates produced batches against their topics' schema rules.

`passes_fast_path` is the fast path on the event loop, for batches whose IDs have all been accepted before. `check`
handles the rest: it queries the registry for new IDs, and decodes contents in a thread.

Accepted IDs are revalidated in the background, so producers with known IDs continue while the registry is down.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from sprawl.base.contract.topic_activity import SchemaRefusal
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime import Runtime
from sprawl.base.wire.dispatch import RequestContext
from sprawl.features.validation.inspection import Inspection, RecordFault, SchemaUse, SchemaVerdict, inspect_records
from sprawl.features.validation.leading_ids import leading_ids
from sprawl.features.validation.produced_batch import ProducedBatch
from sprawl.features.validation.refusals import SchemaRefusals
from sprawl.features.validation.subjects import SubjectLookup
from sprawl.records.reading.batches import BatchPiece, pieces_of
from sprawl.records.reading.budget import LARGEST_RECORD
from sprawl.records.reading.left_out import LeftOut, LeftOutCause
from sprawl.records.schemas.errors import RegistryError
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError, RecordsRefused
from sprawl_protocol.records import Record, content_of

log = logging.getLogger(__name__)

REFRESH_SECONDS: Final = 30.0
_MAX_INLINE_BYTES: Final = 2 * 1024 * 1024
_MAX_INLINE_DECOMPRESSED_BYTES: Final = 256 * 1024
"""Size of records that the slowest codec decompresses in about a millisecond."""
_RECORDS_PER_YIELD: Final = 12_000
"""Records whose ids are read before yielding to the event loop: about 2 ms in large batches."""
_MAX_REFUSED_IDS: Final = 8
"""Maximum number of invalid IDs per batch to look up. Binary data without IDs can look like thousands of them."""
_MAX_REASONS: Final = 1000
"""Maximum number of invalid records per batch that get their own message."""


class SchemaValidator:
    def __init__(self, lookup: SubjectLookup, refusals: SchemaRefusals, runtime: Runtime) -> None:
        self._lookup = lookup
        self._refusals = refusals
        self._runtime = runtime
        self._accepted: dict[SchemaUse, SchemaVerdict] = {}
        self._used: set[SchemaUse] = set()
        """The schemas that producers have used since the last refresh."""
        self._unbroken_work = 0
        """Records checked since this validator last yielded to the event loop."""
        self._log_limiter = LogLimiter()

    def passes_fast_path(self, batch: ProducedBatch) -> bool:
        """Returns True if the fast path accepts the batch. False only means that it needs the full check."""
        header = batch.header
        self._unbroken_work += header.record_count
        if self._unbroken_work > _RECORDS_PER_YIELD or header.size > _MAX_INLINE_BYTES or batch.needs_contents:
            return False
        try:
            content = content_of(batch.data, 0, header, _MAX_INLINE_DECOMPRESSED_BYTES)
        except ProtocolError:  # larger, or damaged
            self._unbroken_work += _RECORDS_PER_YIELD
            return False
        if header.codec_number:
            self._unbroken_work += len(content) * _RECORDS_PER_YIELD // (2 * _MAX_INLINE_DECOMPRESSED_BYTES)
        return self._has_known_ids(batch, content, header.record_count)

    def _has_known_ids(self, batch: ProducedBatch, content: memoryview, count: int) -> bool:
        for topic, rule in batch.rules:
            ids = leading_ids(content, count, of_keys=rule.part == "key")
            if ids is None:
                return False
            for schema in ids:
                use = SchemaUse(topic, rule, schema)
                verdict = self._accepted.get(use)
                if verdict is None or verdict.codec is not None:
                    return False
                self._used.add(use)
        return True

    async def check(self, batch: ProducedBatch, client: RequestContext) -> None:
        """Validates a batch against its topic's schemas.

        Raises `ApiError` with INVALID_RECORD, or with a retriable code if the registry is unavailable.
        """
        await sleep(0)
        self._unbroken_work = 0
        if self.passes_fast_path(batch):
            return
        fresh: dict[SchemaUse, SchemaVerdict] = {}
        while True:
            inspection = await self._runtime.in_thread(partial(self._inspect, batch, ChainMap(fresh, self._accepted)))
            if inspection.in_doubt <= fresh.keys():
                break
            try:
                await self._query_registry(inspection.in_doubt - fresh.keys(), fresh)
            except RegistryError as problem:
                message = f"{batch.topic} validates schemas, but cannot check a new ID now: {problem}"
                self._warn(batch.topic, client, message)
                raise ApiError(ErrorCode.REQUEST_TIMED_OUT, message) from None
        self._used |= inspection.used & self._accepted.keys()
        if inspection.faults:
            raise self._refusal(batch.topic, client, inspection.faults)

    def _inspect(self, batch: ProducedBatch, verdicts: Mapping[SchemaUse, SchemaVerdict]) -> Inspection:
        """Checks a batch's records against the rules. It runs in a thread. Raises `ApiError`."""
        try:
            if not batch.needs_contents and all(
                isinstance(piece, BatchPiece) and self._has_known_ids(batch, piece.content, piece.count)
                for piece in _pieces(batch)
            ):
                return Inspection()
            return inspect_records(_records(batch), batch.rules, verdicts)
        except ProtocolError as problem:
            raise ApiError(ErrorCode.INVALID_RECORD, f"the batch's content is not valid: {problem}") from None

    async def _query_registry(self, uses: set[SchemaUse], verdicts: dict[SchemaUse, SchemaVerdict]) -> None:
        """Queries the registry, and adds the results. Raises `RegistryError`."""
        refused = 0
        for use in sorted(uses, key=str):
            if refused < _MAX_REFUSED_IDS:
                verdicts[use] = await self._ask(use)
                refused += bool(verdicts[use].refusal)
            else:
                verdicts[use] = SchemaVerdict(use.subject(), f"its batch has at least {refused} invalid schema IDs")

    async def _ask(self, use: SchemaUse) -> SchemaVerdict:
        """Queries the registry about a schema, and caches an acceptance. Raises `RegistryError`."""
        verdict = await self._lookup.verdict_on(use)
        if verdict.refusal:
            self._accepted.pop(use, None)
        else:
            self._accepted[use] = verdict
        return verdict

    def _refusal(self, topic: str, client: RequestContext, faults: Sequence[RecordFault]) -> RecordsRefused:
        first = faults[0]
        public = first.without_content()
        refusal = SchemaRefusal(
            client_id=client.client_id,
            principal=str(client.principal),
            host=client.client_host,
            subject=first.subject,
            reason=f"{first.part}: {first.reason}",
            summary=f"{public.part}: {public.reason}",
            records=len(faults),
            latest=self._runtime.clock.wall_ms(),
        )
        self._refusals.observe(topic, refusal)
        self._warn(topic, client, public.message)
        reasons = {fault.batch_index: fault.message for fault in faults[:_MAX_REASONS]}
        return RecordsRefused(
            ErrorCode.INVALID_RECORD, first.message, tuple(fault.batch_index for fault in faults), reasons
        )

    def _warn(self, topic: str, client: RequestContext, message: str) -> None:
        if self._log_limiter.due(topic, self._runtime.clock.monotonic()):
            log.warning(
                "%s: batch of client %r at %s rejected: %s", topic, client.client_id, client.client_host, message
            )

    async def run(self) -> None:
        while True:
            await sleep(REFRESH_SECONDS)
            await self.refresh()

    async def refresh(self) -> None:
        """Revalidates accepted schemas, because they may be deleted. Forgets those that no producer uses."""
        used, self._used = self._used, set()
        try:
            for use in list(self._accepted):
                await self._ask(use)
                if use not in used and use not in self._used:
                    self._accepted.pop(use, None)
        except RegistryError as problem:
            log.warning("cannot recheck the accepted schema IDs, so they stay valid: %s", problem)


def _pieces(batch: ProducedBatch) -> Iterator[BatchPiece | LeftOut]:
    return pieces_of(batch.data, batch.header, LARGEST_RECORD)


def _records(batch: ProducedBatch) -> Iterator[Record | LeftOut]:
    """Yields the records of a batch. Raises `ProtocolError`."""
    for piece in _pieces(batch):
        if isinstance(piece, BatchPiece):
            yield from piece.records()
        elif piece.cause is LeftOutCause.DAMAGED:
            raise ProtocolError(piece.problem)
        else:
            yield piece
