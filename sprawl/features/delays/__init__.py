"""Delay topics, which hold records until they are due and then deliver them to a target topic.

The leader of each partition runs a copier. Start with `copy_plan.py`, which decides what to copy.
"""

from typing import Final

from sprawl.base.contract.manifests import FeatureManifest

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:DelaysFeature",
    routes=(f"{__name__}.routes:DelayRoutes",),
    alerts=f"{__name__}.alerts",
    verbs={"topic": f"{__name__}.commands"},
)
