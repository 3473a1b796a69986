"""Changes of settings become records of the metadata."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.config.broker import BrokerConfig
from sprawl.quorum.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter
from sprawl.quorum.features import REGISTERED
from sprawl.quorum.image import BrokerImage, ConfigKind, MetadataImage
from sprawl.quorum.records import ConfigRecord
from sprawl.quorum.topic_changes import Ground, WantedTopic, create_topic
from sprawl_protocol.errors import ApiError
from sprawl_protocol.primitives import NO_ID
from tests.quorum.placed import at, placed
from tests.quorum.world import Spread


def test_blanks_around_a_value_are_not_kept() -> None:
    changes = [
        ConfigChange("share.isolation.level", ConfigOperation.SET, "read_committed "),
        ConfigChange("share.renew.acknowledge.enable", ConfigOperation.SET, " true"),
    ]
    records = alter(MetadataImage("c"), BrokerConfig(), ConfigTarget(ConfigKind.GROUP, "mails"), changes)
    assert [each.value for each in records if isinstance(each, ConfigRecord)] == ["read_committed", "true"]


@pytest.mark.parametrize(
    ("name", "value"), [("share.key.order.mode", "strict"), ("share.release.backoff.mode", "fixed")]
)
def test_no_group_gets_an_order_that_an_older_broker_would_ignore(name: str, value: str) -> None:
    brokers = {number: BrokerImage(number, (), None, 0, fenced=False, incarnation=NO_ID) for number in (1, 2)}
    brokers[1] = replace(brokers[1], features=REGISTERED)
    image, target = MetadataImage("c", brokers=brokers), ConfigTarget(ConfigKind.GROUP, "mails")
    with pytest.raises(ApiError, match=f"Broker 2 runs an older version, which would ignore {name}"):
        alter(image, BrokerConfig(), target, [ConfigChange(name, ConfigOperation.SET, value)])
    assert alter(image, BrokerConfig(), target, [ConfigChange(name, ConfigOperation.SET, "off")])
    upgraded = replace(image, brokers={1: brokers[1]})
    assert alter(upgraded, BrokerConfig(), target, [ConfigChange(name, ConfigOperation.SET, value)])


@pytest.mark.parametrize("creates", [True, False])
def test_no_topic_gets_a_setting_at_which_a_broker_of_the_first_version_would_stop(creates: bool) -> None:
    def changed(name: str, levels: tuple[int, int]) -> bool:
        old = {"metadata.version": levels}
        brokers = {number: replace(each, features=old) for number, each in placed().brokers.items()}
        image = replace(placed(at([1, 2], 1, [1, 2])), brokers=brokers)
        if creates:
            wanted = WantedTopic("new", configs={name: "86400000"})
            return bool(create_topic(Ground(image, BrokerConfig(), Spread()), wanted, UUID(int=8)))
        change = ConfigChange(name, ConfigOperation.SET, "86400000")
        return bool(alter(image, BrokerConfig(), ConfigTarget(ConfigKind.TOPIC, "t"), [change]))

    assert changed("retention.ms", (25, 29))
    assert changed("sprawl.table.retention.ms", REGISTERED["metadata.version"])
    with pytest.raises(ApiError, match="runs an older version that cannot read this change: upgrade it"):
        changed("sprawl.table.retention.ms", (25, 29))
