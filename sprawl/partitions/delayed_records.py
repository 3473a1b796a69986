"""Reads when the records of a delay topic are due.

The last header `deliverAt` or `deliverAfter` of a record decides: milliseconds since 1970, or since the record's
timestamp. So an application may send a record that it received again, with a new header behind the old one. Records
without either are due after `sprawl.deliver.after.ms`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.config.delays import LONGEST_DELAY_MS
from sprawl_protocol.contents import read_varint
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.produced import RecordsRefused
from sprawl_protocol.records import BatchHeader, read_record_headers

AT: Final = "deliverAt"
AFTER: Final = "deliverAfter"
_EARLIEST_MS: Final = 100_000_000_000
_LATEST_MS: Final = 100_000_000_000_000
"""Smaller and larger numbers are seconds or microseconds by mistake. They would be in 1973, and in the year 5138."""
_DIGITS: Final = 15
_USUAL_DIGITS: Final = 13
_ZERO: Final = ord("0")
_ONLY_AT: Final = b"\x02\x12deliverAt" + bytes((2 * _USUAL_DIGITS,))
"""Headers of a record that has only this one, up to its value."""


class WrongDelayError(ValueError):
    """A header that does not say when its record is due."""


def due_time(headers: Sequence[tuple[str, Buffer | None]], timestamp: int, after_ms: int) -> int:
    """Returns the time in milliseconds since 1970. Raises `WrongDelayError`."""
    for name, value in reversed(headers):
        if name == AT:
            due_ms = _number(name, value)
            if due_ms and not _EARLIEST_MS <= due_ms <= _LATEST_MS:
                raise WrongDelayError(f"{name}={due_ms} is not in milliseconds since 1970")
            return due_ms or max(timestamp, 0)  # a copy with the time 0 would be too old for the target's retention
        if name == AFTER:
            after_ms = _number(name, value)
            if after_ms > LONGEST_DELAY_MS:
                raise WrongDelayError(f"{name}={after_ms} is above the longest delay of {LONGEST_DELAY_MS} ms")
            break
    if timestamp < 0 and after_ms:
        raise WrongDelayError("the record has no timestamp from which its delay counts")
    return max(timestamp, 0) + after_ms


def _number(name: str, value: Buffer | None) -> int:
    text = bytes(value or b"")
    if not text.isdigit() or len(text) > _DIGITS:
        raise WrongDelayError(f"{name} must be a number of milliseconds in decimal digits, not {text[:40]!r}")
    return int(text)


def delayed_records(content: bytes, header: BatchHeader, after_ms: int) -> Iterator[tuple[int, int, bytes]]:
    """Yields offset, due time, and the rest of each record of a batch: key, value and headers as they are there.

    A record with a wrong header is due at once, because an import may have written it. Raises `ProtocolError`."""
    for offset, timestamp, at, headers_at, end in _places(content, header):
        try:
            due_ms = _due_time(content, headers_at, end, timestamp, after_ms)
        except WrongDelayError:
            due_ms = max(timestamp, 0)
        yield offset, due_ms, content[at:end]


def check_delays(content: Buffer, header: BatchHeader, after_ms: int) -> None:
    """Raises `RecordsRefused` if a producer's record has a wrong header."""
    content, wrong, reason = bytes(content), list[int](), ""
    for index, (_, timestamp, _, headers_at, end) in enumerate(_places(content, header)):
        try:
            _due_time(content, headers_at, end, timestamp, after_ms)
        except WrongDelayError as problem:
            reason = reason or f"record {index} of the batch: {problem}"
            wrong.append(index)
    if wrong:
        raise RecordsRefused(ErrorCode.INVALID_RECORD, reason, tuple(wrong))


def _due_time(content: bytes, headers_at: int, end: int, timestamp: int, after_ms: int) -> int:
    """Raises `WrongDelayError`."""
    if not content[headers_at]:
        return due_time((), timestamp, after_ms)
    value_at = headers_at + len(_ONLY_AT)
    if value_at + _USUAL_DIGITS == end and content.startswith(_ONLY_AT, headers_at):  # saves half of the time
        text = content[value_at:end]
        if text.isdigit() and text[0] != _ZERO:
            return int(text)
    return due_time(read_record_headers(memoryview(content), headers_at, end)[0], timestamp, after_ms)


def _places(content: bytes, header: BatchHeader) -> Iterator[tuple[int, int, int, int, int]]:
    """Yields offset and timestamp of each record, and the places of its key, its headers and its end."""
    at = 0
    try:
        for _ in range(header.record_count):
            size, at = read_varint(content, at)
            end = at + size
            time, at = read_varint(content, at + 1)
            offset, key_at = read_varint(content, at)
            size, at = read_varint(content, key_at)
            size, at = read_varint(content, at + max(size, 0))
            yield header.base_offset + offset, header.base_timestamp + time, key_at, at + max(size, 0), end
            at = end
    except IndexError:
        raise ProtocolError("a batch that ends within a record") from None
