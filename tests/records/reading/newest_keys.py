"""A topic's identity and the values of a key search, for tests of the newest record per key."""

from __future__ import annotations

from urllib.parse import quote

ID = {"name": "id", "type": "int"}
REGION = {"name": "region", "type": "string", "default": "eu"}


async def values_of(api, topic, key, query=""):
    answer = await api.get(f"/v1/topics/{topic}/keys/{quote(key, safe='')}{query}")
    return [record["value"] for record in answer["records"]]
