"""Clients may write to `_schemas`. The registry loads their records within the limits of the one reader."""

from __future__ import annotations

import json
import tracemalloc

import pytest

from sprawl.registry.stored_records import RegisteredSchema, parse_stored
from tests.records.reading.producing import register, send
from tests.server.api.asked import asked

MEGABYTE = 1_000_000


@pytest.mark.long
async def test_a_batch_that_expands_much_is_loaded_in_pieces(tmp_path, caplog):
    schema = RegisteredSchema("behind", 1, 70, "AVRO", '"long"').record()
    async with asked(tmp_path) as api:
        await register(api, "first", '"int"')
        filler = [(b"filler", b" " * MEGABYTE)] * 40
        huge = (b"huge", b" " * 20 * MEGABYTE)
        answer = await send(api, "_schemas", *filler, huge, (schema.key.encoded(), schema.encoded_value()))
        assert not answer.error_code
        tracemalloc.start()
        try:
            following, _ = await register(api, "next", '"string"')
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert following == 71
    assert peak < 20 * MEGABYTE
    assert "the record at offset" in caplog.text


def test_json_with_millions_of_objects_is_not_parsed():
    with pytest.raises(ValueError, match="too many values"):
        parse_stored(json.dumps([{}] * 2 * MEGABYTE).encode())
