"""Erases a key over HTTP, and checks where its values are still stored."""

from __future__ import annotations

import re
from functools import partial
from typing import Annotated, Final, Literal

from sprawl.base.contract.fields import Spec
from sprawl.base.contract.records import KeyErasure
from sprawl.base.contract.stored_keys import (
    LONGEST_SEARCH_SECONDS,
    MAX_SEARCHED_KEYS,
    CopyKind,
    KeyInFiles,
    SetAsideAction,
    StoredKeyQuery,
)
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.features.erasure.feature import ErasureFeature
from sprawl.features.erasure.operations import ErasureStep, erase_key, incomplete_erasure
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, LongRunning, route
from sprawl.operations.http.key_parameters import KEY_SEARCH_SECONDS, KeyEncoding, key_bytes_of, reader_and_key
from sprawl.operations.http.problems import Problem
from sprawl.records.reading.reader import RecordReader

_FILE_SEARCH_DEADLINE: Final = LONGEST_SEARCH_SECONDS + 60
"""Later than the deadline of the search itself, which returns a partial result."""
_FILE_SEARCH: Final = LongRunning(slot=None, seconds=_FILE_SEARCH_DEADLINE)
_ERASURE: Final = LongRunning(WorkKind.SEARCH, seconds=_FILE_SEARCH_DEADLINE)
_OFFSETS: Final = re.compile(r"(?:[0-9]{1,9}:[0-9]{1,18}(?:,|$))*")
_Copies = Literal["delay-topics", "replicas", "tier", "table", "set-aside", "dead-letters"]
_Keys = Annotated[str, "The key in base64. Alternative encodings of the same key may follow, separated by commas."]
_Seconds = Annotated[int, "Maximum duration of the search.", Spec(1, LONGEST_SEARCH_SECONDS)]


class ErasureRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/keys/{key}/copies", problems=(404, 409, 429), long=LongRunning(WorkKind.SEARCH))
    async def get_key_copies(self, call: ApiCall, topic: str, key: str, encoding: KeyEncoding = "text") -> KeyErasure:
        """Check the erasure of a key: where its values are still stored."""
        reader, key_bytes = reader_and_key(self._cluster, call.caller, topic, key, encoding)
        return await self._erase(call, reader, key_bytes, ErasureStep.CHECK, KEY_SEARCH_SECONDS)

    @route("DELETE", "/v1/topics/{topic}/keys/{key}", problems=(404, 409, 429), long=_ERASURE)
    async def delete_key(self, call: ApiCall, topic: str, key: str, encoding: KeyEncoding = "text") -> KeyErasure:
        """Erase a key from the topic and all its copies, and check the result. 409: a value may remain."""
        reader, key_bytes = reader_and_key(self._cluster, call.caller, topic, key, encoding)
        erasure = await self._erase(call, reader, key_bytes, ErasureStep.WRITE, LONGEST_SEARCH_SECONDS)
        if erasure.readable is not False:
            raise Problem(409, "; ".join([incomplete_erasure(erasure), *erasure.gaps, *erasure.notes]))
        return erasure

    @route("GET", "/v1/topics/{topic}/stored-key", problems=(404,), long=_FILE_SEARCH)
    async def get_stored_key(
        self,
        call: ApiCall,
        topic: str,
        keys: _Keys = "",
        seconds: _Seconds = 20,
        only_table: Annotated[bool, "true: search only the topic's table."] = False,
        only_other_topics: Annotated[bool, "true: search only delay topics and dead-letter topics."] = False,
    ) -> KeyInFiles:
        """Search all disks, buckets and table files for the values of a key. Check `unsearched` in the response."""
        key, forms = self._parse_keys(call, topic, keys)
        query = StoredKeyQuery(topic, key, forms, seconds, only_table, only_other_topics=only_other_topics)
        return await self._search(call, query)

    @route("DELETE", "/v1/topics/{topic}/stored-key", problems=(404,), long=_FILE_SEARCH)
    async def delete_stored_key(
        self,
        call: ApiCall,
        topic: str,
        keys: _Keys = "",
        seconds: _Seconds = 20,
        copies: Annotated[_Copies, "The kind of copies to change."] = "replicas",
        before: Annotated[str, "Only values before these offsets, such as `0:120,1:45` for two partitions."] = "",
    ) -> KeyInFiles:
        """One step of `topic erase`: remove a key's values from one kind of copies. It writes no tombstone."""
        key, forms = self._parse_erased_keys(call, topic, keys)
        if not _OFFSETS.fullmatch(before):
            raise Problem(400, "the parameter before must list partitions and offsets, such as 0:120,1:45")
        pairs = (pair.split(":") for pair in before.split(",") if pair)
        offsets = {int(partition): int(offset) for partition, offset in pairs}
        query = StoredKeyQuery(topic, key, forms, seconds, erase=CopyKind(copies), before=offsets)
        return await self._search(call, query)

    @route("GET", "/v1/topics/{topic}/set-aside-key", problems=(404,), long=_FILE_SEARCH)
    async def get_set_aside_key(
        self, call: ApiCall, topic: str, keys: _Keys = "", seconds: _Seconds = 20
    ) -> KeyInFiles:
        """List what the erasure of a key would remove from the topic's set-aside copies. It changes nothing."""
        key, forms = self._parse_keys(call, topic, keys)
        return await self._search(call, StoredKeyQuery(topic, key, forms, seconds, set_aside=SetAsideAction.SEARCH))

    @route("DELETE", "/v1/topics/{topic}/set-aside-key", problems=(404,), long=_FILE_SEARCH)
    async def delete_set_aside_key(
        self, call: ApiCall, topic: str, keys: _Keys = "", seconds: _Seconds = 20
    ) -> KeyInFiles:
        """Remove a key's values and all damaged bytes from the topic's set-aside copies. Check `unsearched`."""
        key, forms = self._parse_erased_keys(call, topic, keys)
        return await self._search(call, StoredKeyQuery(topic, key, forms, seconds, set_aside=SetAsideAction.ERASE))

    def _parse_erased_keys(self, call: ApiCall, topic: str, keys: str) -> tuple[bytes, list[bytes]]:
        if not keys:
            raise Problem(400, "the parameter keys is missing: specify the key in base64")
        return self._parse_keys(call, topic, keys)

    def _parse_keys(self, call: ApiCall, topic: str, keys: str) -> tuple[bytes, list[bytes]]:
        typed_key, *other_keys = keys.split(",")
        if len(other_keys) >= MAX_SEARCHED_KEYS:
            limit = f"the limit is {MAX_SEARCHED_KEYS:,}. Split them into several requests"
            raise Problem(400, f"the parameter keys has {len(other_keys) + 1:,} entries, but {limit}")
        _, key = reader_and_key(self._cluster, call.caller, topic, typed_key, "base64")
        return key, [key_bytes_of(form, "base64") for form in other_keys]

    async def _erase(
        self, call: ApiCall, reader: RecordReader, key: bytes, step: ErasureStep, seconds: float
    ) -> KeyErasure:
        cluster = self._cluster.of(call.caller)
        return await erase_key(cluster, partial(self._search, call), reader, key, step, seconds=seconds)

    async def _search(self, call: ApiCall, query: StoredKeyQuery) -> KeyInFiles:
        return await self._cluster.services.feature(ErasureFeature).search(call.caller, query)
