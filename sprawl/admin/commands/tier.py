"""`sprawl-admin tier ...`: inspects the cloud tier, undeletes its records, and manages its bucket."""

from __future__ import annotations

import math
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Annotated, Final

import click

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import CommandExit, fail_by
from sprawl.admin.options import (
    DropProtection,
    NodeTarget,
    OutputOption,
    Watch,
    Yes,
    byte_progress,
    listed,
    numbers_in,
    show,
    show_rows,
)
from sprawl.admin.output import Cells, flat_rows, for_people, show_one
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.base.contract.buckets import BucketChange, BucketOrder, BucketStatus, Region
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.tiers import BucketSummary, TierFinding, TrashReason, Trouble
from sprawl.base.contract.topics import TopicTiers
from sprawl.base.contract.units import timestamp_text
from sprawl.operations.configs import setting_of
from sprawl.operations.errors import NOT_FOUND, UNHEALTHY, ClusterRefusedError
from sprawl.operations.topics.tiered import backup_figures, list_tiered, topic_tiers

if TYPE_CHECKING:
    from sprawl.admin.session import Session
    from sprawl.tiers.audit.audit import BucketReport

app = CommandSet()

_SETTING: Final = "sprawl.tier.url"
_CHANGE_SECONDS: Final = 90.0
_SecondRegion = Annotated[
    bool, Option("--second-region", help="Apply the change to the second region's bucket (sprawl.tier.replica.url).")
]
_From = Annotated[
    str, Option("--from", help="The bucket's URL or directory. Default: from the cluster.", metavar="URL")
]


@app.command("list")
def tier_list(where: Target, output: OutputOption = None, watch: Watch = None) -> None:
    """List partitions with a cloud tier, and their offsets in the tier and on disks.

    Example: `sprawl-admin tier list`
    """
    listed(where, list_tiered, output, watch)


@app.command("status")
def tier_status(where: NodeTarget, output: OutputOption = None) -> None:
    """Show whether each broker has the cluster's bucket. Exit code 7: a broker lacks it, or does not respond.

    Example: `sprawl-admin tier status`
    """
    rows = run(where, lambda session: session.http("GET", "/v1/bucket", answer=list[BucketStatus]))
    show_rows(rows, output, columns=_status_cells if for_people(output) else None)
    if not rows:
        click.echo("the cluster has no cloud tier, and so no backup: start the brokers with --bucket", err=True)
    for row in rows:
        if row.problem:
            click.echo(f"broker {row.broker}: {row.problem}" + (f". {row.step}" if row.step else ""), err=True)
    if not all(row.usable for row in rows):
        raise CommandExit(UNHEALTHY)


@app.command("reset")
def tier_reset(
    where: NodeTarget, second_region: _SecondRegion = False, yes: Yes = False, output: OutputOption = None
) -> None:
    """Abandon a lost bucket, and start over with the empty store that the brokers have now.

    The plan lists the offsets that are uploaded again from disk, and those that are lost.

    Example: `sprawl-admin tier reset --yes`
    """
    change = _change_bucket(where, "reset", second_region=second_region, execute=yes)
    show(change, output, change.partitions, facts={})
    verb = "are" if yes else "would be"
    if second_region:
        effect = f"all segments {verb} copied again from the first region"
    else:
        lost = sum(row.lost_offsets or 0 for row in change.partitions)
        size = sum(row.upload_bytes or 0 for row in change.partitions)
        effect = f"{lost:,} offsets {verb} lost, and {size:,} bytes {verb} uploaded again"
    outcome = (
        f"reset the cloud tier to {change.url}"
        if yes
        else f"nothing was changed; --yes resets the cloud tier to {change.url}"
    )
    click.echo(f"{outcome}: {effect}", err=True)


@app.command("reclaim")
def tier_reclaim(
    where: NodeTarget, second_region: _SecondRegion = False, yes: Yes = False, output: OutputOption = None
) -> None:
    """Take the bucket back after a `cluster restore --yes` whose new cluster was never started.

    Example: `sprawl-admin tier reclaim --yes`
    """
    change = _change_bucket(where, "reclaim", second_region=second_region, execute=yes)
    if not for_people(output):
        show_one(change, output)
    outcome = "reclaimed {}: uploads resume within 30 seconds" if yes else "nothing was changed; --yes reclaims {}"
    click.echo(outcome.format(change.url), err=True)


def _change_bucket(where: Target, action: str, *, second_region: bool, execute: bool) -> BucketChange:
    order = BucketOrder(Region.SECOND if second_region else Region.FIRST, execute)
    change = run(
        where,
        lambda session: session.http(
            "POST", f"/v1/bucket/{action}", order, answer=BucketChange, timeout=_CHANGE_SECONDS
        ),
        once=True,
    )
    for warning in change.warnings:
        click.echo(f"warning: {warning}", err=True)
    return change


def _status_cells(row: BucketStatus) -> Cells:
    return {
        "broker": row.broker,
        "region": row.region,
        "usable": row.usable,
        "url": row.url,
        "bucket_id": row.bucket_id,
    }


@app.command("usage")
def tier_usage(where: NodeTarget, output: OutputOption = None, watch: Watch = None) -> None:
    """List each topic's bytes in memory, on disk, in the bucket and in its trash, without the copies of followers.

    The cache holds what reads have downloaded from the bucket. Old versions are measured once an hour.

    Example: `sprawl-admin tier usage`
    """

    async def rows(session: Session) -> list[TopicTiers]:
        backup = await backup_figures(session)
        topics = await topic_tiers(session, backup)
        if backup.total_old_version_bytes:
            total = f"{backup.total_old_version_bytes:,} bytes"
            click.echo(f"old versions: {total}, including those of journals, backups and deleted topics", err=True)
        elif backup.store is not None and backup.total_old_version_bytes is None:
            click.echo("incomplete: the controller cannot list old versions; its log has the reason", err=True)
        if unknown := sum(topic.bucket_bytes is None for topic in topics):
            reason = "a partition has no leader, or its leader does not respond"
            click.echo(f"incomplete: no figures for {unknown} of {len(topics)} topics, because {reason}", err=True)
        return topics

    listed(where, rows, output, watch)


@app.command("verify")
def tier_verify(
    where: Target,
    from_: _From = "",
    deep: Annotated[
        bool, Option("--deep", help="Read all data and compare checksums, not only names and sizes.")
    ] = False,
    orphans: Annotated[
        float,
        Option(
            "--orphan-age",
            help="Minimum age in seconds at which an unreferenced object counts as orphaned.",
            metavar="SECONDS",
            min=0.0,
        ),
    ] = 7200.0,
    output: OutputOption = None,
) -> None:
    """Compare the objects in the bucket with the cluster's backup, and show its age. Exit code 7: there are findings.

    Example: `sprawl-admin tier verify --from s3://bucket/prefix --deep`
    """
    from sprawl.admin.tier_access import in_store
    from sprawl.tiers.audit.audit import verify

    url = from_ or run(where, _url)
    with byte_progress("reading", shown=deep) as update:

        def progress(done: int, total: int) -> None:
            update(completed=done, total=total)

        report = in_store(
            url,
            lambda store, runtime: verify(store, runtime, deep=deep, orphan_seconds=orphans, progress=progress),
        )
    summary = _summary(url, report)
    if for_people(output):
        show(summary, output, summary.findings, columns=_cells, if_empty="No problems found.")
    else:
        show(summary, output, flat_rows(report.findings, output, _cells))
    if report.new_partitions:
        names = some_names(report.new_partitions)
        click.echo(f"not verified, because they are too new to be in the backup: {names}", err=True)
    elif report.age_seconds is None and all(finding.kind is not Trouble.NO_BACKUP for finding in report.findings):
        click.echo(
            "the age of the backup is unknown. This is expected in a second region, and shortly after a broker start "
            "or a leader change",
            err=True,
        )
    if report.lacks_journals:
        click.echo(
            "the newest records of diskless topics are missing, because the bucket has no diskless journals (a "
            "second region never has them)",
            err=True,
        )
    for step in dict.fromkeys(finding.step for finding in report.findings):
        click.echo(f"Fix: {step}", err=True)
    if report.findings:
        raise CommandExit(UNHEALTHY)


@app.command("trash")
def tier_trash(where: Target, from_: _From = "", output: OutputOption = None) -> None:
    """List the deleted records that the bucket still has, with the reason and the time at which they expire.

    Example: `sprawl-admin tier trash --from s3://bucket/prefix`
    """
    from sprawl.admin.tier_access import in_store
    from sprawl.tiers.restore.trash_reading import read_trash, trash_rows

    show_rows(trash_rows(in_store(from_ or run(where, _url), lambda store, _: read_trash(store))), output)


@app.command("undelete")
def tier_undelete(
    where: Target,
    topic: Annotated[str, Argument(help="Name or ID of the topic, as `tier trash` lists it.")],
    name: Annotated[str, Option("--as", help="Name of the new topic. Default: TOPIC-undeleted.", metavar="NAME")] = "",
    partitions: Annotated[
        str, Option("--partitions", help="Only these partitions. Default: all.", metavar="N[,N...]")
    ] = "",
    reason: Annotated[TrashReason | None, Option("--reason", help="Only segments with this reason.")] = None,
    from_: _From = "",
    drop_protection: DropProtection = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Restore a topic's records from the bucket's trash, with their offsets, as a new topic with unlimited retention.

    The records pass through the temporary directory (TMPDIR). The bucket may belong to a lost cluster.

    Example: `sprawl-admin tier undelete orders --from s3://bucket/prefix --yes`
    """
    from sprawl.admin.tier_access import in_store
    from sprawl.admin.tier_undelete import check_protection, download, markers_of_topic, offsets_in
    from sprawl.admin.topic_import import ImportRequest, examined, imported
    from sprawl.tiers.restore.trash_reading import read_trash, trash_rows

    url = from_ or run(where, _url)
    name = name or f"{topic}-undeleted"
    indexes = numbers_in(partitions, "--partitions must be a list of numbers, such as 0,1")
    try:
        notes = markers_of_topic(in_store(url, lambda store, _: read_trash(store)), topic, indexes, reason)
        show_rows(trash_rows(notes), output)
        click.echo("Records that were deleted in the last two minutes may not be in the trash yet.", err=True)
        for warning in check_protection(where, notes, name, drop_protection=drop_protection, is_plan=not yes):
            click.echo(f"warning: {warning}", err=True)
        if not yes:
            click.echo(f"nothing was changed; --yes copies these records to the topic {name}", err=True)
            return
        count = max(max(note.partitions, note.partition + 1) for note in notes)
        request = ImportRequest(
            name,
            count,
            replicas=-1,
            settings={"max.message.bytes": str(2**31 - 1)},
            accept_loss=False,
            needs_all=True,
            step_after_conflict="specify a new topic name with --as",
        )
        with TemporaryDirectory(prefix="sprawl-undelete-") as directory:
            with byte_progress("reading", sum(note.size for note in notes)) as update:
                logs = in_store(
                    url, lambda store, _: download(store, notes, Path(directory), lambda size: update(advance=size))
                )
            sources = examined(logs, request, lambda _: None)
            with byte_progress("writing", sum(source.found.bytes for source in sources)) as update:
                rows = run(
                    where,
                    lambda session: imported(
                        session, sources, request, lambda size: update(advance=size), execute=True
                    ),
                    once=True,
                )
    except ClusterRefusedError as problem:
        fail_by(problem)
    click.echo(f"restored {sum(row.records for row in rows)} record(s) to topic {name}", err=True)
    for index, ranges in offsets_in(notes).items():
        offsets = ", ".join(f"{part.start} to {part.stop - 1}" for part in ranges)
        click.echo(f"partition {index}: restored whole segments with offsets {offsets}", err=True)
    if undecided := sum(row.undecided for row in rows):
        click.echo(
            f"skipped {undecided} transactional records, because the trash has no commit or abort marker for them",
            err=True,
        )


@app.command("release")
def tier_release(where: Target, from_: _From = "", yes: Yes = False, output: OutputOption = None) -> None:
    """List the objects retained since a recovery or restore, and allow the cluster to delete them.

    They may contain records that the cluster has lost. Release each region's bucket separately.

    Example: `sprawl-admin tier release --from s3://bucket/prefix --yes`
    """
    from sprawl.admin.tier_access import in_store
    from sprawl.tiers.restore.release import release_former_objects

    kept = in_store(from_ or run(where, _url), lambda store, _: release_former_objects(store, execute=yes))
    show_rows(kept, output)
    sweep = "released objects move to the trash at the bucket's next cleanup, within two hours by default"
    done = f"released: {sweep}" if yes else "nothing was changed; --yes lets the cluster delete the listed objects"
    click.echo(done if kept else f"no objects of a former cluster are awaiting release; {sweep}", err=True)


async def _url(session: Session) -> str:
    """Returns the URL of the cluster's tier. Raises `ClusterRefusedError`."""
    broker = next(iter(await session.brokers()), -1)
    url = await setting_of(session, "broker", broker, _SETTING)
    if not url:
        raise ClusterRefusedError(
            f"broker {broker} has no {_SETTING}: specify the bucket with --from (a broker's local tier is the `tier` "
            "directory in its data directory)",
            NOT_FOUND,
        )
    return url


def _summary(url: str, report: BucketReport) -> BucketSummary:
    backup = report.backup
    return BucketSummary(
        url=url,
        cluster_id=backup.cluster_id,
        backup_written=timestamp_text(backup.time_ms),
        age_seconds=None if report.age_seconds is None else math.ceil(report.age_seconds),
        topics_without_backup=backup.left_out,
        segments=report.segments,
        objects=report.objects,
        bytes=report.bytes,
        bytes_read=report.read_bytes,
        unsettled=report.unsettled,
        records_in_journals=report.records_in_journals,
        lacks_journals=report.lacks_journals,
        healthy=not report.findings,
        findings=list(report.findings),
        store_settings=report.store.summary,
    )


def _cells(finding: TierFinding) -> Cells:
    return {
        "object": finding.object,
        "trouble": finding.kind,
        "partition": finding.partition,
        "first_offset": finding.first_offset,
        "last_offset": finding.last_offset,
        "what": finding.cause,
    }
