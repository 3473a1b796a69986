"""The features whose levels the cluster finalizes (KIP-584, KIP-1022), and the levels that this software supports.

Only working features are listed, because clients rely on them. The functions check whether a broker supports the
finalized levels, choose the levels of a new cluster, and build the records that change a level.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.base.config.definitions import ConfigError
from sprawl.cluster.metadata.capabilities import Capability
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import FeatureLevelRecord, MetadataRecord
from sprawl.cluster.metadata.voters import KRAFT_VERSION
from sprawl_protocol.errors import ApiError, ErrorCode

METADATA_VERSION: Final = "metadata.version"
"""Feature that tells which records the metadata log may hold."""
_STEPS: Final = {3: (0, 0, 0, 4, 1, 3, 3, 5, 1, 1), 4: (4, 2, 2, 1, 3)}
"""Number of `metadata.version` levels that each minor release of Kafka added, by major release."""
_RELEASES: Final = [
    f"{major}.{minor}-IV{step}"
    for major, minors in _STEPS.items()
    for minor, steps in enumerate(minors)
    for step in range(steps)
][3:]
"""Kafka's names for the levels of `metadata.version`. The first is 3.3-IV3."""
_RELEASE_LEVELS: Final = {name: level for level, name in enumerate(_RELEASES, 7)}
_NEW_RECORDS: Final = (7, 8, 11, 13, 14, 15, 17, 23, 30, 32, 33)
"""Levels of `metadata.version` that changed Kafka's records. A cluster cannot be lowered below one that it has."""

TRANSACTION_VERSION: Final = "transaction.version"
"""Level 2 makes clients use the transaction protocol of KIP-890. The broker still serves older clients."""

GROUP_VERSION: Final = "group.version"
SHARE_VERSION: Final = "share.version"
STREAMS_VERSION: Final = "streams.version"
"""From level 1 on, the cluster serves consumer (KIP-848), share and streams groups (KIP-1071)."""
DEAD_LETTERS_SINCE: Final = 2
"""Share groups have dead-letter queues from this level of `share.version` on."""

LINKS: Final = Capability.LINKS.feature
"""Links to other clusters. The first link turns it on, because older versions would let clients write to mirrors."""
UNIQUE_PRODUCERS_SINCE: Final = 2
"""From this level of `sprawl.links` on, all producers of this cluster have ids that no other cluster gives out."""

ALWAYS_ON: Final[Mapping[str, int]] = {"kraft.version": KRAFT_VERSION, "eligible.leader.replicas.version": 1}
"""Features that every cluster has had from its start, with their only level. The metadata log does not name them."""

_INITIAL_SINCE: Final[Mapping[str, Sequence[str]]] = {
    TRANSACTION_VERSION: ("4.0-IV2", "4.0-IV2"),
    GROUP_VERSION: ("4.0-IV0",),
    SHARE_VERSION: ("4.2-IV0", "4.4-IV0"),
    STREAMS_VERSION: ("4.2-IV1",),
}
"""The release whose new clusters are the first to have level 1, 2 and so on of a feature."""
SUPPORTED: Final[Mapping[str, tuple[int, int]]] = {
    METADATA_VERSION: (min(_RELEASE_LEVELS.values()), max(_RELEASE_LEVELS.values())),
    **{name: (level, level) for name, level in ALWAYS_ON.items()},
    **{name: (0, len(since)) for name, since in _INITIAL_SINCE.items()},
}
"""The least and greatest level of each feature that this software has."""
REGISTERED: Final = {
    **{row.feature: (0, row.level) for row in Capability if row is not Capability.DISKLESS},
    **SUPPORTED,
}
"""`SUPPORTED`, plus the features that enable themselves, whose levels clients cannot change."""


def _levels_of(metadata_version: int) -> dict[str, int]:
    """Returns the levels of a new cluster, besides those of `ALWAYS_ON`."""
    return {METADATA_VERSION: metadata_version} | {
        name: sum(_RELEASE_LEVELS[each] <= metadata_version for each in since) for name, since in _INITIAL_SINCE.items()
    }


INITIAL: Final[Mapping[str, int]] = _levels_of(SUPPORTED[METADATA_VERSION][1])
"""Levels of a cluster that was not formatted for another release."""
INITIAL_KEY: Final = "features"
"""Name of the initial levels in a node's state, if `sprawl format` was given some."""


def initial_levels(release: str, given: Mapping[str, int]) -> dict[str, int]:
    """Returns the levels of a new cluster that is formatted for a release of Kafka, such as 3.9 or 3.9-IV0. `given`
    levels have priority. Raises `ConfigError`."""
    for name, level in given.items():
        minimum, greatest = SUPPORTED.get(name, (1, 0))
        if not minimum <= level <= greatest:
            known = ", ".join(f"{each} from {lowest} to {highest}" for each, (lowest, highest) in SUPPORTED.items())
            raise ConfigError(name, str(level), f"is unknown. The features and their levels are: {known}.")
    wanted = ".".join((release or _RELEASES[-1]).split(".")[:2])  # 3.9.1 has the levels of 3.9
    levels = [level for name, level in _RELEASE_LEVELS.items() if wanted in (name, name.partition("-")[0])]
    if not levels:
        raise ConfigError("release version", release, f"must be one of {', '.join(_RELEASES)}.")
    if release and METADATA_VERSION in given:
        raise ConfigError(
            METADATA_VERSION, str(given[METADATA_VERSION]), f"this level is determined by release {release}."
        )
    found = {**_levels_of(given.get(METADATA_VERSION, levels[-1])), **given}
    return {name: found[name] for name in INITIAL}


class FeatureError(ApiError):
    """The cluster uses a feature that this version does not support: it must not take part."""


def check_features(finalized: Mapping[str, int]) -> None:
    """Checks that this broker supports all finalized feature levels. Raises `FeatureError`."""
    for name, level in finalized.items():
        minimum, greatest = REGISTERED.get(name, (0, 0))
        if not minimum <= level <= greatest:
            known = f"supports levels {minimum} to {greatest}" if name in REGISTERED else "does not support it"
            raise FeatureError(
                ErrorCode.UNSUPPORTED_VERSION,
                f"the cluster has {name} at level {level}, and this version of Sprawl {known}: start a newer version",
            )


def has_share_groups(finalized: Mapping[str, int]) -> bool:
    return finalized.get(SHARE_VERSION, 0) > 0


def _check_on(subject: str, feature: str, finalized: Mapping[str, int]) -> None:
    """Checks that the feature for a group type is enabled. Raises `ApiError`."""
    if finalized.get(feature, 0) < 1:
        off = f"{subject} are disabled because the feature {feature} is at level 0"
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, f"{off}: raise it with `sprawl-admin feature alter`")


check_share_groups = partial(_check_on, "share groups", SHARE_VERSION)
check_consumer_groups = partial(_check_on, "groups of the consumer protocol", GROUP_VERSION)
check_streams_groups = partial(_check_on, "streams groups", STREAMS_VERSION)


@dataclass(frozen=True, slots=True)
class FeatureChange:
    name: str
    level: int
    """0 removes the feature."""
    downgrade: bool
    """A downgrade may only lower the level, and an upgrade may only raise it."""


def update_features(image: MetadataImage, changes: Sequence[FeatureChange]) -> list[MetadataRecord]:
    """Changes all levels or none. A level rises only after all nodes are upgraded, because older ones do not know newer
    features. Raises `ApiError`."""
    if len({change.name for change in changes}) < len(changes):
        raise ApiError(ErrorCode.INVALID_REQUEST, "the request lists a feature twice")
    return [record for change in changes for record in _update(image, change)]


def _update(image: MetadataImage, change: FeatureChange) -> Iterator[MetadataRecord]:
    present = ALWAYS_ON.get(change.name, image.features.get(change.name, 0))
    if change.name not in SUPPORTED:
        raise _refused(f"{change.name!r} is unknown: this cluster has the features {', '.join(SUPPORTED)}")
    if change.level == present:
        return
    if change.name in ALWAYS_ON:
        raise _refused(f"{change.name} is always at level {present}, and cannot be changed to {change.level}")
    minimum = max((record for record in _NEW_RECORDS if record <= present), default=0)
    if change.name == METADATA_VERSION and change.level < minimum:
        raise _refused(
            f"{METADATA_VERSION} cannot be lowered below {minimum}, because older brokers cannot read the records of "
            "that level"
        )
    if change.level > present and change.downgrade:
        raise _refused(f"{change.name} is at level {present}: use an upgrade to raise it to {change.level}")
    if change.level < present and not change.downgrade:
        raise _refused(f"{change.name} is at level {present}: use a downgrade to lower it to {change.level}")
    _check_supported(change.name, change.level, "the controller", SUPPORTED[change.name])
    for broker in image.brokers.values():
        _check_supported(change.name, change.level, f"broker {broker.id}", broker.features.get(change.name, (0, 0)))
    yield FeatureLevelRecord(name=change.name, feature_level=change.level)


def _check_supported(name: str, level: int, node: str, supported: tuple[int, int]) -> None:
    minimum, greatest = supported
    if not minimum <= level <= greatest:
        raise _refused(f"{node} supports {name} from level {minimum} to {greatest}, not {level}: upgrade it first")


def _refused(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_UPDATE_VERSION, message)
