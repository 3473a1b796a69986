"""Bugs of the schema registry."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.mutants.worlds import FAILOVERS, OF_LEADERS, SMALL
from tools.simulate.planting import Mutant

_SCHEMAS: Final = {**SMALL, "workloads": ("records", "schemas")}

MUTANTS: Final = (
    Mutant(
        "schema-acknowledged-before-its-commit",
        "sprawl.registry.leader:SchemaLog.write",
        "await self._topic.put(_ONLY, pairs, self._topic.leader_epoch(_ONLY)).wait()",
        "self._topic.put(_ONLY, pairs, self._topic.leader_epoch(_ONLY))",
        kinds=(FaultKind.SPLIT,),
        world={**FAILOVERS, "workloads": ("records", "schemas")},
    ),
    Mutant(
        "schema-id-chosen-without-the-last-records",
        "sprawl.registry.leader:SchemaLog.write",
        "self._next != self._topic.end_offset(_ONLY)",
        "False",
        kinds=OF_LEADERS,
        world=_SCHEMAS,
    ),
)
