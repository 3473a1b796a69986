"""`sprawl-admin cluster ...`: describes the cluster, checks its health, and restores it from a bucket."""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Annotated, Final

import click
from msgspec import UNSET

from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.diagnosis_output import LEVEL_COLORS, print_diagnosis, print_indented
from sprawl.admin.errors import CommandExit, fail
from sprawl.admin.options import (
    NodeTarget,
    Output,
    OutputOption,
    Yes,
    byte_progress,
    chosen,
    described,
    numbers_in,
    show,
    show_rows,
)
from sprawl.admin.output import Cells, all_cells, flat_rows
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.base.contract.diagnosis import DoctorCheck, Finding, Level, Subject, SubjectType
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.restore import RestoredPartitionRow, RestoreReport
from sprawl.operations.doctor.checks import CHECKS, RESTART_CHECKS, is_healthy
from sprawl.operations.doctor.examination import examine, examine_stop
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.operations.doctor.secret import SECRET_CHANGED
from sprawl.operations.doctor.summary import summarize
from sprawl.operations.errors import UNHEALTHY, USAGE
from sprawl.operations.listings import describe_cluster

app = CommandSet()
_WITH_FIGURES: Final = {DoctorCheck.MACHINES: "Fault tolerance", DoctorCheck.LOAD: "Load", DoctorCheck.BACKUP: "Backup"}
"""Headings of the checks whose measurements are shown even if they pass."""


@app.command("describe")
def cluster_describe(where: Target, output: OutputOption = None) -> None:
    """Show the cluster's ID, controller and brokers.

    Example: `sprawl-admin cluster describe -o json`
    """
    described(where, describe_cluster, output, lambda cluster: cluster.brokers)


@app.command("doctor")
def cluster_doctor(
    where: NodeTarget,
    max_lag: Annotated[
        int | None,
        Option(
            "--max-lag",
            help="Also warn about healthy groups whose lag exceeds this number of records.",
            metavar="RECORDS",
            min=0,
        ),
    ] = None,
    strict: Annotated[bool, Option("--strict", help="Use exit code 7 for warnings too.")] = False,
    wait: Annotated[
        bool,
        Option(
            "--wait",
            help=(
                "For upgrade scripts: wait until all brokers respond, all replicas are in sync, and all voters are "
                "online. Other problems are ignored."
            ),
        ),
    ] = False,
    wait_seconds: Annotated[
        float, Option("--wait-seconds", help="With --wait: the maximum time to wait.", metavar="SECONDS", min=0)
    ] = 600.0,
    machine: Annotated[
        str, Option(help="Check only whether this host can be stopped now without an outage.", metavar="NAME")
    ] = "",
    rack: Annotated[
        str, Option(help="Check only whether this rack can be stopped now without an outage.", metavar="NAME")
    ] = "",
    output: OutputOption = None,
) -> None:
    """Check the cluster's health: brokers, partitions, quorum, hosts, clocks, disks, lag, settings, load and backup.

    Shows each problem with its evidence, a fix, and a page of the manual. Exits with code 7 if a problem is critical.
    Results with the level `unknown` or `advice` do not change the exit code.

    Example: `sprawl-admin cluster doctor --max-lag 1000`

    Check a host, without the lock of `sprawl prepare-stop`: `sprawl-admin cluster doctor --machine kafka-2`
    """
    seconds = wait_seconds if wait else 0.0
    if machine and rack:
        fail("specify either --machine or --rack.", USAGE)
    checks: Sequence[DoctorCheck] = RESTART_CHECKS if wait else CHECKS
    if machine or rack:
        bad = {Level.CRITICAL, Level.UNKNOWN}  # an impossible check fails, because scripts stop the host next
        checks = (DoctorCheck.MACHINES,)
        place = Subject(SubjectType.RACK, rack) if rack else Subject(SubjectType.MACHINE, machine)
        findings = run(where, lambda session: examine_stop(session, place, seconds), once=seconds > 0)
    else:
        bad = {Level.CRITICAL, *([Level.WARNING] if strict else []), *([Level.UNKNOWN] if wait else [])}
        findings = run(where, lambda session: examine(session, max_lag, bad, seconds, checks), once=wait)
    if chosen(output) is Output.TABLE:
        _show(findings, checks if machine or rack else CHECKS)
    else:
        show_rows(flat_rows(findings, output, _cells), output)
    if not is_healthy(findings, bad, checks):
        raise CommandExit(UNHEALTHY)


def _cells(finding: Finding) -> Cells:
    return {
        "check": finding.check,
        "level": finding.level,
        "subject": finding.subject,
        "message": finding.cause,
        "remedy": finding.remedy,
        "docs": finding.docs,
        "command": finding.command,
    }


def _show(findings: Sequence[Finding], checks: Sequence[DoctorCheck] = CHECKS) -> None:
    summary = summarize(findings, checks)
    click.secho(summary.text, fg=LEVEL_COLORS.get(summary.level), bold=True)
    for incident in incidents_of(findings):
        click.echo()
        print_diagnosis(incident, details=incident.effects, docs=incident.docs)
    measured = [
        finding
        for finding in findings
        if finding.level is Level.OK and (finding.check in _WITH_FIGURES or finding.kind == SECRET_CHANGED.name)
    ]
    for check, results in groupby(measured, key=attrgetter("check")):
        click.secho(f"\n{_WITH_FIGURES.get(check, 'Cluster secret')}", bold=True)
        for finding in results:
            subject = f"{finding.title}: " if finding.subjects else ""
            print_indented(subject + finding.cause, indent="  ")


@app.command("restore")
def cluster_restore(
    from_: Annotated[str, Option("--from", help="The cluster's bucket: s3://... or a directory.", metavar="URL")],
    data_dir: Annotated[
        str,
        Option("--data-dir", help="The new broker's data directory. It must be empty or not exist yet.", metavar="DIR"),
    ],
    node_id: Annotated[int, Option("--node-id", help="Node ID of the new broker.", metavar="N", min=0)] = 1,
    others: Annotated[
        list[str] | None,
        Option(
            "--with-nodes",
            help="IDs of brokers that will join and receive replicas; may be repeated.",
            metavar="N[,N...]",
        ),
    ] = None,
    cluster: Annotated[
        str,
        Option(
            "--cluster",
            help="ID of the cluster to restore. Default: the current owner of the bucket.",
            metavar="ID",
        ),
    ] = "",
    accept_loss: Annotated[bool, Option("--accept-loss", help="Skip missing and damaged objects.")] = False,
    newest_offsets: Annotated[
        bool,
        Option(
            "--newest-offsets",
            help="Keep the newest committed offsets and transactions. Groups may then skip records whose output was "
            "lost, and transactions may be incomplete.",
        ),
    ] = False,
    force: Annotated[
        bool, Option("--force", help="Take over the bucket without checking that its cluster has stopped.")
    ] = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Restore a cluster from its bucket: topics, uploaded records, schemas, offsets, settings, users and ACLs.

    Writes the first broker's data directory, and assigns the bucket to the new cluster. Stop the old cluster first.

    Example: `sprawl-admin cluster restore --from s3://bucket/prefix --data-dir /var/lib/sprawl --yes`
    """
    from sprawl.admin.cluster_restore import RestoreRequest, restore
    from sprawl.admin.tier_access import in_store
    from sprawl.base.config.identity import SECRET_FILE
    from sprawl.tiers.objects.urls import typed_url

    request = RestoreRequest(
        posixpath.abspath(data_dir),
        node_id,
        _nodes(",".join(others or ()), node_id),
        cluster,
        accept_loss,
        yes,
        newest_offsets,
        force,
    )
    with byte_progress("finding segments") as update:

        def progress(done: int, total: int) -> None:
            update(completed=done, total=total)

        report = in_store(from_, lambda store, runtime: restore(store, runtime, request, progress))
    show(report, output, report.partitions, facts=_restore_facts(report), narrow=_without_time)
    diskless = " --set diskless.storage.system.enable=true" * bool(report.diskless_topics)
    settings = f"--bucket {typed_url(from_)}{diskless}, and your former --config and --listeners"
    said = f"restored; start the broker with {settings}" if yes else "nothing was changed; add --yes to proceed"
    for note in report.setting_notes:
        click.echo(note, err=True)
    if report.grown_topics:
        click.echo(
            f"{', '.join(report.grown_topics)}: partitions were added after the backup was written. Check the "
            "partition count before producers start, because added partitions without records may be missing",
            err=True,
        )
    for row in report.state:
        if row.after_restore == "lost":
            click.echo(f"not restored: {row.holds}{_some(row.names)}; {row.advice}", err=True)
    split = report.split_transactions
    if split.transactions:
        click.echo(f"warning: {split.message}. Next: {split.advice}", err=True)
    for line in _moment_lines(report):
        click.echo(line, err=True)
    if yes:
        click.echo(
            f"{request.data_dir} holds a single broker: start it without --nodes. The broker uses the new secret in "
            f"{request.data_dir}/{SECRET_FILE}, unless --secret-file or sprawl.cluster.secret.file specifies another "
            "file. Brokers that join need the same secret",
            err=True,
        )
    later = f"Records committed after {report.known_until}" if report.known_until else "Records"
    click.echo(
        f"{said}. {later} may be missing even if they are not listed as lost. The same applies to new topics "
        "and schemas",
        err=True,
    )


def _moment_lines(report: RestoreReport) -> Iterator[str]:
    outcome = "aborted" if report.split_transactions.aborted else "possibly incomplete"
    for named in report.split_transactions.transactions:
        yield (
            f"{outcome}: {named.count} transactions of producer {named.producer_id} in "
            f"{named.topic}-{named.partition}, offsets {named.first_offset} to {named.last_offset}"
        )
    repeated = Counter[str]()
    for commit in report.commits_rewound:
        repeated[commit.group] += commit.committed - commit.restored
    if repeated:
        yield (
            f"groups are rewound to {report.moment or 'their oldest known offsets'}, because the backup of "
            f"{report.moment_set_by} is only complete up to that time. To keep their last offsets instead, add "
            "--newest-offsets"
        )
    for group, count in sorted(repeated.items()):
        yield f"group {group} will " + (f"reprocess {count} offsets" if count else "repeat work at the same offsets")
    if report.groups_that_may_skip:
        yield (
            f"warning: these groups may skip records whose output was lost: {', '.join(report.groups_that_may_skip)}. "
            "Next: check each group's output, and rewind the group before it starts, with `group seek` or, for a share "
            "group, `share seek`"
        )


def _some(names: list[str] | None, maximum: int = 10) -> str:
    if not names:
        return ""
    more = f", and {len(names) - maximum} more" if len(names) > maximum else ""
    return f" ({', '.join(names[:maximum])}{more})"


def _nodes(text: str, first: int) -> tuple[int, ...]:
    wrong = f"--with-nodes needs distinct broker IDs other than {first}, such as --with-nodes 2,3"
    nodes = numbers_in(text, wrong)
    if len({first, *nodes}) != 1 + len(nodes):
        fail(f"{text}: {wrong}", USAGE)
    return tuple(nodes)


def _restore_facts(report: RestoreReport) -> Cells:
    drawn_back = (
        f"{commit.group} in {commit.topic}-{commit.partition} from {commit.committed} to {commit.restored}"
        for commit in report.commits_drawn_back
    )
    facts = {
        "cluster_id": report.cluster_id,
        "new_cluster_id": report.new_cluster_id,
        "backup_written": report.backup_written,
        "known_until": report.known_until,
        "complete_until": report.complete_until,
        "moment": report.moment,
        "topics_without_backup": ", ".join(report.topics_without_backup),
        "topics": report.topics,
        "groups": report.groups,
        "unreadable_group_records": report.unreadable_group_records,
        "commits_drawn_back": "; ".join(drawn_back),
        "damages": "; ".join(report.damages),
    }
    return {name: value for name, value in facts.items() if value is not None}


def _without_time(partition: RestoredPartitionRow) -> Cells:
    return all_cells(with_fields(partition, known_until=UNSET))
