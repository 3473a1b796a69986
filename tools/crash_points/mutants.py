"""Bugs to plant, most of which released versions had. Each names the operation and the crash that reveal it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from tools.crash_points.sweep import CrashKind, CrashPoint, sweep
from tools.simulate.planting import Mutant, planted


@dataclass(frozen=True, slots=True)
class CrashMutant:
    bug: Mutant
    operation: str
    kind: CrashKind

    def first_catch(self, seeds: range) -> tuple[int, CrashPoint] | None:
        """Returns the first seed and crash point that fail with the bug."""
        with planted(self.bug):
            for seed in seeds:
                for point in sweep(self.operation, seed, self.kind, again=False):
                    if point.problem:
                        return seed, point
        return None


CRASH_MUTANTS: Final = (
    CrashMutant(
        Mutant(
            "a truncation does not reach the file",
            "sprawl.storage.log.truncation:Truncation._truncate",
            "await self._state.disk.run(truncate_file)",
            "pass",
        ),
        "truncation",
        CrashKind.KILL,
    ),
    CrashMutant(
        Mutant(
            "the checkpoint stays in a segment that compaction replaces",
            "sprawl.storage.log.segment_replacement:SegmentReplacement._prepare",
            "self._move_checkpoint_to(run[-1].next_offset)",
            "pass",
            also=Mutant("", "sprawl.storage.log.recovery:_matches_segment", "if next_segment is None:", "if True:"),
        ),
        "compaction",
        CrashKind.POWER_FAILURE,
    ),
    CrashMutant(
        Mutant(
            "a replay believes a frame that was cut short",
            "sprawl.storage.wal.write_ahead_frames:read_wal_segments",
            "data[expected - SALT_BYTES : expected] == name.salt",
            "True",
            also=Mutant(
                "",
                "sprawl.storage.log.write_ahead:WriteAheadLog._on_write_error",
                "wal_segment.has_ended = True\n    self._rotation_requested.set()",
                "pass",
            ),
        ),
        "quota",
        CrashKind.KILL,
    ),
    CrashMutant(
        Mutant(
            "a checkpoint outlives the aborted transactions below it",
            "sprawl.storage.log.recovery:recover",
            "index.invalidate_checkpoint(start.checkpoint)",
            "pass",
        ),
        "restored-segment",
        CrashKind.KILL,
    ),
)
