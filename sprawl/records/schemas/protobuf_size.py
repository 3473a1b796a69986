"""Measures a Protobuf message before it is parsed, because an empty message of two bytes becomes all its fields."""

from __future__ import annotations

from typing import Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor

from sprawl.records.schemas.decoded_size import ITEM_BYTES, LARGEST_DECODED, TooManyValues, object_size

_VARINT, _FIXED64, _DELIMITED, _GROUP, _FIXED32 = 0, 1, 2, 3, 5
"""Wire types."""
_PACKED_BYTES: Final = {
    **dict.fromkeys((FieldDescriptor.TYPE_DOUBLE, FieldDescriptor.TYPE_FIXED64, FieldDescriptor.TYPE_SFIXED64), 8),
    **dict.fromkeys((FieldDescriptor.TYPE_FLOAT, FieldDescriptor.TYPE_FIXED32, FieldDescriptor.TYPE_SFIXED32), 4),
}
_TEXTS: Final = (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES)
_ANY_VALUE: Final = "google.protobuf.Any.value"


class ProtobufSizes:
    def __init__(self, kinds: list[Descriptor]) -> None:
        """Computes the decoded size of each message type that is reachable from `kinds`."""
        self._sizes: dict[str, int] = {}
        while kinds:
            kind = kinds.pop()
            if kind.full_name not in self._sizes:
                self._sizes[kind.full_name] = object_size(field.name for field in kind.fields)
                kinds += [field.message_type for field in kind.fields if field.message_type is not None]
        self._max_by_byte = max([2 * ITEM_BYTES, *self._sizes.values()]) // 2

    def check(self, kind: Descriptor, data: bytes) -> None:
        """Estimates a message's decoded size, and raises `TooManyValues` if it is too large.

        Invalid data is left to the parser.
        """
        if len(data) * self._max_by_byte <= LARGEST_DECODED:
            return
        room = LARGEST_DECODED
        open_messages = [(kind, len(data))]
        at = 0
        while at < len(data) and room >= 0:
            while at >= open_messages[-1][1]:
                open_messages.pop()
            tag, at = _varint(data, at)
            wire_type = tag & 7
            room -= 2 * self._max_by_byte if wire_type == _GROUP else ITEM_BYTES
            if wire_type == _VARINT:
                _, at = _varint(data, at)
            elif wire_type in (_FIXED32, _FIXED64):
                at += 4 if wire_type == _FIXED32 else 8
            elif wire_type == _DELIMITED:
                size, at = _varint(data, at)
                field = open_messages[-1][0].fields_by_number.get(tag >> 3 & 0x1FFFFFFF)
                if field is not None and field.message_type is not None:
                    room -= self._sizes[field.message_type.full_name]
                    open_messages.append((field.message_type, at + size))
                else:
                    room -= 0 if field is None else self._content_size(field, size)
                    at += size
        if room < 0:
            raise TooManyValues

    def _content_size(self, field: FieldDescriptor, size: int) -> int:
        if field.full_name == _ANY_VALUE:
            return size * self._max_by_byte
        return 0 if field.type in _TEXTS else ITEM_BYTES * size // _PACKED_BYTES.get(field.type, 1)


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns a varint and its end position, which is the end of the data if it is truncated or too long."""
    number = 0
    for place, byte in enumerate(data[at : at + 10]):
        number |= (byte & 0x7F) << 7 * place
        if byte < 0x80:
            return number, at + place + 1
    return 0, len(data)
