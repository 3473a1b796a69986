"""Encodes and decodes table metadata incrementally, because thousands of snapshots would block the event loop."""

from __future__ import annotations

import json
from asyncio.tasks import sleep
from collections.abc import Mapping
from typing import Any, Final

from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION, cooperatively

_SNAPSHOTS: Final = ', "snapshots": ['
"""Starts the last part of the metadata. It cannot occur inside a string, where quotes are escaped."""


def joined(others: Mapping[str, Any], snapshots: list[str]) -> str:
    """Returns metadata with these encoded snapshots."""
    return f"{json.dumps(others)[:-1]}{_SNAPSHOTS}{', '.join(snapshots)}]}}"


async def encoded(metadata: Mapping[str, Any]) -> str:
    others = {name: each for name, each in metadata.items() if name != "snapshots"}
    return joined(others, [json.dumps(each) async for each in cooperatively(metadata["snapshots"])])


async def decoded(data: bytes) -> dict[str, Any]:
    text = data.decode()
    head, separator, tail = text.partition(_SNAPSHOTS)
    if not separator:
        return dict(json.loads(text))
    decoder, place, snapshots = json.JSONDecoder(), 0, []
    while tail[place] != "]":
        found, place = decoder.raw_decode(tail, place)
        snapshots.append(found)
        place += 2 if tail[place] == "," else 0
        if len(snapshots) % ITEMS_PER_ITERATION == 0:
            await sleep(0)
    return {**json.loads(f"{head}}}"), "snapshots": snapshots}
