"""One record of a batch. This module is not compiled, so that the class can have subclasses."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from sprawl_protocol.primitives import Buffer

NAME_ERRORS: Final = "surrogateescape"
"""Header keys should be UTF-8, but invalid ones are preserved, because Kafka accepts them too."""


@dataclass(slots=True)
class Record:
    offset: int
    timestamp: int
    """Milliseconds since the epoch; -1 for none."""
    key: Buffer | None
    value: Buffer | None
    headers: list[tuple[str, Buffer | None]] = field(default_factory=list)
