"""Bugs of delay topics."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.mutants.worlds import FAILOVERS, OF_COORDINATORS, SMALL
from tools.simulate.planting import Mutant

_DELAYS: Final = {**SMALL, "workloads": ("records", "delays")}
_COPIER: Final = "sprawl.features.delays.copy_producer:CopyProducer"
_SLOW_COPIER: Final = Mutant(
    "",
    f"{_COPIER}.commit",
    "await self._with_retries(self._end)",
    "from asyncio import shield\n"
    "    async def late(): await sleep(3); await self._with_retries(self._end)\n"
    "    await shield(late())",
)
"""Delays a copier's commit, so that it often arrives after a new leader has started."""

MUTANTS: Final = (
    Mutant(
        "delayed-record-skipped-because-it-is-overdue",
        "sprawl.features.delays.copy_plan:CopyPlan.learn",
        "elif record.offset >= progress.read:",
        "elif record.offset < 0:",
        world=_DELAYS,
    ),
    Mutant(
        "progress-of-delays-outside-of-the-transaction",
        f"{_COPIER}.commit",
        "await self._with_retries(self._end)",
        "await self._with_retries(self._end); await self._commit_progress(self.stored); await self._end()",
        kinds=OF_COORDINATORS,
        world=_DELAYS,
        also=Mutant(
            "",
            f"{_COPIER}.store",
            "await self._with_retries(partial(self._commit_progress, progress))",
            "self.stored = progress",
        ),
    ),
    Mutant(
        "copier-of-delays-not-fenced",
        f"{_COPIER}.__init__",
        "{source.id}-{partition}",
        "{source.id}-{partition}-{dependencies.quorum.node_id}",
        kinds=(FaultKind.SPLIT,),
        world={**FAILOVERS, "workloads": ("records", "delays")},
        also=Mutant("", f"{_COPIER}._progress", "require_stable=True", "require_stable=False", also=_SLOW_COPIER),
    ),
)
