"""Looks up the records of one key over HTTP."""

from __future__ import annotations

from typing import Annotated, Final

from sprawl.base.contract.fields import Spec
from sprawl.base.contract.records import MAX_MATCHES, RecordsOfKey
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.operations.http.declarations import ApiCall, EncodedAnswer, HttpRoutes, LongRunning, route
from sprawl.operations.http.key_parameters import KEY_SEARCH_SECONDS, KeyEncoding, reader_and_key
from sprawl.operations.records.key_search import KeySearch
from sprawl.operations.records.record_reading import refusal_for
from sprawl.records.reading.left_out import LeftOut
from sprawl.server.api.record_search import answer_with
from sprawl.server.api.records import PAGE_BYTES

_MAX_BYTES: Final = 4 * PAGE_BYTES


class KeyRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/keys/{key}", problems=(404, 413, 429), long=LongRunning(WorkKind.SEARCH))
    async def get_key(
        self,
        call: ApiCall,
        topic: str,
        key: str,
        history: Annotated[bool, "If true, also return the key's older records from all partitions."] = False,
        limit: Annotated[int, "Maximum number of history records.", Spec(1, MAX_MATCHES)] = 100,
        encoding: KeyEncoding = "text",
    ) -> EncodedAnswer[RecordsOfKey]:
        """Get the newest record of a key, or its history, the newest first. A null value has deleted the key."""
        cluster = self._cluster
        reader, key_bytes = reader_and_key(self._cluster, call.caller, topic, key, encoding)
        settings = cluster.services.settings.topic(cluster.services.image(), topic).key_settings
        max_bytes = reader.max_bytes(_MAX_BYTES)
        search = KeySearch(cluster.of(call.caller), reader, key_bytes, KEY_SEARCH_SECONDS, max_bytes, settings=settings)
        result = await (search.history(limit) if history else search.newest())
        for partition, newest in result.records[:1]:
            if isinstance(newest, LeftOut) and not history:
                raise refusal_for(f"{topic}-{partition}@{newest.offset}", newest)
        facts = RecordsOfKey(
            more=result.has_more,
            searched=result.searched,
            unavailable=result.unavailable,
            unfinished=result.unfinished,
            held_back=result.held_back,
            schema_problem=result.schema_problem or None,
        )
        return await answer_with(reader, [*result.records, *result.unreadable], facts)
