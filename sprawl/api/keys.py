"""Finds the records of one key."""

from __future__ import annotations

from typing import Any, Final

from sprawl.api.declarations import ApiCall, EncodedAnswer, HttpRoutes, Parameter, route
from sprawl.api.decoded_records import LEFT_OUT
from sprawl.api.problems import Problem
from sprawl.api.record_search import FOUND, MOST_RECORDS, answer_with
from sprawl.api.records import PAGE_BYTES
from sprawl.api.shapes import array, boolean, integer, nullable, obj, text
from sprawl.operations.key_search import KeySearch
from sprawl.operations.record_reading import refusal_for
from sprawl.reading.left_out import LeftOut
from sprawl.schemas.exact_json import bytes_of_json

_SECONDS: Final = 20.0
_MOST_BYTES: Final = 4 * PAGE_BYTES

KEY_RECORDS = obj(
    {
        "records": array(FOUND, "The newest first. Empty if the key has none. A null value has deleted the key."),
        "more": boolean("True if the key's history has older records."),
        "searched": array(integer(), "Partitions that were searched."),
        "unavailable": array(integer(), "Partitions whose leaders do not answer. They may have the key, too."),
        "unfinished": array(
            integer(), "Partitions whose older records were not searched within 20 seconds and the quota."
        ),
        "held_back": array(integer(), "Partitions with records behind an open transaction, which were not searched."),
        "left_out": array(LEFT_OUT, "Records that cannot be read, and have the key or may have it."),
        "schema_problem": nullable("string", "Reason why keys with a schema could not be compared."),
    }
)
_HISTORY = Parameter("history", text(enum=["true", "false"]), "true: also older records, of all partitions.", "false")
_LIMIT = Parameter("limit", integer(minimum=1, maximum=MOST_RECORDS), "Most records of the history.", 100)
_ENCODING = Parameter("encoding", text(enum=["text", "base64"]), "Form of the key in the path.", "text")


class KeyRoutes(HttpRoutes):
    @route(
        "GET",
        "/v1/topics/{topic}/keys/{key}",
        KEY_RECORDS,
        query=(_HISTORY, _LIMIT, _ENCODING),
        problems=(404, 413, 429),
    )
    async def get_key(self, call: ApiCall) -> EncodedAnswer[Any]:
        """Get the newest record of a key, or its history."""
        cluster = self._cluster
        topic = call.path["topic"]
        cluster.leaders(call.caller, topic)  # refuses a topic that the caller may not see
        if cluster.readers.hides_key(call.caller, topic):
            raise Problem(
                403, f"the keys of {topic} are hidden from {call.caller.principal}", "TOPIC_AUTHORIZATION_FAILED"
            )
        quota = cluster.readers.quota(call.caller, _SECONDS)
        reader = cluster.readers.of(call.caller, topic, quota)
        search = KeySearch(cluster.of(call.caller), reader, _key(call), _SECONDS, reader.most_bytes(_MOST_BYTES))
        result = await (search.history(call.query["limit"]) if call.query["history"] == "true" else search.newest())
        for partition, newest in result.records[:1]:
            if isinstance(newest, LeftOut) and call.query["history"] != "true":
                raise refusal_for(f"{topic}-{partition}@{newest.offset}", newest)
        facts = {
            "more": result.has_more,
            "searched": result.searched,
            "unavailable": result.unavailable,
            "unfinished": result.unfinished,
            "held_back": result.held_back,
            "schema_problem": result.schema_problem or None,
        }
        return await answer_with(reader, [*result.records, *result.unreadable], facts)


def _key(call: ApiCall) -> bytes:
    """Raises `Problem`."""
    key = call.path["key"]
    try:
        return bytes_of_json({"base64": key} if call.query["encoding"] == "base64" else key)
    except ValueError as problem:
        raise Problem(400, f"the key is {problem}") from None
