"""Finds and erases the records of one key."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from sprawl.admin.http.declarations import ApiCall, EncodedAnswer, HttpRoutes, LongRunning, route
from sprawl.admin.http.problems import Problem
from sprawl.admin.operations.records.key_search import KeySearch
from sprawl.admin.operations.records.record_reading import refusal_for
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.records import MOST_MATCHES, KeyErasure, RecordsOfKey
from sprawl.base.contract.stored_keys import LONGEST_SEARCH_SECONDS, MAX_SEARCHED_KEYS, KeyInFiles, StoredKeyQuery
from sprawl.base.schemas.exact_json import bytes_of_json
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.broker.reading.left_out import LeftOut
from sprawl.broker.reading.reader import RecordReader
from sprawl.features.erasure.operations import ErasureStep, erase_key
from sprawl.server.api.record_search import answer_with
from sprawl.server.api.records import PAGE_BYTES

_SECONDS: Final = 20.0
_FILE_SEARCH_DEADLINE: Final = LONGEST_SEARCH_SECONDS + 60
"""Later than the deadline of the search itself, which returns a partial result."""
_MOST_BYTES: Final = 4 * PAGE_BYTES
KeyEncoding = Annotated[Literal["text", "base64"], "Form of the key in the path."]


class KeyRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/keys/{key}", problems=(404, 413, 429), long=LongRunning(WorkKind.SEARCH))
    async def get_key(
        self,
        call: ApiCall,
        topic: str,
        key: str,
        history: Annotated[bool, "true: also older records, of all partitions."] = False,
        limit: Annotated[int, "Most records of the history.", Spec(1, MOST_MATCHES)] = 100,
        encoding: KeyEncoding = "text",
    ) -> EncodedAnswer[RecordsOfKey]:
        """Get the newest record of a key, or its history, the newest first. A null value has deleted the key."""
        cluster = self._cluster
        reader, key_bytes = self._reader_and_key(call, topic, key, encoding)
        search = KeySearch(cluster.of(call.caller), reader, key_bytes, _SECONDS, reader.most_bytes(_MOST_BYTES))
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

    @route("GET", "/v1/topics/{topic}/keys/{key}/copies", problems=(404, 409, 429), long=LongRunning(WorkKind.SEARCH))
    async def get_key_copies(self, call: ApiCall, topic: str, key: str, encoding: KeyEncoding = "text") -> KeyErasure:
        """Plan or check the erasure of a key: where it can still be read, and until when."""
        reader, key_bytes = self._reader_and_key(call, topic, key, encoding)
        return await erase_key(self._cluster.of(call.caller), reader, key_bytes, ErasureStep.CHECK, seconds=_SECONDS)

    @route("DELETE", "/v1/topics/{topic}/keys/{key}", problems=(404, 409, 429), long=LongRunning(WorkKind.SEARCH))
    async def delete_key(self, call: ApiCall, topic: str, key: str, encoding: KeyEncoding = "text") -> KeyErasure:
        """Write a tombstone to each partition of a compacted topic that has the key. Check `gaps` in the answer."""
        reader, key_bytes = self._reader_and_key(call, topic, key, encoding)
        return await erase_key(self._cluster.of(call.caller), reader, key_bytes, ErasureStep.WRITE, seconds=_SECONDS)

    @route(
        "GET",
        "/v1/topics/{topic}/stored-key",
        problems=(404,),
        long=LongRunning(slot=None, seconds=_FILE_SEARCH_DEADLINE),
    )
    async def get_stored_key(
        self,
        call: ApiCall,
        topic: str,
        keys: Annotated[str, "The key in base64. Other bytes of the same key may follow, after commas."] = "",
        seconds: Annotated[int, "Longest time of the search.", Spec(1, LONGEST_SEARCH_SECONDS)] = 20,
        only_table: Annotated[bool, "true: search only the topic's table."] = False,
    ) -> KeyInFiles:
        """Search all disks, buckets and table files for the values of a key. Check `unsearched` in the answer."""
        typed_key, *other_keys = keys.split(",")
        if len(other_keys) >= MAX_SEARCHED_KEYS:
            limit = f"the limit is {MAX_SEARCHED_KEYS:,}. Split them into several requests"
            raise Problem(400, f"the parameter keys has {len(other_keys) + 1:,} entries, but {limit}")
        _, key = self._reader_and_key(call, topic, typed_key, "base64")
        forms = [_key_bytes(form, "base64") for form in other_keys]
        return await self._cluster.of(call.caller).stored_key(StoredKeyQuery(topic, key, forms, seconds, only_table))

    def _reader_and_key(self, call: ApiCall, topic: str, key: str, encoding: str) -> tuple[RecordReader, bytes]:
        """Raises `Problem`."""
        cluster = self._cluster
        cluster.leaders(call.caller, topic)  # refuses a topic that the caller may not see
        if cluster.readers.hides_key(call.caller, topic):
            raise Problem(
                403, f"the keys of {topic} are hidden from {call.caller.principal}", "TOPIC_AUTHORIZATION_FAILED"
            )
        quota = cluster.readers.quota(call.caller, _SECONDS)
        return cluster.readers.of(call.caller, topic, quota), _key_bytes(key, encoding)


def _key_bytes(key: str, encoding: str) -> bytes:
    """Raises `Problem`."""
    try:
        return bytes_of_json({"base64": key} if encoding == "base64" else key)
    except ValueError as problem:
        raise Problem(400, f"the key is {problem}") from None
