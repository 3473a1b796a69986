"""Realistic bugs to plant, in one module per subject. A bug that no run catches shows a gap in the simulation.

Each bug quotes the code that it replaces. `make check` reports it if that code changes.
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
    network,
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
    *network.MUTANTS,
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
