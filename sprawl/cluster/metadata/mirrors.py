"""The states of mirrors: topics whose records come from another cluster, through a link.

The topic setting `sprawl.link` names the link. Records, offsets and most settings of a mirror are the source's. Only
`sprawl/features/links` changes them. `LinkedTopic` reads and writes the settings that store a topic's `MirrorState`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final

from sprawl.base.config.topics import TopicConfig
from sprawl.cluster.metadata.migrations import stop_code
from sprawl_protocol.errors import ApiError, ErrorCode

LINK: Final = "sprawl.link"
STOPPED: Final = "sprawl.link.stopped"
PROMOTED: Final = "sprawl.link.promoted"
EPOCHS: Final = "sprawl.link.epochs"
STALE: Final = "sprawl.link.stale"
BEGUN: Final = "sprawl.link.begun"
LINK_MANAGED_SETTINGS: Final = frozenset({LINK, STOPPED, PROMOTED, EPOCHS, STALE, BEGUN})
"""Settings that only links change."""
LINK_HISTORY_SETTINGS: Final = frozenset({PROMOTED, EPOCHS, BEGUN})
"""Settings of links that a topic keeps after its promotion."""
MIRRORED_SETTINGS: Final = frozenset(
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
_FAILOVER_SUFFIX: Final = ":lost"
RETENTION: Final = ("retention.ms", "retention.bytes")


class MirrorState(Enum):
    """A topic's relation to a link. The values of stopped states are stored, and must not change."""

    ORDINARY = "ordinary"
    """The topic belongs to no link."""
    FOLLOWING = "following"
    EXCLUDED = "excluded"
    """Stopped while the link's settings exclude the topic."""
    SOURCE_GONE = "source-gone"
    """Stopped while the link does not see the topic at the source."""
    RECREATED = "recreated"
    """Stopped permanently, because the source has another topic of this name."""
    DIVERGED = "diverged"
    """Stopped permanently, because the source's log does not continue this one."""
    PROMOTED = "promoted"
    """This cluster now owns the topic. The link still exchanges offsets of groups, and may write records back."""
    FAILED_OVER = "failed-over"
    """Promoted without the source. The link copies nothing of the topic any more."""


_S: Final = MirrorState
TRANSITIONS: Final[Mapping[MirrorState, set[MirrorState]]] = {
    _S.ORDINARY: {_S.FOLLOWING},  # only when the link creates the topic
    _S.FOLLOWING: {_S.EXCLUDED, _S.SOURCE_GONE, _S.RECREATED, _S.DIVERGED, _S.PROMOTED, _S.FAILED_OVER},
    _S.EXCLUDED: {_S.FOLLOWING, _S.SOURCE_GONE, _S.RECREATED, _S.FAILED_OVER},
    _S.SOURCE_GONE: {_S.FOLLOWING, _S.EXCLUDED, _S.RECREATED, _S.FAILED_OVER},
    _S.RECREATED: {_S.FAILED_OVER},
    _S.DIVERGED: {_S.FAILED_OVER},
    _S.PROMOTED: {_S.FOLLOWING, _S.ORDINARY},  # a return; the deletion of the link
    _S.FAILED_OVER: {_S.ORDINARY},
}
"""The states that may follow each state. `link refresh` is not a transition, because it deletes the topic."""
STOP_REASONS: Final[Mapping[MirrorState, str]] = {
    _S.EXCLUDED: "the link's settings exclude it",
    _S.SOURCE_GONE: "the topic was deleted at the source, or the link is no longer authorized to describe it",
    _S.RECREATED: "the topic was deleted and created again at the source",
    _S.DIVERGED: "the source's log has diverged from this mirror",
}
_STOP_CODES: Final = {state.value: state for state in STOP_REASONS}


@dataclass(frozen=True, slots=True)
class LinkedTopic:
    """A topic's state, with the data that belong to the state.

    It is stored in these settings:

        sprawl.link            LINK                    a mirror
        sprawl.link.stopped    CODE: REASON            a mirror in a stopped state
        sprawl.link.stale      REASON                  a mirror that may have missed deletions
        sprawl.link.promoted   LINK:END,END[:lost]     promoted, or failed over
    """

    state: MirrorState = MirrorState.ORDINARY
    link: str = ""
    """The link that the topic follows, or followed until its promotion."""
    stop_reason: str = ""
    """Text for operators; empty unless the mirror is stopped."""
    stale: str = ""
    """Reason why the mirror may have missed deletions. It outlasts a stop."""
    ends: tuple[int, ...] = ()
    """End of each partition at the promotion. Partitions that were added later have none."""

    @classmethod
    def of(cls, overrides: Mapping[str, str]) -> LinkedTopic:
        """Parses the state from a topic's overrides."""
        if LINK in overrides:
            state, reason = _read_stop(overrides[STOPPED]) if STOPPED in overrides else (MirrorState.FOLLOWING, "")
            return cls(state, overrides[LINK], reason, overrides.get(STALE, ""))
        if PROMOTED not in overrides:
            return cls()
        state = MirrorState.FAILED_OVER if overrides[PROMOTED].endswith(_FAILOVER_SUFFIX) else MirrorState.PROMOTED
        link, _, ends = overrides[PROMOTED].removesuffix(_FAILOVER_SUFFIX).partition(":")
        return cls(state, link, ends=tuple(int(end) for end in ends.split(",") if end))

    def settings(self) -> dict[str, str | None]:
        """Returns the settings that store this state. None: the topic must not have the setting."""
        suffix = _FAILOVER_SUFFIX if self.state is MirrorState.FAILED_OVER else ""
        return {
            LINK: self.link if self.is_mirror else None,
            STOPPED: f"{self.state.value}: {self.stop_reason}" if self.state in STOP_REASONS else None,
            STALE: self.stale or None,
            PROMOTED: f"{self.link}:{','.join(map(str, self.ends))}{suffix}" if self.is_promoted else None,
        }

    @property
    def is_mirror(self) -> bool:
        return self.state is MirrorState.FOLLOWING or self.state in STOP_REASONS

    @property
    def is_promoted(self) -> bool:
        """Returns True after a failover, too."""
        return self.state in (MirrorState.PROMOTED, MirrorState.FAILED_OVER)

    def may_become(self, state: MirrorState) -> bool:
        return state in TRANSITIONS[self.state]


def _read_stop(stored: str) -> tuple[MirrorState, str]:
    """Returns the state and the reason in a value of `sprawl.link.stopped`."""
    code, _, reason = stored.partition(": ")
    if code in _STOP_CODES:
        return _STOP_CODES[code], reason
    return MirrorState(stop_code(stored)), stored


def reject_producer(topic: str, config: TopicConfig) -> ApiError:
    reason = f"it mirrors another cluster through the link {config.sprawl_link!r}, and is not promoted"
    if config.sprawl_link_stopped:
        reason = f"it is a mirror from another cluster, and {_read_stop(config.sprawl_link_stopped)[1]}"
    return ApiError(
        ErrorCode.POLICY_VIOLATION, f"{topic} is read-only here, because {reason}: produce to the source cluster"
    )
