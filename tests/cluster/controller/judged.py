"""Puts settings through the gate of topics, on a cluster without other topics."""

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller.topic_rules.gate import admit
from sprawl.cluster.controller.topic_rules.outcome import Actor, CandidateTopic
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage
from sprawl.cluster.metadata.own_settings import OwnTopicSettings


def judge(settings, broker=None, *, before=None, name="orders", features=REGISTERED, by=Actor.CLIENT):
    """`before` has the settings of an existing topic. Broker 2 registers with `features`."""
    image = MetadataImage("c", brokers={2: BrokerImage(2, (), None, 0, False, None, features=features)})
    empty = CandidateTopic.new(image, broker or BrokerConfig(), name, 1, 1, OwnTopicSettings.parse({}))
    return admit(None if before is None else empty.changed(before), empty.changed(settings), by)
