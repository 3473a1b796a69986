"""The output of commands that work with local files: profiles, imports and tables."""

from __future__ import annotations

from msgspec import Struct, field


class ListedProfile(Struct):
    name: str
    bootstrap: str | None
    protocol: str
    mechanism: str | None
    current: bool


class WrittenTable(Struct):
    topic: str
    rows: int
    invalid: int
    files: int


class ImportedPartition(Struct):
    topic: str
    partition: int
    state: str
    first: int
    end: int
    records: int
    bytes: int
    aborted: int
    undecided: int
    high_watermark: int | None
    newest_ms: int | None
    damage: str | None
    source: str = field(name="from")
