"""The HTTP route of the record search. A response has one page, and the positions from which to continue.

`unavailable` lists partitions whose leader does not respond. Their positions are kept, so that later searches resume
there.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC
from typing import Final

from sprawl.base.contract.fields import or_none
from sprawl.base.contract.records import (
    MAX_SEARCHED_PARTITIONS,
    FoundRecords,
    SearchOrder,
    SearchPosition,
    SearchRequest,
    SearchResult,
)
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.operations.http.declarations import ApiCall, EncodedAnswer, HttpRoutes, LongRunning, route
from sprawl.operations.http.decoded_records import DecodedTexts, found_record, left_out_record
from sprawl.operations.http.problems import Problem
from sprawl.operations.offsets import Partition
from sprawl.operations.records.record_reading import search_cursor
from sprawl.operations.records.record_search import (
    RecordSearch,
    SearchedPartition,
    UnreadableBatchError,
    searchable_partitions,
)
from sprawl.records.reading.budget import size_of
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.reader import RecordReader
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl.records.schemas.record_filter import FilterError, RecordFilter
from sprawl.server.api.records import QUOTA_SECONDS
from sprawl_protocol.records import Record

_SECONDS: Final = 0.12
"""No round begins after this time. Callers see the progress, and can continue."""
_TO_END: Final = 2**53 - 1
"""Offset that stands for the end of a partition. It is JavaScript's largest safe integer."""


async def answer_with[F: FoundRecords](
    reader: RecordReader, matches: Sequence[tuple[int, Record | LeftOut]], answer: F
) -> EncodedAnswer[F]:
    """Adds the `matches`, which come with their partitions, to a response, and encodes it."""
    records = [(partition, record) for partition, record in matches if isinstance(record, Record)]
    answer.left_out = [
        left_out_record(partition, record) for partition, record in matches if isinstance(record, LeftOut)
    ]
    decoded = await DecodedTexts().of(reader, [record for _, record in records])
    if reader.quota is not None:
        reader.quota.charge_answer(sum(size_of(record) for _, record in records))

    def encode() -> EncodedAnswer[F]:
        answer.records = [found_record(*match, parts) for match, parts in zip(records, decoded, strict=True)]
        return EncodedAnswer.of(answer)

    return await reader.run(encode, is_short=not records)


class SearchRoutes(HttpRoutes):
    @route("POST", "/v1/topics/{topic}/search", problems=(404, 429), long=LongRunning(WorkKind.SEARCH))
    async def search_records(self, call: ApiCall, topic: str, body: SearchRequest) -> EncodedAnswer[SearchResult]:
        """Search the records of some partitions (default: the first ones). Changes nothing."""
        order = body.order
        quota = self._cluster.readers.quota(call.caller, QUOTA_SECONDS)
        reader = self._cluster.readers.of(call.caller, topic, quota)
        matcher = self._matcher(body, reader)
        positions = {position.partition: position for position in body.positions}
        wanted = self._partitions(call, topic, set(positions or body.partitions))
        await quota.admit()
        searched = await self._begin(call, wanted, body, positions)

        cursor = search_cursor(self._cluster.of(call.caller), wanted, quota)
        search = RecordSearch(cursor, reader, matcher, searched, order, page_size=body.limit)
        try:
            records = await search.next_page(body.limit, _SECONDS)
        except UnreadableBatchError as problem:
            raise Problem(500, str(problem)) from problem

        absent = sorted({partition for _, partition in wanted} - {each.partition for each in searched})
        unavailable = sorted([*absent, *search.silent_partitions])
        start = _TO_END if order is SearchOrder.NEWEST else 0
        facts = SearchResult(
            positions=[
                *(each.position(order) for each in searched),
                *(positions.get(each, SearchPosition(each, start)) for each in absent),
            ],
            ends=[SearchPosition(each.partition, each.end) for each in searched],
            scanned=len(records) if matcher.takes_all else search.scanned,
            left=search.remaining,
            finished=not unavailable and not search.remaining,
            unavailable=unavailable,
            held_back=[each.partition for each in searched if each.is_held_back],
        )
        return await answer_with(reader, records, facts)

    def _matcher(self, request: SearchRequest, reader: RecordReader) -> RecordMatcher:
        try:
            wanted = RecordFilter.parse(request.filter, UTC) if request.filter else None
        except FilterError as problem:
            raise Problem(400, f"filter: {problem}") from None
        return RecordMatcher(reader.codecs, request.contains, wanted)

    def _partitions(self, call: ApiCall, name: str, named: set[int]) -> dict[Partition, int]:
        """Returns the partitions to search with their leaders. Raises `Problem`."""
        leaders = self._cluster.leaders(call.caller, name)
        wanted = sorted(named or range(min(len(leaders), MAX_SEARCHED_PARTITIONS)))
        for each in wanted:
            if (name, each) not in leaders:
                raise Problem(404, f"topic {name!r} has no partition {each}", "UNKNOWN_TOPIC_OR_PARTITION")
        return {(name, each): leaders[name, each] for each in wanted}

    async def _begin(
        self, call: ApiCall, wanted: dict[Partition, int], request: SearchRequest, positions: dict[int, SearchPosition]
    ) -> list[SearchedPartition]:
        """Returns the partitions whose leaders respond."""
        silent = await self._cluster.silent()
        wanted = {part: leader for part, leader in wanted.items() if leader not in silent}
        partitions = await searchable_partitions(self._cluster.of(call.caller), wanted, or_none(request.since))

        for searched in partitions:
            if (position := positions.get(searched.partition)) is not None:
                if request.order is SearchOrder.NEWEST:
                    searched.high = min(searched.high, position.offset)
                else:
                    searched.low = max(searched.low, position.offset)
                searched.low = min(searched.low, searched.high)
                searched.end = max(searched.end, position.offset)
                searched.reached = or_none(position.time)
        return partitions
