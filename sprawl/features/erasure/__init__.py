"""Erases a key from a compacted topic, and verifies the erasure by searching every file and object of the topic.

`operations.py` writes the tombstones and assembles the result. `cluster_search.py` coordinates the search.
`set_aside.py` removes the key from the copies that compaction never reaches.
"""

from typing import Final

from sprawl.base.contract.manifests import FeatureManifest

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:ErasureFeature",
    requires=("sprawl.features.tables",),
    routes=(f"{__name__}.routes:ErasureRoutes",),
    verbs={"topic": f"{__name__}.commands"},
)
