"""Bugs as people make them, in one module for each subject. A bug that no world catches is a hole in the simulation.

A mutant names the words of the program that it changes. Write it anew when these change.
"""

from typing import Final

from tools.simulate.mutants import (
    bucket,
    damage,
    delays,
    diskless,
    elections,
    erasure,
    flow,
    gaps,
    groups,
    handovers,
    links,
    machines,
    operators,
    pages,
    quorum,
    replication,
    rotations,
    routing,
    scaling,
    schemas,
    storage,
    transactions,
)

MUTANTS: Final = (
    *bucket.MUTANTS,
    *damage.MUTANTS,
    *delays.MUTANTS,
    *diskless.MUTANTS,
    *elections.MUTANTS,
    *erasure.MUTANTS,
    *flow.MUTANTS,
    *gaps.MUTANTS,
    *groups.MUTANTS,
    *handovers.MUTANTS,
    *links.MUTANTS,
    *machines.MUTANTS,
    *operators.MUTANTS,
    *pages.MUTANTS,
    *quorum.MUTANTS,
    *replication.MUTANTS,
    *rotations.MUTANTS,
    *routing.MUTANTS,
    *scaling.MUTANTS,
    *schemas.MUTANTS,
    *storage.MUTANTS,
    *transactions.MUTANTS,
)
