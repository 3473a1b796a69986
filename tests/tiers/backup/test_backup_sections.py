"""A section of the backup that cannot be replaced keeps no other from being written."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.tiers.backup.backup import FutureBackup
from sprawl.tiers.objects.errors import StoreError, StoreUnavailable, Unsupported
from sprawl.tiers.upload.backups import Backups


class Sections(Backups):
    """Sections are the errors that their writing raises; None if it succeeds."""

    def __init__(self, *sections: Exception | None) -> None:
        self.sections = sections
        self.tried = 0
        self._own_section = "node-1"

    def _pending_sections(self, existing_keys: Any) -> Any:
        return (SimpleNamespace(name=f"tier-{index}", error=error) for index, error in enumerate(self.sections))

    async def _write(self, due: Any) -> None:
        self.tried += 1
        if due.error is not None:
            raise due.error


async def test_the_other_sections_are_written() -> None:
    backups = Sections(None, FutureBackup("newer"), Unsupported("archived"), None)
    with pytest.raises(FutureBackup):
        await backups._write_all((), topics_only=False)
    assert backups.tried == 4


async def test_a_store_that_is_away_is_not_asked_for_each_section() -> None:
    backups = Sections(None, StoreUnavailable("away"), None)
    with pytest.raises(StoreError):
        await backups._write_all((), topics_only=False)
    assert backups.tried == 2
