"""Cluster links, which mirror topics of another Kafka cluster at the same offsets.

The active controller watches the source's topics (`watcher.py`), and the leader of each mirror partition fetches its
records (`fetcher.py`). Start with `mirror_steps.py` and `changes.py`, which make the decisions.
"""

from typing import Final

from sprawl.base.contract.manifests import CommandEntry, FeatureManifest, HelpSection

MANIFEST: Final = FeatureManifest(
    wiring=f"{__name__}.feature:LinksFeature",
    routes=(f"{__name__}.routes:LinkRoutes",),
    alerts=f"{__name__}.alerts",
    commands=(
        CommandEntry(
            "link", f"{__name__}.commands", HelpSection.DATA, "Mirror topics from another Kafka cluster, and migrate."
        ),
    ),
    file_checks={"sprawl.follow.config": f"{__name__}.client_file:link_settings_of"},
)
