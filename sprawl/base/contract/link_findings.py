"""The differences between a source cluster and this one that `link verify` reports, and their severity.

A finding *matters* if clients could lose records or behave differently after a migration; any other finding is
informational. A finding that matters makes its aspect *different* or *unknown* (`outcomes_of`), and these outcomes
determine the exit code of `link verify` and the advice of `link describe`.

Brokers of the previous release also read findings, and reject unknown kinds. A new case therefore uses the closest
existing kind, and adds fields that those brokers ignore.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from enum import StrEnum
from shlex import quote
from typing import Annotated, Final, NamedTuple, Self

import msgspec

from sprawl.base.contract.diagnosis import Diagnosis, Level
from sprawl.base.contract.fields import INT32, INT64, Spec, with_fields


class MoveStep(StrEnum):
    MOVE_CLIENTS = "move"
    PROMOTE = "promote"
    RETURN = "return"
    DELETE = "delete"


class LinkAspect(StrEnum):
    TOPICS = "topics"
    RECORDS = "records"
    GROUPS = "groups"
    SETTINGS = "settings"
    ACCESS = "access"


class LinkOutcome(StrEnum):
    EQUAL = "equal"
    DIFFERENT = "different"
    UNKNOWN = "unknown"


class FindingKind(StrEnum):
    SOURCE_UNREACHABLE = "source-unreachable"
    NOT_VERIFIED = "not-verified"
    UNCHECKED = "unchecked"
    PAUSED = "paused"
    WRONG_ADDRESS = "wrong-address"
    TOPIC_NOT_COPIED = "topic-not-copied"
    TOPIC_PENDING = "topic-pending"
    TOPIC_STOPPED = "topic-stopped"
    TOPIC_ONLY_HERE = "topic-only-here"
    RIGHT_MISSING = "right-missing"
    RECORDS_BEHIND = "records-behind"
    RECORDS_MISSING = "records-missing"
    RECORDS_DIFFER = "records-differ"
    RECORDS_ONLY_AT_SOURCE = "records-only-at-source"
    WAY_BACK_BEHIND = "way-back-behind"
    WAY_BACK_BROKEN = "way-back-broken"
    SETTING_DIFFERS = "setting-differs"
    GROUP_NOT_COPIED = "group-not-copied"
    GROUP_DIFFERS = "group-differs"
    GROUP_ON_BOTH_SIDES = "group-on-both-sides"
    GROUP_AT_SOURCE = "group-at-source"
    GROUP_IN_TRANSACTIONS = "group-in-transactions"
    ACLS_DIFFER = "acls-differ"
    NOTE = "note"


class FindingWeight(NamedTuple):
    matters: bool
    stops: frozenset[MoveStep] = frozenset()
    """Steps that are rejected without `--force`, and that `link describe` does not propose."""
    alerts_after: float = math.inf
    """Seconds after which the finding alerts. Infinite if no operator must act, or if another alert covers it."""


_SOON: Final = 15.0
"""Alert delay for issues that need an operator. The link resolves shorter-lived differences by itself."""
_IF_IT_LASTS: Final = 300.0
"""Alert delay for issues that are usually transient, such as those during an election."""
_MOVE: Final = frozenset({MoveStep.MOVE_CLIENTS})
_PROMOTE: Final = frozenset({MoveStep.PROMOTE})
_RETURN: Final = frozenset({MoveStep.RETURN})
_DELETE: Final = frozenset({MoveStep.DELETE})
WEIGHTS: Final[Mapping[FindingKind, FindingWeight]] = {
    # A link to a source that is offline can be deleted. The other steps fail by themselves without the source.
    FindingKind.SOURCE_UNREACHABLE: FindingWeight(True, _MOVE),
    FindingKind.NOT_VERIFIED: FindingWeight(True, _MOVE),
    FindingKind.UNCHECKED: FindingWeight(True, _MOVE | _PROMOTE | _DELETE, _IF_IT_LASTS),
    FindingKind.PAUSED: FindingWeight(True, frozenset(MoveStep), _SOON),
    FindingKind.WRONG_ADDRESS: FindingWeight(False),
    FindingKind.TOPIC_NOT_COPIED: FindingWeight(True, _MOVE | _DELETE, _SOON),
    FindingKind.TOPIC_PENDING: FindingWeight(True, _MOVE | _DELETE, _IF_IT_LASTS),
    # A promotion has its own checks, which reject stopped topics and wait for missing records.
    FindingKind.TOPIC_STOPPED: FindingWeight(True, _MOVE),
    FindingKind.RECORDS_BEHIND: FindingWeight(True, _MOVE),
    FindingKind.TOPIC_ONLY_HERE: FindingWeight(True, alerts_after=_SOON),
    FindingKind.RIGHT_MISSING: FindingWeight(True, _MOVE | _PROMOTE | _RETURN, _SOON),
    FindingKind.RECORDS_MISSING: FindingWeight(True, _MOVE | _PROMOTE | _DELETE, _SOON),
    FindingKind.RECORDS_DIFFER: FindingWeight(True, frozenset(MoveStep), _SOON),
    FindingKind.RECORDS_ONLY_AT_SOURCE: FindingWeight(True, _MOVE | _RETURN | _DELETE, _SOON),
    FindingKind.WAY_BACK_BEHIND: FindingWeight(True),
    FindingKind.WAY_BACK_BROKEN: FindingWeight(True, _RETURN, _SOON),
    FindingKind.SETTING_DIFFERS: FindingWeight(True, _MOVE | _PROMOTE, _SOON),
    FindingKind.GROUP_NOT_COPIED: FindingWeight(True, _MOVE | _PROMOTE | _DELETE, _SOON),
    FindingKind.GROUP_DIFFERS: FindingWeight(True, _MOVE | _DELETE, _IF_IT_LASTS),
    FindingKind.GROUP_ON_BOTH_SIDES: FindingWeight(True, _DELETE, _SOON),
    FindingKind.GROUP_AT_SOURCE: FindingWeight(False, _DELETE),
    FindingKind.GROUP_IN_TRANSACTIONS: FindingWeight(False),
    FindingKind.ACLS_DIFFER: FindingWeight(True, _MOVE | _DELETE, _SOON),
    FindingKind.NOTE: FindingWeight(False),
}
_OF_UNREADABLE_GROUP: Final = FindingWeight(True, _MOVE | _DELETE, _SOON)
"""A group whose topics are unknown, such as another team's, does not block a promotion: the link can still copy it
later."""
_OF_UNCHECKED_GROUP: Final = FindingWeight(True, _MOVE | _DELETE, _IF_IT_LASTS)
"""Does not block a promotion, for the same reason."""
_NOT_COMPARED: Final = {
    FindingKind.SOURCE_UNREACHABLE,
    FindingKind.NOT_VERIFIED,
    FindingKind.UNCHECKED,
    FindingKind.PAUSED,
}
_ASPECTS: Final[Mapping[FindingKind, LinkAspect]] = {
    FindingKind.UNCHECKED: LinkAspect.GROUPS,  # as other nodes report it
    FindingKind.PAUSED: LinkAspect.GROUPS,
    FindingKind.RIGHT_MISSING: LinkAspect.ACCESS,
    FindingKind.ACLS_DIFFER: LinkAspect.ACCESS,
    FindingKind.SETTING_DIFFERS: LinkAspect.SETTINGS,
    **{kind: LinkAspect.TOPICS for kind in FindingKind if kind.startswith("topic-")},
    **{kind: LinkAspect.GROUPS for kind in FindingKind if kind.startswith("group-")},
    **{kind: LinkAspect.RECORDS for kind in FindingKind if kind.startswith(("records-", "way-back-"))},
}
"""The other kinds concern all aspects."""


class LinkChoice(msgspec.Struct, frozen=True):
    """Marks a finding that an operator may accept. It matters until then, and never alerts."""

    facts: str
    """The exact facts that the operator accepts. If they change, the finding matters again."""
    stops: tuple[MoveStep, ...] = ()


class LinkDiagnosis(Diagnosis, frozen=True, kw_only=True):
    """The fields of a finding that nodes and the HTTP API share."""

    kind: FindingKind
    level: Level = Level.UNKNOWN
    cause: str = msgspec.field(name="text")
    step: str = msgspec.field(name="remedy", default="")
    subject: Annotated[str, "The subject, such as `topic orders` or `group billing`."]
    topics: Annotated[tuple[str, ...], "The affected topics; empty if any topic may be affected."] = ()
    aspect: Annotated[
        LinkAspect | None,
        "The entry of `outcomes` that this issue applies to. Null if it applies to all entries, or if `kind` already "
        "identifies the entry.",
    ] = None

    def _derive_level(self, matters: bool) -> None:
        level = Level.UNKNOWN if self.kind in _NOT_COMPARED else Level.WARNING
        msgspec.structs.force_setattr(self, "level", level if matters else Level.ADVICE)

    def __str__(self) -> str:
        return f"{self.subject}: {self.cause}" + (f"; {self.step}" if self.step else "")

    @property
    def aspects(self) -> tuple[LinkAspect, ...]:
        aspect = self.aspect or _ASPECTS.get(self.kind)
        return tuple(LinkAspect) if aspect is None else (aspect,)


class LinkFindingRow(LinkDiagnosis, frozen=True, kw_only=True):
    matters: Annotated[
        bool,
        "True if clients could lose records or behave differently after migrating; false for an informational note.",
    ]
    stops: Annotated[tuple[MoveStep, ...], "Migration steps that are currently unsafe."]

    def __post_init__(self) -> None:
        self._derive_level(self.matters)


class LinkFinding(LinkDiagnosis, frozen=True, kw_only=True):
    choice: LinkChoice | None = None

    def __post_init__(self) -> None:
        self._derive_level(self.weight.matters)

    @classmethod
    def of(
        cls,
        kind: FindingKind,
        subject: str,
        cause: str,
        step: str = "",
        topics: tuple[str, ...] = (),
        aspect: LinkAspect | None = None,
    ) -> Self:
        return cls(kind=kind, subject=subject, cause=cause, step=step, topics=topics, aspect=aspect)

    @property
    def weight(self) -> FindingWeight:
        if self.choice is not None:
            return FindingWeight(True, frozenset(self.choice.stops))
        if self.kind is FindingKind.UNCHECKED and self.aspects == (LinkAspect.GROUPS,):
            return _OF_UNCHECKED_GROUP
        if self.kind is FindingKind.GROUP_NOT_COPIED and not self.topics:
            return _OF_UNREADABLE_GROUP
        return WEIGHTS[self.kind]

    def acceptable(self, facts: str, *stops: MoveStep) -> LinkFinding:
        """Returns the finding as one that an operator may accept."""
        accept = f"`link verify --accept {quote(self.subject)}` accepts it"
        step = f"{self.step}; or {accept}" if self.step else accept
        finding = with_fields(self, step=step, choice=LinkChoice(facts, stops))
        finding._derive_level(matters=True)
        return finding

    def concerns(self, topic: str) -> bool:
        return not self.topics or topic in self.topics

    def row(self) -> LinkFindingRow:
        return LinkFindingRow(
            kind=self.kind,
            subject=self.subject,
            cause=self.cause,
            step=self.step,
            topics=self.topics,
            aspect=None if len(self.aspects) > 1 else self.aspects[0],
            matters=self.weight.matters,
            stops=tuple(step for step in MoveStep if step in self.weight.stops),
        )


class AspectOutcomes(msgspec.Struct, frozen=True):
    topics: LinkOutcome
    records: LinkOutcome
    groups: LinkOutcome
    settings: LinkOutcome
    access: LinkOutcome


class NodeFindings(msgspec.Struct):
    """A broker's findings about the groups that it coordinates, and the partitions that it writes back."""

    findings: list[LinkFinding]
    groups: int
    knows_starts: bool = False
    """Always true. Version 0.10.0 fails a verification without it."""


class RecordRange(msgspec.Struct, frozen=True):
    """Offsets at which both clusters must have the same records."""

    topic: str
    partition: Annotated[int, Spec(0, INT32)]
    start: Annotated[int, Spec(0, INT64)]
    end: Annotated[int, Spec(0, INT64)]


class LinkVerification(msgspec.Struct):
    findings: list[LinkFinding]
    unread: list[RecordRange] = []
    """Records that were not compared yet."""
    compared: int = 0
    """Number of records that are identical in both clusters."""
    topics: int = 0
    groups: int = 0
    mirrors: list[str] = []
    promoted: list[str] = []
    """Topics whose home is now this cluster, after a promotion or a failover."""
    resumed: int = 0
    """Number of offsets that `unread` leaves out, because an interrupted comparison has found them equal."""
    all_compared_ms: int | None = None
    """End of the last comparison of all records; None if there was none, or if it has found a difference."""


def unchecked(aspect: LinkAspect, subject: str, text: str, topics: Iterable[str] = ()) -> LinkFinding:
    return LinkFinding.of(FindingKind.UNCHECKED, subject, text, "try again", tuple(topics), aspect)


def outcomes_of(findings: Iterable[LinkDiagnosis], compared: Iterable[LinkAspect]) -> AspectOutcomes:
    """Returns the outcome of each aspect. Only one that was `compared` can be equal."""
    outcomes = dict.fromkeys(LinkAspect, LinkOutcome.UNKNOWN) | dict.fromkeys(compared, LinkOutcome.EQUAL)
    for finding in findings:
        for aspect in finding.aspects:
            if finding.level is Level.WARNING:
                outcomes[aspect] = LinkOutcome.DIFFERENT
            elif finding.level is Level.UNKNOWN and outcomes[aspect] is LinkOutcome.EQUAL:
                outcomes[aspect] = LinkOutcome.UNKNOWN
    return AspectOutcomes(**{aspect.value: outcome for aspect, outcome in outcomes.items()})


def by_weight(findings: Iterable[LinkFinding]) -> list[LinkFinding]:
    """Returns each finding once, those that matter first."""
    return sorted(dict.fromkeys(findings), key=lambda finding: not finding.weight.matters)
