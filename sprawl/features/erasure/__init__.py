"""Erases a key from a topic and all its copies, and verifies that by searching every file and object.

`operations.py` writes the tombstones and assembles the result. `cluster_search.py` coordinates the brokers' steps.
`removal.py`, `table_search.py` and `set_aside.py` remove the values.
"""

from typing import Final

from sprawl.base.contract.manifests import FeatureManifest

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:ErasureFeature",
    requires=("sprawl.features.tables",),
    routes=(f"{__name__}.routes:ErasureRoutes",),
    verbs={"topic": f"{__name__}.commands"},
)
