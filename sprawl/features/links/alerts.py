"""Alerts about links."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sprawl.base.contract.diagnosis import Level, Subject, SubjectType
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.rule import AlertKind, Conditions

if TYPE_CHECKING:
    from sprawl.features.links.feature import LinksFeature

_MAX_LAG_SECONDS: Final = 60


@AlertKind(
    "SprawlLinkLagging",
    Level.WARNING,
    headline="Link {name} is lagging",
    after=60,
    expr=f"sprawl_link_lag_seconds > {_MAX_LAG_SECONDS}",
    summary="Link $link is $value s behind on $instance, in mirroring or write-back. See sprawl-admin link describe.",
)
def link_lagging(feature: LinksFeature) -> Conditions:
    """Records of [the source cluster](how-to/from-kafka.md) have not been mirrored for more than a minute, or
    records of a promoted topic have not been written back. The link keeps retrying. `sprawl-admin link describe
    NAME` shows the reason: the source is not responding, the link's user lacks a permission there, or the source
    rejects a batch or lacks a partition that was added here."""
    links = feature.service
    for link, seconds in () if links is None else links.lags().items():
        if seconds > _MAX_LAG_SECONDS:
            cause = f"link {link} is lagging by {duration_text(seconds)}"
            cause += ", either in mirroring to this cluster or in write-back to the former source"
            command = f"sprawl-admin link describe {link}"
            yield ActiveCondition(Subject(SubjectType.LINK, link), seconds, cause, "find the reason", command)


@AlertKind(
    "SprawlLinkStopped",
    Level.WARNING,
    headline="Mirror topic {name} has stopped",
    expr="sprawl_link_stopped > 0",
    summary="$topic has stopped mirroring its source, or is stale. See sprawl-admin link describe.",
)
def link_stopped(feature: LinksFeature) -> Conditions:
    """A topic no longer follows [the source cluster](how-to/from-kafka.md), because it was deleted or re-created
    there, or because the two logs have diverged. It may also have missed deletions. The topic stays readable, and
    may be the last copy of its records. This command shows the fix:

    ```sh
    sprawl-admin link verify old --topics orders --quick
    ```
    """
    links = feature.service
    for topic, (link, reason) in () if links is None else links.stopped().items():
        cause = f"topic {topic} differs from its source: {reason}"
        command = f"sprawl-admin link verify {link} --topics {topic} --quick"
        yield ActiveCondition(Subject.topic(topic), 1, cause, "compare both clusters to find the fix", command)


@AlertKind(
    "SprawlLinkLeftBehind",
    Level.WARNING,
    headline="Write-back of {name}-{part} has stopped",
    expr="sprawl_link_left_behind > 0",
    summary="New records of $topic-$partition no longer reach the former source. See sprawl-admin link describe.",
)
def link_left_behind(feature: LinksFeature) -> Conditions:
    """New records of a [promoted topic](how-to/from-kafka.md#roll-back) no longer reach its former source.
    Usually a forgotten producer has written there, so that the offsets differ. Clients of this cluster are not
    affected. Move the consumers that still read the former source, and stop the forgotten producer.
    `sprawl-admin link describe NAME` shows the command that copies that producer's records to this cluster."""
    links = feature.service
    for (topic, index), (link, reason) in () if links is None else links.left_behind().items():
        label = f"{topic}-{index}"
        cause = f"new records of {label} no longer reach the former source, because {reason}"
        command = f"sprawl-admin link describe {link}"
        yield ActiveCondition(Subject.partition(topic, index), 1, cause, "follow the link's advice", command, label)


@AlertKind(
    "SprawlLinkDiffers",
    Level.WARNING,
    headline="Link {name} is incomplete",
    expr="sprawl_link_findings > 0",
    summary="Link $link is not copying all of its source's data. See sprawl-admin link verify.",
)
def link_differs(feature: LinksFeature) -> Conditions:
    """Clients that migrate now could skip records, because the link has been unable to copy part of [the source
    cluster](how-to/from-kafka.md#verify) for 30 seconds. Usually the link is paused, its user lacks a permission, or
    records expired before they were copied. The alert also fires if the link has been unable to compare part of the
    two clusters for five minutes. `sprawl-admin link verify NAME` lists each issue with its fix."""
    for link, findings in feature.lasting_findings().items():
        if findings:
            first = findings[0]
            others = f" (and {len(findings) - 1} more)" if len(findings) > 1 else ""
            cause = f"{first.subject}: {first.cause}{others}"
            step, command = first.step or "verify the link", f"sprawl-admin link verify {link}"
            yield ActiveCondition(Subject(SubjectType.LINK, link), len(findings), cause, step, command)
