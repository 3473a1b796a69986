"""Bugs of diskless topics."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.mutants.worlds import FAILOVERS, SMALL
from tools.simulate.planting import Mutant

_DISKLESS: Final = {**SMALL, "partitions": 3, "diskless": True}
_TAKEOVERS: Final = {**FAILOVERS, "workloads": ("records",), "diskless": True}
_OF_MOVES: Final = (FaultKind.MOVES, FaultKind.KILL)
_SHORT_JOURNALS: Final = Mutant("", "sprawl.tiers.diskless.writer:JournalWriter._keep", ">= _TOGETHER", ">= 2")
"""A node deletes its objects in small groups, and so more often."""
_SLOW_SEALERS: Final = Mutant(
    "",
    "sprawl.tiers.diskless.tails:seal",
    "number = await _probable_end(",
    "await asyncio.sleep(6); number = await _probable_end(",
    also=Mutant(
        "",
        "sprawl.tiers.diskless.partitions:DisklessPartitions._will_leave",
        "return owner is not None and",
        "return False and",
        also=Mutant(
            "",
            "sprawl.tiers.diskless.partitions:DisklessPartitions._leave",
            "until = await writer.settled()",
            "return; until = 0",
            also=_SHORT_JOURNALS,
        ),
    ),
)
"""A harmless change, with which new leaders slowly seal the journals of nodes that are alive."""
_OFTEN_SWEPT: Final = Mutant(
    "",
    "sprawl.tiers.diskless.partitions:DisklessPartitions.sweep",
    "await sleep(self._sweep_seconds)",
    "await asyncio.sleep(1)",
    also=Mutant(
        "",
        "sprawl.tiers.diskless.tails:sweep",
        "now_ms - found.newest_ms < grace_ms",
        "now_ms - found.newest_ms < 1000",
    ),
)
_LATE_CATALOGS: Final = Mutant(
    "",
    "sprawl.tiers.catalog.topic:TierTopic._follow",
    "await client.find()",
    "await sleep(1); await client.find()",
)
_OF_JOURNALS: Final = (FaultKind.KILL, FaultKind.PAUSE, FaultKind.ELECT, FaultKind.STORE_BAD, FaultKind.ISOLATION)

MUTANTS: Final = (
    Mutant(
        "answer-before-the-object-is-stored",
        "sprawl.tiers.diskless.writer:JournalWriter._acknowledge",
        "if not await shielded(putting):",
        "if False:",
        kinds=(FaultKind.PAUSE,),
        world=_TAKEOVERS,
    ),
    Mutant(
        "takeover-without-a-seal",
        "sprawl.tiers.diskless.partitions:DisklessPartitions._seal",
        "end = await seal(self._store, journal)",
        "return await __import__('sprawl.tiers.diskless.tails', fromlist=['x'])"
        "._probable_end(self._store, journal, 0, 0)",
        kinds=(FaultKind.PAUSE,),
        world=_TAKEOVERS,
    ),
    Mutant(
        "seal-in-the-own-journal",
        "sprawl.tiers.diskless.partitions:DisklessPartitions._seal",
        "seal(self._store, journal)",
        "seal(self._store, self.writer.journal)",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "records-taken-before-the-tail-is-stored",
        "sprawl.tiers.diskless.tail_copy:TailCopy.finish",
        "await self._replica.until_durable()\n    if",
        "pass\n    if",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "journal-object-deleted-before-its-segment-is-finished",
        "sprawl.tiers.journal_catalog:JournalCatalog.needs",
        "return tail.section == section and",
        "return False and",
        kinds=(FaultKind.PAUSE,),
        world=_TAKEOVERS,
    ),
    Mutant(
        "producers-of-the-tail-forgotten",
        "sprawl.tiers.diskless.tail_copy:TailCopy.finish",
        "log = self._replica.log",
        "log = self._replica.log; log.producers.clear()",
        kinds=(FaultKind.ISOLATION,),
        world={**_TAKEOVERS, "pause": 0.01, "eager": False},
    ),
    Mutant(
        "tail-not-copied",
        "sprawl.tiers.diskless.partitions:DisklessPartitions._lead",
        "if standing.section:",
        "if False:",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "answers-before-those-of-earlier-objects",
        "sprawl.tiers.diskless.writer:JournalWriter._store_object",
        "self.latency = clock.monotonic() - began",
        "[each.log.flusher.stored(part.end_offset) for part, each in zip(wanted.header.parts, wanted.sections)]",
        kinds=(FaultKind.STORE_BAD,),
        world={**_TAKEOVERS, "rhythm": (2, 2.1), "pause": 0.05, "partitions": 1},
    ),
    Mutant(
        "object-put-again-under-the-next-number",
        "sprawl.tiers.diskless.writer:JournalWriter._put_soon",
        "self._store.put(key,",
        "self._store.put(key_of(self.journal, wanted.header.number + len(puts)),",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "any-object-taken-for-the-own",
        "sprawl.tiers.diskless.writer:JournalWriter._store_object",
        "own = await self._is_own(key, wanted)",
        "own = True",
        kinds=(FaultKind.PAUSE,),
        world=_TAKEOVERS,
    ),
    Mutant(
        "own-object-taken-for-a-seal",
        "sprawl.tiers.diskless.writer:JournalWriter._store_object",
        "own = await self._is_own(key, wanted)",
        "own = False",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "takeover-by-an-outdated-catalog",
        "sprawl.tiers.journal_catalog:JournalCatalog.claim",
        "await self._write(key, leader_epoch, RecordKind.CLAIM)",
        "pass",
        kinds=(FaultKind.MOVES,),
        world={**_TAKEOVERS, "rhythm": (0.5, 0.7), "partitions": 1},
        also=Mutant(
            "",
            "sprawl.tiers.catalog.catalog:Catalog._journal",
            "if record.replaces != self.tail.section:",
            "if False:",
        ),
        beside=_LATE_CATALOGS,
    ),
    Mutant(
        "clients-served-before-the-section-is-named",
        "sprawl.tiers.diskless.partitions:DisklessPartitions._lead",
        "await self._catalog.name_section(key, epoch, section.name, standing.section)",
        "asyncio.get_running_loop().call_later(3, self._spawn, "
        "self._catalog.name_section(key, epoch, section.name, standing.section), 'name')",
        kinds=(FaultKind.PAUSE,),
        world=_TAKEOVERS,
    ),
    Mutant(
        "start-not-read-after-a-seal",
        "sprawl.tiers.diskless.tails:seal",
        "if await first_number(store, journal) <= number:",
        "if True:",
        kinds=(FaultKind.MOVES,),
        world={
            **_TAKEOVERS,
            "rhythm": (0.5, 12),
            "partitions": 1,
            "seconds": 60,
            "settings": {"sprawl.tier.delete.grace.ms": "4000"},
        },
        beside=_SLOW_SEALERS,
        also=Mutant("", "sprawl.tiers.diskless.tails:_reject_loss", "if last > end and", "if False and"),
    ),
    Mutant(
        "journal-objects-deleted-before-start-is-raised",
        "sprawl.tiers.diskless.writer:JournalWriter.trim",
        "await raise_start(self._store, self.journal, gone[-1].end)",
        "pass",
        kinds=(FaultKind.PAUSE,),
        world=_TAKEOVERS,
        also=_SHORT_JOURNALS,
    ),
    Mutant(
        "seal-deleted-with-its-journal",
        "sprawl.tiers.diskless.tails:_sweep_journal",
        "rest = [key for key in rest if key != key_of(journal, end)]",
        "pass",
        kinds=(FaultKind.PAUSE,),
        world={**_TAKEOVERS, "rhythm": (20, 22)},
        also=_OFTEN_SWEPT,
    ),
    Mutant(
        "deleted-records-come-back",
        "sprawl.tiers.diskless.tail_copy:TailCopy.finish",
        "if self._standing.log_start > log.log_start_offset:",
        "if False:",
        kinds=_OF_MOVES,
        world={**_DISKLESS, "workloads": ("records", "trimmed")},
    ),
    Mutant(
        "restore-without-segments-that-are-newer-than-the-backup",
        "sprawl.tiers.restore.restorable:read_restorable",
        "find_later_segments(store, backup, segments)",
        "find_later_segments(store, backup, {})",
        story="restore",
        world={
            **_TAKEOVERS,
            "faults": (),
            "settings": {"sprawl.tier.backup.interval.ms": "60000", "sprawl.tier.backup.age.ms": "600000"},
        },
        beside=_SHORT_JOURNALS,
    ),
)
