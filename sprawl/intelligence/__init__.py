"""Measures and forecasts the cluster's load, and rebalances it before brokers are overloaded.

`load` measures traffic, `forecast` predicts it with LightGBM, and `hotspots` reports the busiest partitions. `balancer`
plans moves, and `scaling` recommends the number of brokers. Start with `load_monitor.py`. This package is an optional
feature, with the same layout as those in `sprawl.features`.
"""

from typing import Final

from sprawl.base.contract.manifests import CommandEntry, FeatureManifest, HelpSection

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:IntelligenceFeature",
    routes=(
        f"{__name__}.balancer_routes:BalancerRoutes",
        f"{__name__}.balancer_routes:ForecastRoutes",
        f"{__name__}.hotspot_routes:HotspotRoutes",
    ),
    alerts=f"{__name__}.alerts",
    commands=(
        CommandEntry(
            "hotspots",
            f"{__name__}.hotspot_commands",
            HelpSection.MONITORING,
            "Show current and predicted hot partitions.",
            has_verbs=False,
        ),
        CommandEntry(
            "balancer",
            f"{__name__}.balancer_commands",
            HelpSection.CLUSTER,
            "Plan and approve moves that balance the load.",
        ),
    ),
    verbs={"partition": f"{__name__}.partition_commands"},
)
