"""Rules for delay topics, whose records get to another topic when they are due. `sprawl/delays` delivers them.

A delay topic has as many partitions as its target, because a record keeps its partition. It keeps all records until
they are delivered, whatever their age is. The due times of its records never change.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from sprawl.config.delays import DELIVER_AFTER, DELIVER_TO, target_of
from sprawl.metadata.capabilities import Capability, require
from sprawl.metadata.image import INTERNAL_TOPICS, ConfigKind, MetadataImage, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode

_FIXED: Final = {"retention.ms": "-1", "retention.bytes": "-1", "message.timestamp.type": "CreateTime"}
"""Settings of all delay topics. Older versions obey them, too, and so delete no waiting record."""
_POLICY: Final = "cleanup.policy"
"""Decides whether records replace each other. So each delay topic has its own, whatever the brokers' default is."""
DELAY_TOPIC_SETTINGS: Final = {"segment.ms": str(6 * 3_600_000), _POLICY: "delete", **_FIXED}
"""Settings that a new delay topic gets. Segments are short, because only closed ones are deleted."""


def new_delay_topic(image: MetadataImage, name: str, given: Mapping[str, str]) -> dict[str, str]:
    """Returns the settings of a new topic, with those of all delay topics if it is one. Raises `ApiError`."""
    if not target_of(given):
        if DELIVER_AFTER in given:
            raise _refused(f"{DELIVER_AFTER} needs {DELIVER_TO}, too: the topic that gets the records.")
        return dict(given)
    check_target(image, name, given)
    _check_fixed({**_FIXED, **given})
    return {**DELAY_TOPIC_SETTINGS, **given}


def check_target(image: MetadataImage, name: str, given: Mapping[str, str]) -> None:
    """Raises `ApiError` if the delay topic `name` cannot deliver to the topic that its settings name."""
    target = target_of(given)
    require(image, Capability.DELAY_TOPICS)
    if name in INTERNAL_TOPICS:
        raise _refused(f"{DELIVER_TO}: {name} is an internal topic, and cannot be a delay topic.")
    if target == name:
        raise _refused(f"{DELIVER_TO}={target}: a delay topic cannot deliver to itself.")
    if target not in image.topics:
        raise _refused(f"{DELIVER_TO}={target}: there is no such topic. Create it first.")
    if target in INTERNAL_TOPICS:
        raise _refused(f"{DELIVER_TO}={target}: only the cluster's nodes write to this topic.")
    if following := target_of(image.config(ConfigKind.TOPIC, target)):
        raise _refused(f"{DELIVER_TO}={target}: this is a delay topic itself. Deliver to {following} instead.")
    if delaying := next(delay_topics_of(image, name), None):
        raise _refused(f"{name} cannot be a delay topic, because {delaying.name} delivers to it.")


def check_delay_settings(
    image: MetadataImage, name: str, present: Mapping[str, str], wanted: Mapping[str, str]
) -> None:
    """Refuses changes that would lose waiting records. Raises `ApiError`."""
    before, after = target_of(present), target_of(wanted)
    if not before and not after and DELIVER_AFTER not in wanted:
        return
    if not before:
        raise _refused(f"{DELIVER_TO} and {DELIVER_AFTER} can be set only when a topic is created.")
    if not after:
        raise _refused(f"{DELIVER_TO} cannot be removed, because nobody would deliver the waiting records of {name}.")
    if wanted.get(DELIVER_AFTER) != present.get(DELIVER_AFTER):
        raise _refused(
            f"{DELIVER_AFTER} cannot be changed, because it decides when the waiting records are due. Create another "
            "delay topic, or give records the header deliverAfter."
        )
    _check_fixed(wanted)
    if wanted.get(_POLICY) != present.get(_POLICY):
        raise _refused(
            f"{_POLICY} of a delay topic cannot be changed, because it decides which waiting records are cancelled. "
            "Create another delay topic."
        )
    if before != after:
        check_target(image, name, wanted)
        here, there = len(image.topics[name].partitions), len(image.topics[after].partitions)
        if here != there:
            raise _refused(f"{DELIVER_TO}={after}: this topic has {there} partitions, but {name} has {here}.")


def kept_delay_settings(own: Mapping[str, str]) -> dict[str, str]:
    """Returns the settings of a topic that stay if a client resets all."""
    if not target_of(own):
        return {}
    return {name: value for name, value in own.items() if name in (DELIVER_TO, DELIVER_AFTER, _POLICY, *_FIXED)}


def partitions_of_partner(image: MetadataImage, name: str, given: Mapping[str, str], wanted: int | None) -> int | None:
    """Returns the number of partitions that a new delay topic must have, or a target that is created again; None for
    other topics. `wanted`: None for the default.

    Raises `ApiError`."""
    partner = image.topics.get(target_of(given)) or next(delay_topics_of(image, name), None)
    if partner is None:
        return None
    count = len(partner.partitions)
    if wanted not in (None, count):
        raise ApiError(
            ErrorCode.INVALID_PARTITIONS,
            f"A delay topic has as many partitions as its target: {partner.name} has {count}, not {wanted}. Leave out "
            "the number.",
        )
    return count


def check_may_grow_alone(image: MetadataImage, topic: str) -> None:
    """Raises `ApiError` for a delay topic."""
    if target := target_of(image.config(ConfigKind.TOPIC, topic)):
        raise ApiError(
            ErrorCode.INVALID_PARTITIONS,
            f"{topic} is a delay topic and has as many partitions as its target: add them to {target}.",
        )


def delay_topics_of(image: MetadataImage, target: str) -> Iterator[TopicImage]:
    """Yields the topics that deliver to `target`."""
    for name, own in image.configs.get(ConfigKind.TOPIC, {}).items():
        if target_of(own) == target and name in image.topics:
            yield image.topics[name]


def _check_fixed(wanted: Mapping[str, str]) -> None:
    for name, value in _FIXED.items():
        if wanted.get(name) != value:
            why = (
                "the due times of its records would change"
                if name == "message.timestamp.type"
                else "it keeps records until they are delivered"
            )
            raise _refused(f"{name} of a delay topic must be {value}, because {why}.")


def _refused(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_CONFIG, message)
