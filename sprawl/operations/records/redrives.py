"""Writes dead letters back to their topics, each only once.

The group `sprawl-redrive-TOPIC` stores which letters were sent, in the same transaction as the records. Its committed
offset is the first letter that was not sent, and the offset's metadata lists the later ones that were.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import accumulate, pairwise
from typing import Final

from sprawl.base.contract.deliveries import RedrivenRange, ReturnedLetter
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.runtime.cooperative import InThread, without_thread
from sprawl.base.runtime.tasks import shielded
from sprawl.base.security.reserved_names import REDRIVE_GROUP
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import CONFLICT, PARTIAL, ClusterRefusedError
from sprawl.operations.groups.group_lags import read_by_groups
from sprawl.operations.offsets import Partition
from sprawl.operations.plans.topics import redrive_plan
from sprawl.operations.records.dead_letters import Letter, LetterSource, Return, letter_of, plan_return
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_reading import StartPosition, begins
from sprawl.operations.records.record_writing import Writer
from sprawl.operations.records.transactional_producer import OffsetCommittingProducer
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.text import whole_number

_METADATA_BYTES: Final = 4096
"""Default of `offset.metadata.max.bytes`."""
_FENCED: Final = (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH)


class RedrivenOffsets:
    """The offsets of one partition that need no redrive."""

    def __init__(self, offset: int = 0, metadata: str = "") -> None:
        """Parses a commit. Its metadata has the lengths of the runs after `offset`: not sent, sent, and so on."""
        runs = [whole_number(run) or 0 for run in metadata.split(",")]
        is_valid = len(runs) % 2 == 0 and all(run > 0 for run in runs)  # other tools may have set the offset
        self._edges = [-1, *accumulate(runs if is_valid else (), initial=offset)]
        """Start and end of each range, ascending."""

    def __contains__(self, offset: int) -> bool:
        return bisect_right(self._edges, offset) % 2 == 1

    @property
    def first_pending(self) -> int:
        return self._edges[1]

    @property
    def metadata(self) -> str:
        return ",".join(str(end - start) for start, end in pairwise(self._edges[1:]))

    def ranges(self) -> Iterator[tuple[int, int]]:
        return zip(self._edges[::2], self._edges[1::2], strict=True)

    def add(self, start: int, end: int) -> None:
        if start < end:
            low, high = bisect_left(self._edges, start), bisect_right(self._edges, end)
            self._edges[low:high] = [start] * (low % 2 == 0) + [end] * (high % 2 == 0)


class Redrive:
    """One redrive from a dead-letter topic. Methods raise `ClusterRefusedError`."""

    def __init__(
        self, cluster: ClusterQueries, topic: str, *, again: bool = False, in_thread: InThread = without_thread
    ) -> None:
        """`again` includes the letters that were redriven before."""
        self._cluster = cluster
        self._topic = topic
        self._again = again
        self._in_thread = in_thread
        self._transaction = OffsetCommittingProducer(cluster, REDRIVE_GROUP + topic)
        self._redriven: defaultdict[Partition, RedrivenOffsets] = defaultdict(RedrivenOffsets)
        self._senders: set[str] = set()
        self.written = 0

    async def begin(self, *, execute: bool) -> None:
        """Reads which letters were sent. With `execute`, it first stops any other redrive from the topic."""
        starts = await begins(self._cluster, self._topic, None, StartPosition())
        if execute:
            await self._transaction.fence()
        commits = await self._transaction.committed()
        for part, start in starts.items():
            self._redriven[part] = RedrivenOffsets(*commits.get(part, (0, "")))
            self._redriven[part].add(0, start)

    def is_redriven(self, letter: Letter) -> bool:
        return letter.record.offset in self._redriven[letter.part]

    def redriven(self) -> list[RedrivenRange]:
        return [
            RedrivenRange(partition, max(start, 0), end)
            for (_, partition), offsets in sorted(self._redriven.items())
            for start, end in offsets.ranges()
            if end > 0
        ]

    async def pending(
        self, new_source: Callable[[], LetterSource], *, group: str = "", partition: int | None = None, first: int = 0
    ) -> AsyncIterator[list[Letter]]:
        """Yields the letters from offset `first` on that need a redrive, in pages; with `group`, only its own.

        It ends at the present log ends, because a redriven record may become a dead letter again.
        """
        starts = await begins(self._cluster, self._topic, partition, StartPosition(offset=first))
        ends = await begins(self._cluster, self._topic, partition, StartPosition(latest=True))
        for part, start in starts.items():
            redriven = self._redriven[part]
            position = start if self._again else max(start, redriven.first_pending)
            while position < ends[part]:
                records, following = await new_source().page(part, position, ends[part])
                if following == position:
                    reason = "an open transaction blocks the later letters, or they were just deleted: retry later"
                    message = f"the redrive stopped after {self.written:,} dead letters at {part[1]}@{position}"
                    raise ClusterRefusedError(f"{message}, because {reason}", CONFLICT)
                for record in records:
                    redriven.add(position, record.offset)  # offsets without a record
                    position = record.offset + 1
                redriven.add(position, following)
                position = following
                letters = [
                    letter_of(part, record) for record in records if self._again or record.offset not in redriven
                ]
                if letters := [letter for letter in letters if group in ("", letter.who)]:
                    yield letters

    async def returns(self, source: LetterSource, letters: Iterable[Letter], into: str = "") -> list[Return]:
        """Plans where each letter is sent. `into` overrides the original topic."""
        returns = []
        for letter in letters:
            planned = await plan_return(source, letter, into)
            if not self._again and self.is_redriven(letter):
                planned = replace(planned, line=None, problem="it was already redriven")
            self._senders.add(letter.who)
            returns.append(planned)
        return returns

    async def plan(self, rows: Sequence[ReturnedLetter], *, is_complete: bool = True) -> ActionPlan:
        """Describes the redrive of the letters that `returns` has planned."""
        warnings = [] if is_complete else ["more dead letters may follow: repeat the redrive until it sends none"]
        targets = {row.into for row in rows if not row.problem}
        try:
            groups = await read_by_groups(self._cluster) if targets else []
        except ClusterRefusedError as problem:
            return redrive_plan(rows, [], f"the groups that receive these records are unknown: {problem}", *warnings)
        readers = [group.name for group in groups if group.topics & targets]
        # If several groups have dead letters, each also receives those of the others.
        return redrive_plan(rows, [name for name in readers if self._senders != {name}], *warnings)

    async def send(self, returns: Sequence[Return]) -> None:
        """Writes all records or none. A cancelled call finishes first, so that it leaves no open transaction."""
        if able := [(planned, planned.line) for planned in returns if planned.line is not None]:
            sending = asyncio.ensure_future(self._send(able))
            try:
                await shielded(sending)
            except asyncio.CancelledError:
                await sending
                raise

    async def _send(self, returns: Sequence[tuple[Return, RecordLine]]) -> None:
        lines: defaultdict[str, list[RecordLine]] = defaultdict(list)
        for planned, line in returns:
            lines[planned.into].append(line)
            offset = planned.letter.record.offset
            self._redriven[planned.letter.part].add(offset, offset + 1)
        offsets = {part[1]: self._commit_of(part) for part in sorted({planned.letter.part for planned, _ in returns})}
        try:
            await self._transaction.add_offsets(self._topic, offsets)
            for topic, some in lines.items():
                await Writer(self._cluster, topic, Codec.NONE, None, self._in_thread, self._transaction).write(some)
            await self._transaction.commit()
        except ClusterRefusedError as problem:
            await self._transaction.abort()
            cause = f"another redrive from {self._topic} has taken over" if problem.code in _FENCED else problem
            message = f"the redrive stopped after {self.written:,} dead letters, and can be repeated safely: {cause}"
            exit_code = PARTIAL if self.written else CONFLICT if problem.code in _FENCED else problem.exit_code
            raise ClusterRefusedError(message, exit_code, code=problem.code, reason=message) from None
        self.written += len(returns)

    def _commit_of(self, part: Partition) -> tuple[int, str]:
        redriven = self._redriven[part]
        if len(redriven.metadata) > _METADATA_BYTES:
            raise ClusterRefusedError(
                f"the redrive stopped after {self.written:,} dead letters, because it can record at most about 1,000 "
                f"gaps in {part[0]}-{part[1]}. The first letter that was left out is {part[1]}@{redriven.first_pending}"
                ": redrive such letters, or delete them with `topic trim`",
                CONFLICT,
            )
        return redriven.first_pending, redriven.metadata
