"""`sprawl-admin topic ...`: manages topics and their dead letters. Records and imports have separate modules."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Final
from urllib.parse import quote

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import (
    DropProtection,
    DryRun,
    NodeTarget,
    OutputOption,
    Watch,
    Yes,
    listed,
    report,
    settings_in,
    show,
    show_one,
    show_rows,
)
from sprawl.admin.output import Cells
from sprawl.admin.plan_output import print_dry_run, print_plan, warn_of_unread
from sprawl.admin.session import Session, ask, run
from sprawl.admin.target import Target
from sprawl.admin.times import utc
from sprawl.base.config.formats import KEY_FORMAT, VALUE_FORMAT
from sprawl.base.contract.deleted_topics import DELETED_TOPICS, KeptTopic, UndeletedTopic, UndeleteOptions
from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.formats import TopicFormats
from sprawl.base.contract.topics import (
    WANTED_REPLICAS,
    GrowingTopic,
    GrowthOrder,
    NamedTopic,
    NewTopic,
    TopicDescription,
)
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.configs import visible_topic_config
from sprawl.operations.errors import CONFLICT, PARTIAL, USAGE
from sprawl.operations.listings import list_topics
from sprawl.operations.plans.topics import (
    creation_plan,
    deletion_plan,
    partitions_plan,
    reassignment_plan,
    undeletion_plan,
)
from sprawl.operations.topics.accepted_loss import accept_loss
from sprawl.operations.topics.partitions import set_replicas
from sprawl.operations.topics.topic_description import full_description
from sprawl.operations.topics.topics import (
    add_partitions,
    create_topic,
    delete_topics,
    kept_topics,
    may_have_compacted_keys,
    plan_delete,
    plan_purge,
    purge_notes,
    purge_topics,
    trim,
    undo_notes,
)

MORE: Final = ("record", "key", "letters", "kafka_import")
Topic = Annotated[str, Argument(complete=completion.topics)]

_REGISTRY_SECONDS = 3.0

app = CommandSet()


@app.command("list")
def topic_list(
    where: NodeTarget,
    internal: Annotated[bool, Option("--internal", help="Include internal topics.")] = False,
    deleted: Annotated[
        bool, Option("--deleted", help="List deleted topics, with their size and the time left to undelete them.")
    ] = False,
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """List topics.

    Example: `sprawl-admin topic list`
    """
    if deleted:
        listed(where, kept_topics, output, watch, columns=_kept_columns)
    else:
        listed(where, lambda session: list_topics(session, internal=internal), output, watch)


def _kept_columns(topic: KeptTopic) -> Cells:
    return {
        "name": topic.name,
        "id": topic.id,
        "deleted": utc(topic.deleted),
        "left": duration_text(topic.left_ms / 1000),
        "disk_bytes": topic.disk_bytes,
        "tier_bytes": topic.tier_bytes,
        "problem": topic.problem or "-",
    }


@app.command("create")
def topic_create(
    where: Target,
    name: str,
    partitions: Annotated[
        int,
        Option("--partitions", "-p", help="Number of partitions; -1 uses the broker's `num.partitions`.", metavar="N"),
    ] = -1,
    replicas: Annotated[
        int,
        Option(
            "--replicas",
            "-r",
            help=(
                "Replication factor; -1 uses `default.replication.factor` if set, otherwise one replica per host, up "
                "to 3."
            ),
            metavar="N",
        ),
    ] = -1,
    settings: Annotated[
        list[str] | None, Option("--set", "-s", help="A topic setting; may be repeated.", metavar="KEY=VALUE")
    ] = None,
    dry_run: DryRun = False,
    output: OutputOption = None,
) -> None:
    """Create a topic.

    Example: `sprawl-admin topic create orders --partitions 6 --set retention.ms=86400000`
    """
    topic = NewTopic(name, partitions, replicas, settings_in(settings or ()))
    if dry_run:
        print_dry_run(run(where, lambda session: creation_plan(session, topic)))
        return

    made = run(where, lambda session: create_topic(session, topic))
    show_one(made, output)


@app.command("describe")
def topic_describe(where: NodeTarget, name: Topic, output: OutputOption = None) -> None:
    """Show a topic's settings and partitions. `start` is the offset of the oldest record, `end` that of the next one.

    Example: `sprawl-admin topic describe orders`
    """

    async def describe(session: Session) -> TopicDescription:
        description = await full_description(session, name)
        settings = description.settings or {}
        has_keyed_rows = description.table or "compact" in (settings.get("cleanup.policy") or "")
        if not description.formats and (has_keyed_rows or settings.keys() & {KEY_FORMAT, VALUE_FORMAT}):
            description.formats = await _formats(session, name)
        return description

    topic = run(where, describe)
    show(topic, output, topic.partitions)
    if unknown := [str(row.id) for row in topic.partitions if row.start is None or row.end is None]:
        click.echo(
            f"offsets of partition {some_names(unknown)} are unknown, because the leader is offline or silent, or has "
            "had too few in-sync replicas since its election; run `cluster doctor`",
            err=True,
        )


async def _formats(session: Session, topic: str) -> TopicFormats:
    from sprawl.admin.commands.record import reader_of, schemas_for  # most topic commands read no records
    from sprawl.operations.records.topic_formats import topic_formats

    reader = reader_of(topic, await schemas_for(None, session, _REGISTRY_SECONDS))
    return await topic_formats(session, reader, await visible_topic_config(session, topic))


@app.command("delete")
def topic_delete(
    where: NodeTarget,
    names: Annotated[list[str], Argument(complete=completion.topics)],
    purge: Annotated[
        bool,
        Option(
            "--purge",
            help="Delete permanently, so that `topic undelete` is not possible. Also applies to deleted topics.",
        ),
    ] = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Delete topics with all their records. Without `--yes`, only show them.

    Example: `sprawl-admin topic delete orders --yes`
    """
    if not yes and not purge:
        topics = run(where, lambda session: plan_delete(session, names))
        plan = run(where, lambda session: deletion_plan(session, topics))
        show_rows(topics, output)
        print_plan(plan)
        click.echo("nothing was deleted; add --yes to proceed", err=True)
        return

    if purge:
        planned = run(where, lambda session: plan_purge(session, names))
        notes = ["a purge cannot be undone, and also deletes Iceberg tables unless sprawl.table.delete is false"]
        notes += run(where, lambda session: purge_notes(session, planned))
    else:
        notes = run(where, lambda session: undo_notes(session, names))
    run(where, partial(warn_of_unread, question=lambda readers: readers.before_deletion(*names)))
    if not yes:
        show_rows(planned, output)
        click.echo("\n".join([*notes, "nothing was deleted; add --yes to proceed"]), err=True)
        return
    if purge:
        run(where, lambda session: purge_topics(session, planned))
    else:
        run(where, lambda session: delete_topics(session, names))
    report(f"{'purged' if purge else 'deleted'} {', '.join(names)}", list(map(NamedTopic, names)), output)
    for note in notes:
        click.echo(note, err=True)


@app.command("undelete")
def topic_undelete(
    where: NodeTarget,
    name: Annotated[str, Argument(help="The topic's name, or its ID from `topic list --deleted`.")],
    new_name: Annotated[str, Option("--as", help="Restore the topic under this name.", metavar="NAME")] = "",
    replace: Annotated[
        bool,
        Option(
            "--replace",
            help="If a topic with this name exists, delete it first. The replaced topic can be restored with `topic "
            "undelete`.",
        ),
    ] = False,
    drop_protection: DropProtection = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Restore a deleted topic with its records, settings and committed offsets. Without `--yes`, only check.

    Example: `sprawl-admin topic undelete orders --as orders-old --yes`
    """
    path = f"{DELETED_TOPICS}/{quote(name, safe='')}/undelete"
    options = UndeleteOptions(new_name, replace, plan=not yes, drop_protection=drop_protection)
    topic = ask(where, "POST", path, options, answer=UndeletedTopic)
    cells = {"name": topic.name, "id": topic.id, "partitions": topic.partitions, "deleted": utc(topic.deleted)}
    show_one(topic, output, columns=lambda _: cells)
    if not yes:
        print_plan(undeletion_plan(topic))
        click.echo("nothing was changed; add --yes to proceed", err=True)
        return

    for warning in topic.warnings:
        click.echo(f"warning: {warning}", err=True)
    click.echo(f"restored topic {topic.name}", err=True)


@app.command("alter")
def topic_alter(
    where: Target,
    name: Topic,
    partitions: Annotated[
        int | None, Option("--partitions", "-p", help="New total number of partitions.", min=1)
    ] = None,
    replicas: Annotated[int | None, Option("--replicas", "-r", help="New replication factor.", min=1)] = None,
    dry_run: DryRun = False,
    yes: Annotated[bool, Option("--yes", "-y", help="Add partitions although the topic is compacted.")] = False,
) -> None:
    """Add partitions to a topic, or change its number of replicas. To change its settings, use `config alter topic`.

    Example: `sprawl-admin topic alter orders --partitions 12`
    """
    if (partitions is None) is (replicas is None):
        fail("Choose one of --partitions and --replicas.", USAGE)

    if partitions is not None:
        if dry_run:
            print_plan(run(where, lambda session: partitions_plan(session, name, partitions)))
        elif not yes and run(where, lambda session: may_have_compacted_keys(session, name)):
            print_plan(run(where, lambda session: partitions_plan(session, name, partitions)))
            fail(
                f"Nothing was changed, because deleted keys of {name} could return. Copy the records to a new topic "
                "with more partitions, or add --yes to proceed.",
                CONFLICT,
            )
        else:
            run(where, partial(warn_of_unread, question=lambda readers: readers.before_more_partitions(name)))
            run(where, lambda session: add_partitions(session, name, partitions, only_check=False))
        click.echo(f"{name} {'would have' if dry_run else 'has'} {counted(partitions, 'partition')}")
        return
    assert replicas is not None, "one of both is given"
    moves = run(where, lambda session: set_replicas(session, name, replicas, execute=not dry_run))
    moving = len(moves)
    if dry_run:
        print_plan(reassignment_plan(moves))
        click.echo(f"{counted(moving, 'partition')} of {name} would get {counted(replicas, 'replica')}")
    else:
        progress = "; `sprawl-admin partition moves` shows the progress" if moving else ""
        click.echo(
            f"{counted(moving, 'partition')} of {name} {'is' if moving == 1 else 'are'} getting "
            f"{counted(replicas, 'replica')}{progress}"
        )


@app.command("grow")
def topic_grow(
    where: NodeTarget,
    names: Annotated[list[str] | None, Argument(help="Default: all topics.", complete=completion.topics)] = None,
    replicas: Annotated[
        int, Option("--replicas", "-r", help="Target replication factor.", min=2, metavar="N")
    ] = WANTED_REPLICAS,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Replicate topics to every host, up to 3, now and as hosts join. Without `--yes`, only show them.

    Example: `sprawl-admin topic grow --yes`
    """
    order = GrowthOrder(names or [], replicas, plan=not yes)
    topics = ask(where, "POST", "/v1/topic-growth", order, answer=list[GrowingTopic])
    show_rows(topics, output)
    if not topics:
        click.echo(f"all topics already have at least {counted(replicas, 'replica')}", err=True)
    elif yes:
        click.echo(
            "adding replicas on hosts that have none; `sprawl-admin partition moves` shows the progress", err=True
        )
    else:
        click.echo("nothing was changed; add --yes to proceed", err=True)


@app.command("trim")
def topic_trim(
    where: Target,
    name: Topic,
    partition: Annotated[int | None, Option("--partition", help="Only this partition. Default: all.", min=0)] = None,
    before: Annotated[
        int | None, Option("--before", help="The first offset to keep. Default: delete all records.", min=0)
    ] = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Delete the records before an offset, or all records. Without `--yes`, only show how many.

    Example: `sprawl-admin topic trim orders --partition 0 --before 5000 --yes`
    """
    run(
        where,
        partial(
            warn_of_unread, question=lambda readers: readers.before_deletion(name, partition=partition, before=before)
        ),
    )
    rows = run(where, lambda session: trim(session, name, partition, before, execute=yes))
    show_rows(rows, output)
    click.echo("trimmed" if yes else "nothing was changed; add --yes to proceed", err=True)
    if left := [str(row.id) for row in rows if row.begins_at is None]:
        fail(f"offline partitions were not trimmed: {', '.join(left)}; run `cluster doctor`", PARTIAL)


@app.command("accept-loss")
def topic_accept_loss(where: Target, name: Topic, yes: Yes = False) -> None:
    """Continue with the leaders' logs if followers, the cloud tier or the table have records that they lack.

    Without `--yes`, only show the plan. Use it only if an alert or the doctor advises it.

    Example: `sprawl-admin topic accept-loss orders --yes`
    """
    plan = run(where, lambda session: accept_loss(session, name, execute=yes))
    print_plan(plan)
    click.echo("accepted" if yes else "nothing was changed; add --yes to proceed", err=True)
