"""Lists the copies that Sprawl itself makes of a topic's records. It does no I/O.

Erasure and its check, purges, masks and ACLs all follow `copies_of`, so a feature that copies records adds its kind
here. Copies in other topics are found by settings, so that commands and brokers get the same list.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.contract.stored_keys import CopyKind
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.own_settings import TAKES_DEAD_LETTERS, OwnTopicSettings, topics_that_set

COPY_SETTINGS: Final = (DELIVER_TO, TAKES_DEAD_LETTERS)
"""The settings that make a topic hold records of other topics."""
OWN_COPIES: Final = (CopyKind.REPLICAS, CopyKind.TIER, CopyKind.TABLE, CopyKind.SET_ASIDE)


@dataclass(frozen=True, slots=True)
class TopicCopy:
    kind: CopyKind
    topic: str
    """The topic that stores the copy. A copy in another topic has that topic's `OWN_COPIES` in turn."""


def copies_of(name: str, holders: Mapping[str, OwnTopicSettings]) -> list[TopicCopy]:
    """Returns the copies of a topic, whether it exists or not. `holders` are the topics with `COPY_SETTINGS`.

    Every dead-letter topic counts, because a group may have changed its settings or subscriptions since it wrote there.
    """
    delay_topics = sorted(holder for holder, own in holders.items() if own.delivers_to == name)
    queues = {holder for holder, own in holders.items() if own.takes_dead_letters}
    queues |= {holders[queue].delivers_to for queue in queues}
    return [
        *(TopicCopy(CopyKind.DELAY_TOPIC, holder) for holder in delay_topics),
        *(TopicCopy(kind, name) for kind in OWN_COPIES),
        *(TopicCopy(CopyKind.DEAD_LETTERS, queue) for queue in sorted(queues - {"", name, *delay_topics})),
    ]


def copy_holders(image: MetadataImage) -> dict[str, OwnTopicSettings]:
    return {topic.name: own for key in COPY_SETTINGS for topic, own in topics_that_set(image, key)}


def may_have_other_holders(before: MetadataImage, after: MetadataImage) -> bool:
    return before.configs.get(ConfigKind.TOPIC) is not after.configs.get(ConfigKind.TOPIC)


def delay_targets(holders: Mapping[str, OwnTopicSettings]) -> dict[str, str]:
    """Returns the target of each delay topic, whose ACLs and masks also apply to the delay topic.

    This inverts `copies_of` for all topics at once. Dead letters name their origin in each record instead.
    """
    return {holder: own.delivers_to for holder, own in holders.items() if own.delivers_to}
