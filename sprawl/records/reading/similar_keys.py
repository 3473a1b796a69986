"""Selects the stored keys that share their values with a wanted key, whatever the names and types of their fields.

Only these keys can be the wanted one, or become it after a change of the key's schema. The tests on bytes spare a
search from decoding all other keys, which takes 10 µs each.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, Final

from sprawl.records.reading.key_identities import KeyContent, shortest_decimal
from sprawl.records.reading.key_shapes import KeyEncoding, KeyShape
from sprawl.records.schemas.avro_binary import write_long
from sprawl.records.schemas.exact_json import write_json

_WORD: Final = re.compile(rb"[A-Za-z0-9]+")
_RESPELLED: Final = re.compile(rb'\\|"bytes"|\.time\.|\.connect\.data\.')
"""Escapes and logical types, with which a key need not contain the text of its values."""
_LONG: Final = re.compile(r"-?[0-9]{1,20}")
_OMITTED_BY_PROTOBUF: Final = ("", "0", "false")


class SimilarKeys:
    def __init__(self, value: Any) -> None:
        self._texts = list(_texts(value))
        self._words = [word for text in self._texts for word in _WORD.findall(_encoded(_normalized(text)))[-1:]]
        self._given = {name for name in value if value[name] is not None} if isinstance(value, dict) else set()
        self._names = [_encoded(f'"{name}"') for name in value] if isinstance(value, dict) else []

    def may_include_json(self, key: bytes) -> bool:
        matches = sum(word in key for word in self._words)
        has_fewer_fields = matches and not all(name in key for name in self._names)
        return matches == len(self._words) or bool(has_fewer_fields) or _RESPELLED.search(key) is not None

    def binary_filter(self, shape: KeyShape) -> Callable[[bytes], object]:
        """Returns a test that is false only for the contents of Avro or Protobuf keys that are not similar."""
        texts = self._texts
        if shape.encoding is KeyEncoding.PROTOBUF:
            texts = [text for text in texts if text not in _OMITTED_BY_PROTOBUF]
        opaque = [field for field in shape.fields if not field.is_literal]
        is_protobuf = shape.encoding is KeyEncoding.PROTOBUF  # a key with fewer values is simply another key
        required = sum(
            field.is_literal and (is_protobuf or not field.has_default or field.name in self._given)
            for field in shape.fields
        )
        needed = min(len(texts) - len(opaque), max(required, 1))
        if needed <= 0 or any(field.kind.startswith(("struct", "array", "map", "type")) for field in opaque):
            return lambda content: True
        patterns = [b"|".join(map(re.escape, _binary_spellings(text))) for text in texts]
        if needed == 1:
            return re.compile(b"|".join(patterns)).search
        searches = [re.compile(pattern).search for pattern in patterns]
        return lambda content: sum(search(content) is not None for search in searches) >= needed

    def include(self, key: KeyContent) -> bool:
        """Returns True if one of the two keys has all values of the other."""

        def counted(texts: Iterator[str] | list[str]) -> Counter[str]:
            if key.shape.encoding is KeyEncoding.PROTOBUF:
                texts = [text for text in texts if text not in _OMITTED_BY_PROTOBUF]
            has_times = any(field.digits for field in key.shape.fields)
            return Counter(_normalized(text).rstrip("0" if has_times else "") for text in texts)

        wanted = counted(self._texts)
        stored = (counted(_texts(value)) for value in (key.value, key.displayed))
        return any(
            values == wanted or (values and wanted and (values < wanted or wanted < values)) for values in stored
        )


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _texts(inner)
    elif value is not None:
        yield value if isinstance(value, str) else write_json(value)


def _normalized(text: str) -> str:
    return str(shortest_decimal(text))


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def _binary_spellings(text: str) -> Iterator[bytes]:
    """Yields a value as a string, as a UUID, and as the varints of Avro and Protobuf."""
    yield _encoded(text)
    yield _encoded(text.lower())
    if _LONG.fullmatch(_normalized(text)):
        number = int(_normalized(text))
        unsigned = number % (1 << 64)
        for signed in (number, (unsigned >> 1) ^ -(unsigned & 1)):  # the second has `unsigned` as its zigzag code
            if -(1 << 63) <= signed < 1 << 63:
                varint = bytearray()
                write_long(signed, varint)
                yield bytes(varint)
