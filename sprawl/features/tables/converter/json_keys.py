"""Finds the shapes and identities of a column of JSON keys, with one regular expression for all keys that are alike."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import numpy as np
import pyarrow as pa
from pyarrow import compute

from sprawl.features.tables.converter.arrays import RowMask, as_mask
from sprawl.records.reading.key_identities import KeyIdentities, read_json_key
from sprawl.records.reading.key_shapes import TIME_TEXTS, ZONED_KIND, KeyShape

_MAX_TEMPLATES: Final = 8
_MAX_TEMPLATE_BYTES: Final = 4096
_NUMBER: Final = "0|-?[1-9][0-9]{0,39}"
_TEXT: Final = r'"[ !#-\[\]-~]*"'
_FIELD: Final = re.compile(rf'"(\w+)": ?({_NUMBER}|{_TEXT})(?=[,}}])')
"""A field whose value has only one spelling."""
_MICROSECONDS: Final = r'"[0-9-]{10}T[0-9:]{8}\.[0-9]{6}Z"'
_TIMES: Final = tuple(f'"{text}"' for text in TIME_TEXTS.values())
_KINDS: Final = (
    *_TIMES,
    r'"(?:[^"\\]|\\.)*"',
    "[1-9][0-9]{12}",
    "[1-9][0-9]{15}",
    "-[0-9]+|[0-9]{1,12}|[0-9]{14,15}|[0-9]{17,}",
)
"""The values that `json_shape` does not tell apart."""
_PAYLOAD: Final = b',"payload":'


def json_shapes(keys: pa.Array, *, only_envelopes: bool) -> Iterator[tuple[KeyShape, RowMask | int]]:
    """Yields the shapes of JSON keys, each with the row or rows that have it. A shape may occur repeatedly."""
    pending = as_mask(compute.starts_with(keys, "{"))
    if only_envelopes and pending.any():
        pending &= as_mask(compute.match_substring(keys, '"schema"'))
    for _ in range(_MAX_TEMPLATES):
        if not pending.any():
            return
        row = int(pending.argmax())
        sample = keys[row].as_py()
        if (parsed := read_json_key(sample)) is not None:
            alike = pending & _shaped_like(sample, keys, has_schema=bool(parsed.kind and parsed.kind.fields))
            alike[row] = True
            pending &= ~alike
            yield parsed.shape, alike
        pending[row] = False
    for row, key in zip(np.flatnonzero(pending).tolist(), keys.filter(pending).to_pylist(), strict=True):
        if (parsed := read_json_key(key)) is not None:
            yield parsed.shape, row


def _shaped_like(sample: bytes, keys: pa.Array, *, has_schema: bool) -> RowMask:
    schema, payload, _ = sample.rpartition(_PAYLOAD)
    if has_schema and schema.startswith(b'{"schema":'):
        return as_mask(compute.starts_with(keys, schema + payload))
    if len(sample) > _MAX_TEMPLATE_BYTES or not sample.isascii():
        return np.zeros(len(keys), np.bool_)
    key = sample.decode()
    fields = list(_FIELD.finditer(key, key.rindex("{")))
    kinds = [f"(?:{next(kind for kind in _KINDS if re.fullmatch(kind, field[2]))})" for field in fields]
    alike = as_mask(compute.match_substring_regex(keys, _pattern(key, fields, kinds)))
    for time in _TIMES:  # any text includes these, and the library has no negative lookahead
        if not re.search(time, key) and '":"' in key.replace(" ", ""):
            alike &= ~as_mask(compute.match_substring_regex(keys, time))
    return alike


def _pattern(key: str, fields: list[re.Match[str]], values: list[str]) -> str:
    """Returns a regular expression that matches keys with the same fields and any values."""
    pattern = "^"
    end = 0
    for field, value in zip(fields, values, strict=True):
        pattern += re.escape(key[end : field.start(2)]) + value
        end = field.end(2)
    return f"{pattern}{re.escape(key[end:])}$"


def json_identities(keys: pa.Array, rules: KeyIdentities) -> pa.Array:
    """Returns the identities of the keys that are JSON objects, and the bytes of the others."""
    identities = keys
    pending = as_mask(compute.starts_with(keys, "{"))
    untried = pending.copy()
    for _ in range(_MAX_TEMPLATES):
        if not untried.any():
            break
        sample = int(untried.argmax())
        untried[sample] = False
        if (similar := _identities_like(keys[sample].as_py(), keys, rules)) is not None:
            identities = compute.coalesce(similar, identities)
            pending &= as_mask(similar.is_null())
            untried &= pending
    if not pending.any():
        return identities
    others = pa.array(map(rules.of_key, keys.filter(pending).to_pylist()), pa.binary())
    return compute.replace_with_mask(identities, pa.array(pending), others)


def _identities_like(sample: bytes, keys: pa.Array, rules: KeyIdentities) -> pa.Array | None:
    """Returns the identities of the keys that differ from `sample` only in simple values, and null for the others.

    Returns None if the sample's identity is not just a rearrangement of its last object's fields.
    """
    if len(sample) > _MAX_TEMPLATE_BYTES or not sample.isascii() or b"\\" in sample or b"Decimal" in sample:
        return None
    parsed = read_json_key(sample)
    if parsed is None or rules.is_rescaled(parsed.shape):
        return None
    key = sample.decode()
    identity = rules.of_key(sample).decode()
    fields = list(_FIELD.finditer(key, key.rindex("{")))
    in_order = sorted(fields, key=lambda field: field[1])
    name = identity.partition("{")[0]
    if not fields or identity != name + "{" + ",".join(f'"{field[1]}":{field[2]}' for field in in_order) + "}":
        return None

    zoned = {field.name for field in parsed.shape.fields if field.kind == ZONED_KIND}
    spellings = [_MICROSECONDS if field[1] in zoned else f"{_NUMBER}|{_TEXT}" for field in fields]
    pattern = _pattern(key, fields, [f"(?P<{field[1]}>{text})" for field, text in zip(fields, spellings, strict=True)])
    if key == identity:
        return compute.if_else(compute.match_substring_regex(keys, pattern), keys, None)

    values = compute.extract_regex(keys, pattern)
    pieces: list[bytes | pa.Array] = []
    for field in in_order:
        separator = "," if pieces else name + "{"
        pieces += [f'{separator}"{field[1]}":'.encode(), compute.struct_field(values, field[1])]
    return compute.binary_join_element_wise(*pieces, b"}", b"")
