"""Reads a record key from the path of a request, for the routes that look up or erase a key."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from sprawl.operations.http.asking import ClusterClient
from sprawl.operations.http.declarations import Caller
from sprawl.operations.http.problems import Problem
from sprawl.records.reading.reader import RecordReader
from sprawl.records.schemas.exact_json import bytes_of_json

KEY_SEARCH_SECONDS: Final = 20.0
KeyEncoding = Annotated[Literal["text", "base64"], "Encoding of the key in the path."]


def reader_and_key(
    cluster: ClusterClient, caller: Caller, topic: str, key: str, encoding: str
) -> tuple[RecordReader, bytes]:
    """Returns the topic's reader and the decoded key.

    Raises `Problem` if the caller may not see the topic or its keys.
    """
    cluster.leaders(caller, topic)
    if cluster.readers.hides_key(caller, topic):
        raise Problem(403, f"the keys of {topic} are hidden from {caller.principal}", "TOPIC_AUTHORIZATION_FAILED")
    quota = cluster.readers.quota(caller, KEY_SEARCH_SECONDS)
    return cluster.readers.of(caller, topic, quota), key_bytes_of(key, encoding)


def key_bytes_of(key: str, encoding: str) -> bytes:
    """Decodes a key parameter from text or base64. Raises `Problem`."""
    try:
        return bytes_of_json({"base64": key} if encoding == "base64" else key)
    except ValueError as problem:
        raise Problem(400, f"the key is {problem}") from None
