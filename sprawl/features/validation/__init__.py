"""Rejects produced records that violate the schema rules of their topic (`base/config/validation.py`).

Start with `validator.py`. `subjects.py` resolves schema IDs in the registry, `inspection.py` checks each record, and
`leading_ids.py` extracts the IDs of a whole batch quickly. `refusals.py` keeps recent errors for operators.
"""

from typing import Final

from sprawl.base.contract.manifests import FeatureManifest

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:ValidationFeature",
    routes=(f"{__name__}.routes:SchemaRefusalRoutes",),
)
