"""Rules for mirrors: topics whose records come from another cluster, through a link.

The topic setting `sprawl.link` names the link. Records, offsets and most settings of a mirror are the source's. Only
`sprawl/links` changes them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from sprawl.config.topics import TopicConfig
from sprawl_protocol.errors import ApiError, ErrorCode

LINK: Final = "sprawl.link"
STOPPED: Final = "sprawl.link.stopped"
PROMOTED: Final = "sprawl.link.promoted"
EPOCHS: Final = "sprawl.link.epochs"
STALE: Final = "sprawl.link.stale"
BEGUN: Final = "sprawl.link.begun"
LINKS_OWN: Final = frozenset({LINK, STOPPED, PROMOTED, EPOCHS, STALE, BEGUN})
"""Settings that only links change."""
FOLLOWED: Final = frozenset(
    {
        "cleanup.policy",
        "compression.type",
        "compression.gzip.level",
        "compression.lz4.level",
        "compression.zstd.level",
        "delete.retention.ms",
        "max.compaction.lag.ms",
        "max.message.bytes",
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
        "message.timestamp.type",
        "min.cleanable.dirty.ratio",
        "min.compaction.lag.ms",
    }
)
"""Settings that a mirror takes from its source. All others, such as retention and replication, are this cluster's."""
_LOST: Final = ":lost"
_RETENTION: Final = ("retention.ms", "retention.bytes")


def check_mirror_settings(topic: str, before: Mapping[str, str], after: Mapping[str, str]) -> None:
    """Refuses changes that only a link makes. Raises `ApiError`."""
    changed = {name for name in {*before, *after} if before.get(name) != after.get(name)}
    if changed & LINKS_OWN:
        raise ApiError(ErrorCode.INVALID_CONFIG, f"{LINK} cannot be set: use `sprawl-admin link`.")
    if LINK in before and (followed := sorted(changed & FOLLOWED)):
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"{', '.join(followed)} of {topic} cannot be changed here, because the topic follows another cluster "
            f"through the link {before[LINK]!r}: change it there.",
        )


def promoted_setting(link: str, ends: Sequence[int], *, lost: bool) -> str:
    """Returns the value of `sprawl.link.promoted`: the former link, and where each partition ended then."""
    return f"{link}:{','.join(map(str, ends))}{_LOST if lost else ''}"


def promoted_from(own: Mapping[str, str]) -> tuple[str, list[int]]:
    """Reads that value. The link is empty for all other topics."""
    link, _, ends = own.get(PROMOTED, "").removesuffix(_LOST).partition(":")
    return link, [int(each) for each in ends.split(",")] if ends else []


def has_failed_over(own: Mapping[str, str]) -> bool:
    """Returns True for a topic that was promoted without its source. The link copies nothing of it any more."""
    return own.get(PROMOTED, "").endswith(_LOST)


def kept_settings(own: Mapping[str, str]) -> dict[str, str]:
    """Returns the settings of a topic that stay if a client resets all."""
    kept = FOLLOWED | LINKS_OWN if LINK in own else LINKS_OWN
    return {name: value for name, value in own.items() if name in kept}


def check_may_grow(topic: str, own: Mapping[str, str]) -> None:
    """Refuses new partitions for a mirror, which has as many as its source. Raises `ApiError`."""
    if LINK in own:
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"{topic} follows another cluster through the link {own[LINK]!r}: add the partitions there.",
        )


def follows_retention(own: Mapping[str, str]) -> bool:
    """Returns True if the source decides which old records a topic with these settings keeps."""
    return LINK in own and not any(name in own for name in _RETENTION)


def mirror_config(config: TopicConfig, own: Mapping[str, str]) -> TopicConfig:
    """Returns the settings that the logs of a mirror obey. `own`: those that the topic itself has."""
    return replace(config, retention_ms=-1, retention_bytes=-1) if follows_retention(own) else config


def refuse_producer(topic: str, config: TopicConfig) -> ApiError:
    why = f"it follows another cluster through the link {config.sprawl_link!r}, and is not promoted"
    if config.sprawl_link_stopped:
        why = f"it is a copy from another cluster, and {config.sprawl_link_stopped}"
    return ApiError(ErrorCode.POLICY_VIOLATION, f"{topic} is read-only here, because {why}: produce there")
