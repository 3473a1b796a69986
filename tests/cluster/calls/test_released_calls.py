"""Nodes keep reading and writing the JSON of released calls, because clusters are upgraded node by node.

`released_calls.jsonl` has an example of each call, which the previous release can send.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

from sprawl.cluster.calls.envelopes import call_json
from tests.node.collectors.watched import watched

RELEASED = [json.loads(line) for line in Path(__file__).with_name("released_calls.jsonl").read_text().splitlines()]


def losses(released: object, present: object, path: str) -> Iterator[str]:
    """Yields the values that are missing or changed. New fields are no loss."""
    if isinstance(released, dict) and isinstance(present, dict):
        for name, value in released.items():
            yield from losses(value, present.get(name, "missing"), f"{path}.{name}")
    elif isinstance(released, list) and isinstance(present, list) and len(released) == len(present):
        for old, new in zip(released, present, strict=True):
            yield from losses(old, new, f"{path}[]")
    elif released != present:
        yield f"{path}: {released!r} is now {present!r}"


async def test_released_requests_and_responses_round_trip(tmp_path: Path) -> None:
    bucket = (tmp_path / "bucket").as_uri()
    async with watched(tmp_path, remote_log_storage_system_enable="true", sprawl_tier_url=bucket) as world:
        calls = world.built[0].metadata.calls
    lost: list[str] = []
    for released in RELEASED:
        call = calls.call_for(released["call"], released["query"])
        assert call is not None, released
        query = call.query_json(call.parse_query(released["query"]))
        present = {"call": call.name, "query": query, "answer": call.parse_answer(released["answer"])}
        lost += losses(released, json.loads(call_json(present)), call.name)
    assert lost == []
    assert {call.name for call in calls.served.values()} == {released["call"] for released in RELEASED}
