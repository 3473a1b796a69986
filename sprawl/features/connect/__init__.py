"""Shows, controls and monitors the connectors of the Kafka Connect cluster at `sprawl.connect.url`.

Start with `feature.py`. Connect's data formats are in `records/schemas/connect.py`.
"""

from typing import Final

from sprawl.base.contract.manifests import FeatureManifest

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:ConnectFeature",
    routes=(f"{__name__}.routes:ConnectorRoutes",),
    alerts=f"{__name__}.alerts",
)
