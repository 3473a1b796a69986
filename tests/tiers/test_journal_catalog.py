"""The places of diskless partitions' newest records, as the journal asks for them."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock
from uuid import UUID

from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.journal_catalog import JournalCatalog
from tools.simulated_runtime import Simulation


def test_a_deleted_topic_needs_no_journal() -> None:
    """Only the leader of its records in `__sprawl_tier` forgets the topic."""
    catalogs = Catalogs()
    for topic, section in (1, "1-1-aa/1"), (2, "2-2-bb/1"):
        catalogs.apply(TierRecord(RecordKind.JOURNAL, UUID(int=topic), 0, 0, 1, 0, f"{topic}", section=section))
    tier: Any = SimpleNamespace(leads=lambda _: True, read_since=lambda *_: True, catch_up_seconds=1.0)
    usable = asyncio.Event()
    usable.set()
    with Simulation(1) as world:
        catalog = JournalCatalog(1, tier, catalogs, world.driver.runtime, lambda *_: None, usable)  # type: ignore[arg-type, return-value]
        assert world.run(catalog.named_journals(lambda key: key[0].int == 1), limit=10) == {"1-1-aa"}


def test_a_new_leader_knows_all_that_its_predecessor_wrote_and_voids_the_rest() -> None:
    key, catalogs = (UUID(int=1), 0), Catalogs()
    section = TierRecord(RecordKind.JOURNAL, *key, 3, 1, 0, "1", section="1-1-aa/1")
    deletion = TierRecord(RecordKind.START, *key, 3, 1, 0, "2", offset=7)

    async def write(record: TierRecord) -> str | None:
        """Reads the predecessor's record, which this node did not know yet, before its own."""
        catalogs.apply(section)
        return catalogs[key].apply(record)

    tier: Any = SimpleNamespace(write=write)
    usable = asyncio.Event()
    usable.set()
    with Simulation(1) as world:
        catalog = JournalCatalog(2, tier, catalogs, world.driver.runtime, lambda *_: AsyncMock(), usable)
        standing = world.run(catalog.claim(key, 4), limit=10)
    assert standing.section == "1-1-aa/1"
    assert catalogs[key].apply(deletion) is not None
