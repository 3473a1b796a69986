"""Stores the latest result of each trial. A failure replaces an earlier success."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

RESULTS: Final = Path(__file__).with_name("results.json")


class TrialResult(msgspec.Struct, frozen=True, omit_defaults=True):
    passed: bool
    summary: str
    commit: str
    day: str
    command: str
    release: str
    """The version of the checkout. A row is due once for each."""
    seconds: int | None = None


def stored_results(path: Path = RESULTS) -> dict[str, TrialResult]:
    return msgspec.json.decode(path.read_bytes(), type=dict[str, TrialResult])


def store_result(name: str, result: TrialResult, path: Path = RESULTS) -> None:
    """Replaces the file atomically, so that an interruption loses no earlier result."""
    encoded = msgspec.json.encode(stored_results(path) | {name: result}, order="deterministic")
    unfinished = path.with_suffix(".unfinished")
    unfinished.write_bytes(msgspec.json.format(encoded) + b"\n")
    unfinished.replace(path)
