"""Only new clusters move leaders by default, and a configured mode always wins."""

from __future__ import annotations

import pytest

from sprawl.base.config.balance import BALANCER_MODE
from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller.config_descriptions import describe_broker
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, MetadataImage
from sprawl.cluster.metadata.new_cluster_defaults import balancer_mode, initial_default_records
from sprawl.cluster.metadata.own_settings import setting_records
from sprawl.cluster.metadata.settings import ClusterSettings
from tests.cluster.controller.placed import then
from tests.cluster.metadata.pinned_images import IMAGE

NEW = then(IMAGE, initial_default_records())


@pytest.mark.parametrize(
    ("image", "static", "mode"),
    [
        (NEW, {}, "leaders"),
        (IMAGE, {}, "advise"),
        (NEW, {BALANCER_MODE: "advise"}, "advise"),
        (then(NEW, setting_records(ConfigKind.BROKER, CLUSTER_WIDE, {BALANCER_MODE: "off"})), {}, "off"),
    ],
    ids=["new", "upgraded", "static setting", "dynamic setting"],
)
def test_described_balancer_mode_matches_the_effective_mode(
    image: MetadataImage, static: dict[str, str], mode: str
) -> None:
    settings = ClusterSettings(BrokerConfig.of(static), 1)
    assert balancer_mode(settings.broker(image), image).value == mode
    (entry,) = (entry for entry in describe_broker(settings, image) if entry.name == BALANCER_MODE)
    assert entry.value == entry.origins[0].value == mode
