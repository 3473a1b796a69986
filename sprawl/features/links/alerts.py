"""Alerts about links."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sprawl.base.contract.diagnosis import Level, Subject, SubjectType
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.rule import AlertKind, Conditions

if TYPE_CHECKING:
    from sprawl.features.links.feature import LinksFeature

_LATE_SECONDS: Final = 60


@AlertKind(
    "SprawlLinkLagging",
    Level.WARNING,
    after=60,
    expr=f"sprawl_link_lag_seconds > {_LATE_SECONDS}",
    summary="records of the link $link have been missing for $value s, on $instance or on its way back: see "
    "sprawl-admin link describe",
    wording="{cause}: `{command}` shows the reason",
)
def link_lagging(feature: LinksFeature) -> Conditions:
    """Records of [another cluster](how-to/from-kafka.md) have been missing here for more than a minute, or records
    of a promoted topic have been missing there. The link continues by itself. `sprawl-admin link describe NAME` has
    the reason: the source does not answer, the link's user lacks a permission there, or the source refuses a batch
    or lacks a partition that was added here."""
    links = feature.service
    for link, seconds in () if links is None else links.lags().items():
        if seconds > _LATE_SECONDS:
            cause = f"records of the link {link} have been missing for {duration_text(seconds)}"
            cause += ", here or on the way back"
            command = f"sprawl-admin link describe {link}"
            yield ActiveCondition(Subject(SubjectType.LINK, link), seconds, cause, "see the reason", command)


@AlertKind(
    "SprawlLinkStopped",
    Level.WARNING,
    expr="sprawl_link_stopped > 0",
    summary="$topic no longer follows its source, or is stale: see sprawl-admin link describe",
    wording="{cause}. `{command}` names the remedy",
)
def link_stopped(feature: LinksFeature) -> Conditions:
    """A topic no longer follows [another cluster](how-to/from-kafka.md), because it was deleted or created again
    there, or because both logs differ. Or it may have missed deletions. It stays readable, and may be the last copy
    of its records. This command names the remedy:

    ```sh
    sprawl-admin link verify old --topics orders --quick
    ```
    """
    links = feature.service
    for topic, (link, reason) in () if links is None else links.stopped().items():
        cause = f"{topic} differs from its source: {reason}"
        command = f"sprawl-admin link verify {link} --topics {topic} --quick"
        yield ActiveCondition(Subject.topic(topic), 1, cause, "compare both sides, which names the remedy", command)


@AlertKind(
    "SprawlLinkLeftBehind",
    Level.WARNING,
    expr="sprawl_link_left_behind > 0",
    summary="new records of $topic-$partition no longer reach the former source: see sprawl-admin link describe",
    wording="{cause}. `{command}` shows the next step",
)
def link_left_behind(feature: LinksFeature) -> Conditions:
    """New records of a [promoted topic](how-to/from-kafka.md#the-way-back) no longer reach its former source. Mostly
    a forgotten producer has written there, so that the offsets differ. Producers and consumers here are not
    affected. Move the consumers that still read there, and stop that producer. `sprawl-admin link describe NAME`
    shows the command that copies its records to this cluster."""
    links = feature.service
    for (topic, index), (link, reason) in () if links is None else links.left_behind().items():
        label = f"{topic}-{index}"
        cause = f"new records of {label} no longer reach the former source, because {reason}"
        command = f"sprawl-admin link describe {link}"
        yield ActiveCondition(Subject.partition(topic, index), 1, cause, "see the link's advice", command, label)


@AlertKind(
    "SprawlLinkDiffers",
    Level.WARNING,
    expr="sprawl_link_findings > 0",
    summary="the link $link leaves out something of its source: see sprawl-admin link verify",
    wording="{cause}; {step}. `{command}` shows this finding",
)
def link_differs(feature: LinksFeature) -> Conditions:
    """Something of [another cluster](how-to/from-kafka.md#verify) has not been copied for half a minute, and the
    link cannot change that. Mostly it is paused, its user lacks a permission, or records expired before they were
    copied. Or something could not be compared for five minutes. Clients that move now could skip records.
    `sprawl-admin link verify NAME` lists each finding with its remedy."""
    for link, findings in feature.lasting_findings().items():
        if findings:
            first = findings[0]
            others = f" and {len(findings) - 1} more" if len(findings) > 1 else ""
            cause = f"{first.subject}: {first.cause}"
            step = first.step or "verify the link"
            command = f"sprawl-admin link verify {link}"
            yield ActiveCondition(
                Subject(SubjectType.LINK, link), len(findings), cause, step, command, postscript=others
            )
