"""Makes inputs for a parser without a fuzzing library: valid ones, changed in a few places.

An input that is refused at a new line is kept, and changed further. All follows from the seed.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from random import Random
from typing import Final

BOUNDARIES: Final = (
    b"\0",
    b"\x7f",
    b"\x80",
    b"\xff",
    b"\xff\xff\xff\xff\x0f",  # the largest varint
    b"\xff\xff\xff\xff\x7f",  # one too large
    b"\x80\x80\x80\x80\x80\x80",
    b"\x7f\xff",
    b"\x80\0",
    b"\x7f\xff\xff\xff",
    b"\x80\0\0\0",
    b"\0\0\0\x01",
    b"\xff\xff\xff\xff",
)
"""Numbers at which lengths go wrong."""
WORDS: Final = (
    *(b"0", b"-1", b"1e999", b"-1e999", b"NaN", b"1.5", b"9" * 20, b"9" * 5000, b"4294967296", b"true", b"null"),
    *(b"{}", b"[]", b'""', b'"a"', b'"\\ud800"', b'"\\u0000"', b"[" * 10_000, b'{"a":' * 10_000),
)
"""Values at which readers of text go wrong."""
_WORD: Final = re.compile(rb'"[^"]*"|[A-Za-z0-9.+-]+')
_MAX_KEPT: Final = 200


class Mutator:
    def __init__(self, sample: Callable[[Random], bytes], rng: Random) -> None:
        self._sample = sample
        self._rng = rng
        self._kept: list[bytes] = []

    def next(self) -> bytes:
        fresh = not self._kept or self._rng.random() < 0.7
        return changed(self._rng, self._sample(self._rng) if fresh else self._rng.choice(self._kept))

    def keep(self, data: bytes) -> None:
        if len(self._kept) < _MAX_KEPT and len(data) < 10_000:
            self._kept.append(data)


def changed(rng: Random, data: bytes) -> bytes:
    """Returns bytes near `data`, or `data` itself now and then."""
    out = bytearray(data)
    for _ in range(rng.choice((0, 1, 1, 1, 2, 5))):
        at = rng.randrange(len(out) + 1)
        end = min(at + rng.choice((1, 2, 4, 8, 40)), len(out))
        match rng.randrange(7):
            case 0:
                if at < len(out):
                    out[at] ^= 1 << rng.randrange(8)
            case 1:
                del out[at:end]
            case 2:
                out[at:at] = out[at:end] * rng.choice((1, 3, 50))
            case 3:
                out[at:at] = rng.randbytes(rng.choice((1, 4, 30)))
            case 4:
                number = rng.choice(BOUNDARIES)
                out[at : at + len(number)] = number
            case 5:
                word = _WORD.search(out, at)
                if word is not None:
                    out[word.start() : word.end()] = rng.choice(WORDS)
            case _:
                del out[at:]
    return bytes(out)
