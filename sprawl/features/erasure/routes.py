"""Erases a key over HTTP, and checks where its values are still stored."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Final

from sprawl.admin.http.declarations import ApiCall, HttpRoutes, LongRunning, route
from sprawl.admin.http.key_parameters import KEY_SEARCH_SECONDS, KeyEncoding, key_bytes_of, reader_and_key
from sprawl.admin.http.problems import Problem
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.records import KeyErasure
from sprawl.base.contract.stored_keys import (
    LONGEST_SEARCH_SECONDS,
    MAX_SEARCHED_KEYS,
    KeyInFiles,
    SetAsideAction,
    StoredKeyQuery,
)
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.broker.reading.reader import RecordReader
from sprawl.features.erasure.feature import ErasureFeature
from sprawl.features.erasure.operations import ErasureStep, erase_key

_FILE_SEARCH_DEADLINE: Final = LONGEST_SEARCH_SECONDS + 60
"""Later than the deadline of the search itself, which returns a partial result."""
_FILE_SEARCH: Final = LongRunning(slot=None, seconds=_FILE_SEARCH_DEADLINE)
_Keys = Annotated[str, "The key in base64. Alternative encodings of the same key may follow, separated by commas."]
_Seconds = Annotated[int, "Maximum duration of the search.", Spec(1, LONGEST_SEARCH_SECONDS)]


class ErasureRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/keys/{key}/copies", problems=(404, 409, 429), long=LongRunning(WorkKind.SEARCH))
    async def get_key_copies(self, call: ApiCall, topic: str, key: str, encoding: KeyEncoding = "text") -> KeyErasure:
        """Plan or check the erasure of a key: where it can still be read, and until when."""
        reader, key_bytes = reader_and_key(self._cluster, call.caller, topic, key, encoding)
        return await self._erase(call, reader, key_bytes, ErasureStep.CHECK)

    @route("DELETE", "/v1/topics/{topic}/keys/{key}", problems=(404, 409, 429), long=LongRunning(WorkKind.SEARCH))
    async def delete_key(self, call: ApiCall, topic: str, key: str, encoding: KeyEncoding = "text") -> KeyErasure:
        """Write a key's tombstones, and erase it from set-aside copies. Check `gaps` and `notes` in the response."""
        reader, key_bytes = reader_and_key(self._cluster, call.caller, topic, key, encoding)
        return await self._erase(call, reader, key_bytes, ErasureStep.WRITE)

    @route("GET", "/v1/topics/{topic}/stored-key", problems=(404,), long=_FILE_SEARCH)
    async def get_stored_key(
        self,
        call: ApiCall,
        topic: str,
        keys: _Keys = "",
        seconds: _Seconds = 20,
        only_table: Annotated[bool, "true: search only the topic's table."] = False,
    ) -> KeyInFiles:
        """Search all disks, buckets and table files for the values of a key. Check `unsearched` in the response."""
        key, forms = self._parse_keys(call, topic, keys)
        return await self._search(call, StoredKeyQuery(topic, key, forms, seconds, only_table))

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
        if not keys:
            raise Problem(400, "the parameter keys is missing: specify the key in base64")
        key, forms = self._parse_keys(call, topic, keys)
        return await self._search(call, StoredKeyQuery(topic, key, forms, seconds, set_aside=SetAsideAction.ERASE))

    def _parse_keys(self, call: ApiCall, topic: str, keys: str) -> tuple[bytes, list[bytes]]:
        typed_key, *other_keys = keys.split(",")
        if len(other_keys) >= MAX_SEARCHED_KEYS:
            limit = f"the limit is {MAX_SEARCHED_KEYS:,}. Split them into several requests"
            raise Problem(400, f"the parameter keys has {len(other_keys) + 1:,} entries, but {limit}")
        _, key = reader_and_key(self._cluster, call.caller, topic, typed_key, "base64")
        return key, [key_bytes_of(form, "base64") for form in other_keys]

    async def _erase(self, call: ApiCall, reader: RecordReader, key: bytes, step: ErasureStep) -> KeyErasure:
        cluster = self._cluster.of(call.caller)
        return await erase_key(cluster, partial(self._search, call), reader, key, step, seconds=KEY_SEARCH_SECONDS)

    async def _search(self, call: ApiCall, query: StoredKeyQuery) -> KeyInFiles:
        return await self._cluster.services.feature(ErasureFeature).search(call.caller, query)
