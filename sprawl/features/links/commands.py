"""`sprawl-admin link ...`: mirrors topics of another Kafka cluster."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final
from urllib.parse import quote

import click
from msgspec.structs import asdict

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import CommandExit, fail
from sprawl.admin.options import NodeTarget, OutputOption, Yes, for_people, report, settings_in, show, show_rows
from sprawl.admin.output import Cells, flat_rows, say, visible
from sprawl.admin.plan_output import print_plan
from sprawl.admin.session import ask
from sprawl.admin.times import utc
from sprawl.base.config.named_files import read_file
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.link_findings import LinkAspect, LinkFindingRow, RecordRange, outcomes_of
from sprawl.base.contract.links import (
    LinkChanges,
    LinkDetails,
    LinkName,
    LinkPause,
    LinkPlan,
    LinkSummary,
    MirrorAction,
    MirrorProgress,
    NewLink,
    RangesToCompare,
    TopicOutcome,
    TopicsToFailOver,
    TopicsToPromote,
    TopicsToRefresh,
    TopicsToReturn,
    TopicsToVerify,
    VerificationReport,
)
from sprawl.features.links.action_plans import (
    link_creation_plan,
    link_deletion_plan,
    mirror_plan,
    warnings_about_other_topics,
)
from sprawl.features.links.client_file import link_settings_of
from sprawl.operations.errors import PARTIAL, UNHEALTHY, USAGE

_SIDES: Final = {
    "source": "read at the source",
    "here": "read here",
    "both": "read on both sides",
    "none": "without members",
}
_WAIT_LIMIT_SECONDS: Final = 40.0
_RANGES_PER_REQUEST: Final = 500
_PROGRESS_SECONDS: Final = 10.0
"""Seconds between progress reports. A comparison that takes longer also refreshes its inventory."""
_SHOWN_FINDINGS: Final = 10
_PEM: Final = "-----BEGIN"

app = CommandSet()
Name = Annotated[str, Argument(help="Name of the link.")]
Settings = Annotated[
    list[str] | None, Option("--set", "-s", help="A setting of the link; may be repeated.", metavar="KEY=VALUE")
]
Topics = Annotated[str, Option("--topics", help="Names of topics.", metavar="TOPIC[,...]")]
Force = Annotated[bool, Option("--force", help="Proceed even if `link verify` reports blocking issues.")]
Everything = Annotated[bool, Option("--all", help="All topics of the link.")]


@app.command("create")
def link_create(
    where: NodeTarget,
    name: Name,
    source: Annotated[
        str,
        Option(
            "--from",
            help=(
                "Bootstrap servers of the cluster to mirror, or a client properties file with its TLS and SASL "
                "settings."
            ),
            metavar="HOST:PORT[,...]|FILE",
        ),
    ],
    topics: Annotated[
        str, Option("--topics", help="Regular expressions for the topics to mirror.", metavar="PATTERN[,...]")
    ] = "",
    exclude: Annotated[
        str, Option("--exclude", help="Regular expressions for the topics to exclude.", metavar="PATTERN[,...]")
    ] = "",
    settings: Settings = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Mirror topics of another cluster at the same offsets. Without `--yes`, only show them.

    Clients can consume the mirrors immediately, but cannot produce to them. The source cluster is not changed.

    Example: `sprawl-admin link create old --from kafka-1:9092 --topics 'orders.*'`
    """
    chosen = {"topics.include": topics, "topics.exclude": exclude, **settings_in(settings or ())}
    wanted = {**_source(source), **{key: value for key, value in chosen.items() if value}}
    body = NewLink(name, wanted, plan=not yes)
    if yes:
        link = ask(where, "POST", "/v1/links", body, _WAIT_LIMIT_SECONDS, answer=LinkDetails)
        report(f"{name} is mirroring {source}; `sprawl-admin link describe {name}` shows the progress", [link], output)
        return
    plan = ask(where, "POST", "/v1/links", body, _WAIT_LIMIT_SECONDS, answer=LinkPlan)
    show_rows(plan.topics, output)
    print_plan(link_creation_plan(plan))
    if not plan.problem:
        click.echo("nothing is mirrored yet; add --yes to proceed", err=True)


def _source(typed: str) -> dict[str, str]:
    """Returns the connection settings from addresses or a properties file. Exits if the file is invalid."""
    path = Path(typed)
    if not path.is_file():
        return {"bootstrap.servers": typed}

    try:
        return link_settings_of(read_file(str(path)), read_file)
    except (OSError, ValueError) as problem:
        fail(f"{path}: {problem}", USAGE)


def _path(name: str) -> str:
    return f"/v1/links/{quote(name, safe='')}"


@app.command("list")
def link_list(where: NodeTarget, output: OutputOption = None) -> None:
    """List links to other clusters.

    Example: `sprawl-admin link list`
    """
    show_rows(ask(where, "GET", "/v1/links", answer=list[LinkSummary]), output)


@app.command("describe")
def link_describe(where: NodeTarget, name: Name, output: OutputOption = None) -> None:
    """Show a link, with the lag of each topic, the clients that still use the source, and the next step.

    Example: `sprawl-admin link describe old`
    """
    link = ask(where, "GET", _path(name), answer=LinkDetails)
    show(link, output, link.topics, facts=_as_texts(link), narrow=_narrow_cells)
    if not for_people(output):
        return
    step = link.next_step
    if findings := link.findings:
        say("")
        for finding in [finding for finding in findings if finding.matters][:_SHOWN_FINDINGS]:
            say(visible(str(finding)))
        say(f"{_counts(findings)}; `sprawl-admin link verify {name}` lists all")
    commands = [step.command, *(command for topic in link.written_back for command in topic.next_steps)]
    say(f"\nnext: {visible(step.text)}")
    for command in filter(None, commands):
        say(f"  {visible(command)}")


def _as_texts(link: LinkDetails) -> Cells:
    """Formats a link's fields as one line each, omitting its topics and empty fields."""
    settings = sorted(link.settings.items())
    groups = {side: [group.group for group in link.groups if group.reads == side] for side in _SIDES}
    late = [topic for topic in link.written_back if topic.problem or topic.lag != 0]
    written_back = [f"{len(link.written_back) - len(late)} up to date"] if link.written_back else []
    written_back += [f"{topic.topic}: " + (topic.problem or f"{topic.lag} records behind") for topic in late]
    texts = {
        "name": link.name,
        "settings": " ".join(f"{key}={'(PEM)' if value.startswith(_PEM) else value}" for key, value in settings),
        "source_id": link.source_id,
        "looked_at": utc(link.looked_at),
        "problem": link.problem,
        "promoted": some_names(link.promoted),
        "warnings": ", ".join(link.warnings),
        "written_back": "; ".join(written_back),
        "left_out": "; ".join(f"{topic.topic}: {topic.reason}" for topic in link.left_out),
        "groups": "; ".join(f"{_SIDES[side]}: {', '.join(names)}" for side, names in groups.items() if names),
        "without_login": ", ".join(link.without_login),
        "all_compared_at": link.all_compared_at and utc(link.all_compared_at),
    }
    return {key: value for key, value in texts.items() if value}


def _narrow_cells(mirror: MirrorProgress) -> Cells:
    return {
        "topic": mirror.topic,
        "partitions": mirror.partitions,
        "lag": mirror.lag,
        "lag_seconds": mirror.lag_seconds,
        "direct_per_second": mirror.direct_per_second,
        "stopped": mirror.stopped,
        "problem": mirror.problem,
    }


@app.command("verify")
def link_verify(
    where: NodeTarget,
    name: Name,
    topics: Annotated[str, Option("--topics", help="Only these topics.", metavar="TOPIC[,...]")] = "",
    quick: Annotated[bool, Option("--quick", help="Compare only the last records of each partition.")] = False,
    accept_gaps: Annotated[
        bool, Option("--accept-gaps", help="Stop reporting records that expired before they were copied.")
    ] = False,
    accept: Annotated[
        list[str] | None,
        Option(
            "--accept",
            help="Accept the issue reported for SUBJECT, such as `topic orders`; may be repeated. Not all issues can "
            "be accepted.",
            metavar="SUBJECT",
        ),
    ] = None,
    output: OutputOption = None,
) -> None:
    """Compare topics, records, groups and settings in both clusters, and list everything that differs or is not copied.

    Exits with code 7 if anything differs or could not be compared. With `--quick`, exit code 0 does not cover older
    records. An interrupted run resumes where it stopped.

    Example: `sprawl-admin link verify old`
    """
    result = _verify(where, name, TopicsToVerify(_names(topics), accept_gaps, accept or []))
    if not quick:
        result = _compare_all(where, name, _names(topics), result)
    findings = sorted(result.findings, key=lambda finding: not finding.matters)
    if for_people(output):
        for finding in findings:
            say(f"{'MATTERS' if finding.matters else 'note   '}  {visible(str(finding))}")
        records = "the last records of partitions" if quick else f"{result.equal_records:,} equal records"
        say(", ".join(f"{aspect}: {outcome}" for aspect, outcome in asdict(result.outcomes).items()))
        say(f"compared {result.topics:,} topics, {result.groups:,} groups and {records}: {_counts(findings)}")
        if quick and result.unread:
            say("The other records are not compared. Before you move consumers, run this command without --quick.")
    else:
        show(with_fields(result, findings=findings), output, flat_rows(findings, output, _finding_cells))
    if any(finding.matters for finding in findings):
        raise CommandExit(UNHEALTHY)


def _verify(where: NodeTarget, name: str, body: TopicsToVerify) -> VerificationReport:
    return ask(where, "POST", f"{_path(name)}/verify", body, 2 * _WAIT_LIMIT_SECONDS, answer=VerificationReport)


def _compare_all(where: NodeTarget, name: str, topics: list[str], inventory: VerificationReport) -> VerificationReport:
    """Compares the unread records, and adds their findings to the inventory, which it refreshes after a long run."""
    if resumed := inventory.resumed_offsets:
        click.echo(f"an interrupted run has already compared {resumed:,} offsets; resuming from there", err=True)
    unread = inventory.unread
    total = _offsets_in(unread)
    began = reported = time.monotonic()
    equal = 0
    findings: list[LinkFindingRow] = []
    while unread:
        body = RangesToCompare(unread[:_RANGES_PER_REQUEST])
        part = ask(where, "POST", f"{_path(name)}/compare", body, _WAIT_LIMIT_SECONDS, answer=VerificationReport)
        unread = part.unread + unread[_RANGES_PER_REQUEST:]
        equal += part.equal_records
        findings += [finding for finding in part.findings if finding not in findings]
        now = time.monotonic()
        if unread and now - reported >= _PROGRESS_SECONDS:
            reported = now
            click.echo(_progress(total, _offsets_in(unread), now - began), err=True)
    if time.monotonic() - began >= _PROGRESS_SECONDS:
        inventory = _verify(where, name, TopicsToVerify(topics))
    findings = inventory.findings + [finding for finding in findings if finding not in inventory.findings]
    outcomes = outcomes_of(findings, LinkAspect)
    return with_fields(inventory, findings=findings, equal_records=equal, unread=[], outcomes=outcomes)


def _offsets_in(ranges: Sequence[RecordRange]) -> int:
    return sum(offsets.end - offsets.start for offsets in ranges)


def _progress(total: int, left: int, seconds: float) -> str:
    estimate = f", about {math.ceil(seconds * left / (total - left) / 60)} min" if left < total else ""
    return f"{left:,} offsets remain to be compared{estimate}; --quick skips them"


def _finding_cells(finding: LinkFindingRow) -> Cells:
    return {
        "kind": finding.kind,
        "subject": finding.subject,
        "text": finding.cause,
        "remedy": finding.step,
        "topics": list(finding.topics),
        "aspect": finding.aspect,
        "matters": finding.matters,
        "stops": list(finding.stops),
    }


def _counts(findings: Sequence[LinkFindingRow]) -> str:
    mattering = sum(finding.matters for finding in findings)
    return f"problems: {mattering}, notes: {len(findings) - mattering}"


def _names(topics: str) -> list[str]:
    return [topic.strip() for topic in topics.split(",") if topic.strip()]


@app.command("alter")
def link_alter(
    where: NodeTarget,
    name: Name,
    source: Annotated[
        str, Option("--from", help="New bootstrap servers, or a new properties file.", metavar="HOST:PORT[,...]|FILE")
    ] = "",
    settings: Settings = None,
    unset: Annotated[
        list[str] | None, Option("--unset", help="Restore the default; may be repeated.", metavar="KEY")
    ] = None,
) -> None:
    """Change settings of a link.

    Example: `sprawl-admin link alter old --set bytes.per.second=10000000`
    """
    wanted = {**(_source(source) if source else {}), **settings_in(settings or ()), **dict.fromkeys(unset or ())}
    if not wanted:
        fail("Nothing to change: add --from, --set KEY=VALUE or --unset KEY.", USAGE)
    ask(where, "PATCH", _path(name), LinkChanges(wanted), answer=object)
    click.echo(f"changed {', '.join(wanted)} of the link {name}")


@app.command("pause")
def link_pause(where: NodeTarget, name: Name) -> None:
    """Stop copying until `resume`. Clients can still consume the mirrors.

    Example: `sprawl-admin link pause old`
    """
    ask(where, "POST", f"{_path(name)}/pause", LinkPause(), answer=object)
    click.echo(f"the link {name} is paused")


@app.command("resume")
def link_resume(where: NodeTarget, name: Name) -> None:
    """Resume a paused link.

    Example: `sprawl-admin link resume old`
    """
    ask(where, "POST", f"{_path(name)}/resume", LinkPause(), answer=object)
    click.echo(f"the link {name} is resumed")


def _chosen_topics(topics: str, everything: bool) -> list[str]:
    names = _names(topics)
    if bool(names) is everything:
        fail("Choose one of --topics and --all.", USAGE)
    return names


def _change(
    where: NodeTarget, name: str, action: MirrorAction, body: TopicsToFailOver | TopicsToRefresh, output: OutputOption
) -> None:
    """Sends a request about topics of a link, and shows a row for each."""
    rows = ask(where, "POST", f"{_path(name)}/{action}", body, 2 * _WAIT_LIMIT_SECONDS, answer=list[TopicOutcome])
    show_rows([TopicOutcome(row.topic, row.problem, row.note) for row in rows], output)
    if body.plan:
        print_plan(mirror_plan(action, rows))
        click.echo("nothing was changed; add --yes to proceed", err=True)
        return

    for warning in warnings_about_other_topics(rows):
        click.echo(f"warning: {visible(warning)}", err=True)
    if any(row.problem for row in rows):
        fail("See the problems of these topics.", PARTIAL)
    else:
        click.echo(f"done; `sprawl-admin link describe {name}` shows the next step", err=not for_people(output))


@app.command("refresh")
def link_refresh(
    where: NodeTarget,
    name: Name,
    topics: Annotated[str, Option("--topics", help="Topics to copy again from the start.", metavar="TOPIC[,...]")],
    force: Annotated[
        bool, Option("--force", help="Also refresh promoted topics, and mirrors that hold the last copy of records.")
    ] = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Delete stale or stopped mirrors, and copy them again. Without `--yes`, only show them.

    Example: `sprawl-admin link refresh old --topics orders --yes`
    """
    _change(where, name, MirrorAction.REFRESH, TopicsToRefresh(_chosen_topics(topics, False), not yes, force), output)


@app.command("promote")
def link_promote(
    where: NodeTarget,
    name: Name,
    topics: Topics = "",
    everything: Everything = False,
    quiet: Annotated[
        int,
        Option(
            "--quiet",
            help="Promote only if no producer has written directly to the source for this many seconds.",
            metavar="SECONDS",
            min=0,
        ),
    ] = 60,
    force: Annotated[
        bool,
        Option(
            "--force",
            help="Abort open transactions, and proceed despite stale topics, producer ID conflicts and issues that "
            "`link verify` reports.",
        ),
    ] = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Turn mirrors into ordinary topics that no longer follow the source. Without `--yes`, only check the topics.

    Producers that write through this cluster (`link alter --set writes=forward`) do not have to stop.

    Example: `sprawl-admin link promote old --topics orders --yes`
    """
    _change(
        where,
        name,
        MirrorAction.PROMOTE,
        TopicsToPromote(_chosen_topics(topics, everything), not yes, quiet, force),
        output,
    )


@app.command("failover")
def link_failover(
    where: NodeTarget,
    name: Name,
    topics: Topics = "",
    everything: Everything = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Turn mirrors into ordinary topics after losing the source, and abort its open transactions.

    This cannot be undone. Without `--yes`, only show the records that would be lost.

    Example: `sprawl-admin link failover old --all --yes`
    """
    _change(where, name, MirrorAction.FAILOVER, TopicsToFailOver(_chosen_topics(topics, everything), not yes), output)


@app.command("return")
def link_return(
    where: NodeTarget,
    name: Name,
    topics: Topics = "",
    everything: Everything = False,
    force: Force = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Undo a promotion, so that the source assigns offsets again. Without `--yes`, only check the topics.

    The link needs writes=forward, so that the source has all records. Producers can keep writing to this cluster.

    Example: `sprawl-admin link return old --topics orders --yes`
    """
    _change(
        where, name, MirrorAction.RETURN, TopicsToReturn(_chosen_topics(topics, everything), not yes, force), output
    )


@app.command("delete")
def link_delete(
    where: NodeTarget, name: Name, force: Force = False, yes: Yes = False, output: OutputOption = None
) -> None:
    """Stop mirroring a cluster. Its topics remain as read-only copies. Without `--yes`, only show them.

    Example: `sprawl-admin link delete old --yes`
    """
    path = _path(name)
    link = ask(where, "GET", path, answer=LinkDetails)
    print_plan(link_deletion_plan(link))
    if not yes:
        show_rows(link.topics, output)
        click.echo("nothing was changed; --yes deletes the link", err=True)
        return
    ask(where, "DELETE", f"{path}?force=true" if force else path, min_seconds=2 * _WAIT_LIMIT_SECONDS, answer=object)
    report(f"deleted the link {name}; its topics remain as read-only copies", [LinkName(name)], output)
