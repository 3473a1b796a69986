"""Limits the lines that a plan lists."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

_MAX_DETAILS: Final = 200


def limited(lines: Sequence[str]) -> Sequence[str]:
    if len(lines) <= _MAX_DETAILS:
        return lines
    return [*lines[:_MAX_DETAILS], f"and {len(lines) - _MAX_DETAILS:,} more"]
