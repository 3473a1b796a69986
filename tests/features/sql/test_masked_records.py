"""Dead letters hide what their original topics hide."""

from __future__ import annotations

import pytest

from sprawl.features.sql.masked_records import MaskedRecords
from sprawl.features.sql.messages import MaskTopic
from sprawl.features.tables.conversion import TakeRecords
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.reading.topic_mask import OriginNeeded
from sprawl_protocol.records import Record, build_batch, records_of


def test_dead_letters_of_a_topic_with_hidden_fields() -> None:
    origin = [("__connect.errors.topic", b"customers"), ("__connect.errors.exception.message", b"card 41 is wrong")]
    letter = build_batch(
        [Record(0, 1, None, b'{"card": 41}', origin), Record(1, 1, None, b'{"card": 42}')], base_offset=7
    )
    take = TakeRecords(0, 7, [], None, [], None, letter)
    masked = MaskedRecords(MaskTopic("letters", ["customers:value.card"], {"letters": True}), LoadedCodecs("letters"))
    with pytest.raises(OriginNeeded) as needed:
        masked.masked(take)
    assert needed.value.origins == {"customers"}
    masked.learn({"customers": False})
    found = masked.masked(take)
    assert isinstance(found, TakeRecords)
    hidden, plain = records_of(found.batches, 0)
    assert (hidden.offset, bytes(hidden.value or b"").decode()) == (7, '{"card": "•••"}')
    assert b"41" not in b"".join(bytes(value or b"") for _, value in hidden.headers)
    assert bytes(plain.value or b"") == b'{"card": 42}'
