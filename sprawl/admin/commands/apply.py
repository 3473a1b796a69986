"""`sprawl-admin apply` and `export`: topics, groups' settings, ACLs and quotas as files."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import click

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import CommandExit, fail, wrong_usage
from sprawl.admin.options import OutputOption, Yes, for_people, show_rows
from sprawl.admin.output import visible
from sprawl.admin.session import Session, run
from sprawl.admin.target import Target
from sprawl.base.config.named_files import read_file
from sprawl.base.contract.topics import DeclaredChange
from sprawl.operations.errors import PARTIAL, UNHEALTHY, USAGE, ClusterRefusedError

app = CommandSet()


@app.command("apply")
def apply(
    where: Target,
    paths: Annotated[
        list[str], Argument(help="YAML files, or directories of them. - is standard input.", metavar="FILE...")
    ],
    prune: Annotated[
        bool, Option("--prune", help="Also delete undeclared resources whose names match the `claims` of the files.")
    ] = False,
    check: Annotated[bool, Option("--check", help="Exit with code 7 if the cluster differs from the files.")] = False,
    allow_lockout: Annotated[
        bool, Option("--allow-lockout", help="Proceed even if the plan revokes your own permissions.")
    ] = False,
    strimzi_cluster: Annotated[
        str | None, Option(help="Read only resources whose strimzi.io/cluster label has this value.", metavar="NAME")
    ] = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Apply topics, group settings, ACLs and quotas from files. Without `--yes`, only show the plan.

    The files may also contain Strimzi's KafkaTopic and KafkaUser resources.

    Example: `sprawl-admin apply topics.yaml --yes`
    """
    from sprawl.operations.declared.applying import FilePlan  # `sprawl-admin --help` imports this module
    from sprawl.operations.declared.folders import read_files

    if check and yes:
        fail("Choose one of --check and --yes.", USAGE)
    with wrong_usage(OSError, ClusterRefusedError):
        contents = {name: read_file(name) for path in paths for name in _files_at(path)}
        files = read_files(contents, contents.keys() - paths, strimzi_cluster)
    _say_left_out(files.left_out)
    if files.unread and not (files.places or files.claimed or files.excluded):
        fail("the files contain no supported declarations", USAGE)

    async def work(session: Session) -> list[DeclaredChange]:
        plan = FilePlan(session, files, prune=prune, host=session.local_host)
        changes = await plan.check()
        if changes or not for_people(output):
            show_rows(changes, output)
        if yes:
            await plan.carry_out(allow_lockout=allow_lockout)
        elif plan.lockout:
            click.echo(f"warning: {visible(plan.lockout)}", err=True)
        return changes

    changes = run(where, work, once=True)
    click.echo(_summary(changes, is_done=yes, is_whole=not files.unread), err=True)
    if check and changes:
        raise CommandExit(UNHEALTHY)


@app.command("export")
def export(where: Target) -> None:
    """Print a cluster's topics, group settings, ACLs and quotas as a file for `apply`.

    Example: `sprawl-admin export > topics.yaml`
    """
    from sprawl.operations.declared.cluster_state import whole_state
    from sprawl.operations.declared.files import file_of

    state = run(where, whole_state)
    click.echo(file_of(state), nl=False)
    _say_left_out(state.left_out)
    if state.left_out:
        raise CommandExit(PARTIAL)


def _files_at(path: str) -> list[str]:
    """Finds the files at a path. Skips hidden directories, such as `.github`, and those of a mounted ConfigMap."""
    from sprawl.operations.declared.folders import OTHER_SUFFIXES, YAML_SUFFIXES

    if not Path(path).is_dir():
        return [path]
    files = [
        str(file)
        for file in sorted(Path(path).rglob("*"))
        if file.suffix.lower() in YAML_SUFFIXES + OTHER_SUFFIXES
        and not file.is_dir()
        and not any(part[0] == "." for part in file.relative_to(path).parts)
    ]
    if not any(file.lower().endswith(YAML_SUFFIXES) for file in files):
        fail(f"{path} contains no .yaml or .yml files", USAGE)
    return files


def _say_left_out(parts: list[str]) -> None:
    for part in parts:
        click.echo(f"skipped: {visible(part)}", err=True)


def _summary(changes: list[DeclaredChange], *, is_done: bool, is_whole: bool) -> str:
    if not changes:
        return "the cluster matches the files" + (
            "" if is_whole else ", but skipped files and resources were not compared"
        )
    if all(change.action == "keep" for change in changes):
        return "nothing to do without --prune" if is_whole else "nothing to do: see the notes"
    return "done" if is_done else "nothing was changed; add --yes to proceed"
