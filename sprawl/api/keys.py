"""Finds the records of one key."""

from __future__ import annotations

from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, Parameter, route
from sprawl.api.problems import Problem
from sprawl.api.record_search import FOUND, MOST_RECORDS, found_json
from sprawl.api.records import PAGE_BYTES
from sprawl.api.shapes import array, boolean, integer, obj, text
from sprawl.operations.key_search import KeySearch, key_forms
from sprawl.schemas.exact_json import bytes_of_json

_SECONDS: Final = 20.0
_MOST_BYTES: Final = 4 * PAGE_BYTES

KEY_RECORDS = obj(
    {
        "records": array(FOUND, "The newest first. Empty if the key has none. A null value has deleted the key."),
        "more": boolean("True if the key's history has older records."),
        "searched": array(integer(), "Partitions that were searched."),
        "unavailable": array(integer(), "Partitions whose leaders do not answer. They may have the key, too."),
        "unfinished": array(integer(), "Partitions whose older records were not searched within 20 seconds."),
    }
)
_HISTORY = Parameter("history", text(enum=["true", "false"]), "true: also older records, of all partitions.", "false")
_LIMIT = Parameter("limit", integer(minimum=1, maximum=MOST_RECORDS), "Most records of the history.", 100)
_ENCODING = Parameter("encoding", text(enum=["text", "base64"]), "Form of the key in the path.", "text")


class KeyRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/keys/{key}", KEY_RECORDS, query=(_HISTORY, _LIMIT, _ENCODING), problems=(404,))
    async def get_key(self, call: ApiCall) -> dict[str, Any]:
        """Get the newest record of a key, or its history."""
        cluster = self._cluster
        topic = call.path["topic"]
        cluster.leaders(call.caller, topic)  # refuses a topic that the caller may not see
        if cluster.masks.hides_key(call.caller, topic):
            raise Problem(
                403, f"the keys of {topic} are hidden from {call.caller.principal}", "TOPIC_AUTHORIZATION_FAILED"
            )
        keys = await key_forms(cluster.decoder.schemas, topic, _key(call))
        search = KeySearch(cluster.of(call.caller), topic, keys, cluster.runtime.in_thread, _SECONDS)
        result = await (search.history(call.query["limit"]) if call.query["history"] == "true" else search.newest())
        masked = await cluster.masks.masked(call.caller, topic, [record for _, record in result.records])
        visible = [
            (partition, record)
            for (partition, _), record in zip(result.records, masked, strict=True)
            if record.key in keys
        ]
        page = []
        size = 0
        for partition, record in visible:
            if size < _MOST_BYTES:
                page.append((partition, record))
            size += len(record.value or b"")
        decoded = await cluster.decoder.decode(topic, [record for _, record in page])
        return {
            "records": [
                found_json(partition, record, parts) for (partition, record), parts in zip(page, decoded, strict=True)
            ],
            "more": bool(page) and (result.has_more or len(page) < len(visible)),
            "searched": result.searched,
            "unavailable": result.unavailable,
            "unfinished": result.unfinished,
        }


def _key(call: ApiCall) -> bytes:
    """Raises `Problem`."""
    key = call.path["key"]
    try:
        return bytes_of_json({"base64": key} if call.query["encoding"] == "base64" else key)
    except ValueError as problem:
        raise Problem(400, f"the key is {problem}") from None
