"""`sprawl-admin topic get` and `topic erase`: the records of one key."""

from __future__ import annotations

import re
from base64 import b64encode
from typing import Annotated, Final

import click

from sprawl.admin.command_line import bytes_of
from sprawl.admin.commands.record import Separator, Topic, reader_of, schemas_for
from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import CommandExit, fail, wrong_usage
from sprawl.admin.operations.errors import NOT_FOUND, PARTIAL, UNHEALTHY, USAGE
from sprawl.admin.operations.records.key_search import KeyRecords, KeySearch, KeySurvey
from sprawl.admin.operations.records.record_lines import LineFormat, write_line
from sprawl.admin.operations.records.record_reading import refusal_for
from sprawl.admin.options import LOCAL, Bootstrap, Http, OutputOption, Timeout, Yes, for_people, show_rows, target
from sprawl.admin.output import Cells, all_cells, visible
from sprawl.admin.schema_settings import RegistryOption, registry_for
from sprawl.admin.session import Session, run
from sprawl.admin.times import utc
from sprawl.base.contract.records import KeyCopy, KeyErasure
from sprawl.base.schemas.exact_json import bytes_of_json
from sprawl.broker.reading.left_out import LeftOut

app: Final = CommandSet()
_CHECKED: Final = {
    True: ("values of the key are still stored", UNHEALTHY),
    None: ("no value of the key was found, but not all copies were searched", PARTIAL),
    False: ("no value of the key can be read: all copies were searched", 0),
}


@app.command("get")
def topic_get(
    topic: Topic,
    key: str,
    history: Annotated[bool, Option("--history", help="Print older records, too, the newest first.")] = False,
    count: Annotated[int, Option("--count", "-c", help="Most records of the history.", min=1)] = 10_000,
    is_base64: Annotated[bool, Option("--base64", help="KEY is the key's bytes in base64.")] = False,
    shape: Annotated[
        LineFormat | None,
        Option("--format", "-f", help="As for `topic consume`.", show_default="value, or json for --history"),
    ] = None,
    separator: Separator = "\t",
    registry: RegistryOption = None,
    bootstrap: Bootstrap = LOCAL,
    timeout: Timeout = 10.0,
) -> None:
    """Print the newest record of a key. If keys have a schema, KEY may be JSON.

    Exit code 3: the key has no record, or was deleted. Exit code 8: some records could not be searched.

    Example: `sprawl-admin topic get customers c77 --history`
    """
    with wrong_usage(ValueError):
        wanted = bytes_of_json({"base64": key}) if is_base64 else bytes_of(key)
    settings = registry_for(registry, bootstrap)
    shape = shape or (LineFormat.JSON if history else LineFormat.VALUE)

    async def work(session: Session) -> tuple[KeyRecords, list[str]]:
        schemas = await schemas_for(settings, session, timeout)
        reader = reader_of(topic, schemas)
        search = KeySearch(session, reader, wanted)
        result = await (search.history(count) if history else search.newest())
        lines = []
        for partition, record in result.records:
            if isinstance(record, LeftOut):
                raise refusal_for(f"{topic}-{partition}@{record.offset}", record)
            decoded = {} if schemas is None else await schemas.contents(topic, record)
            if history or record.value is not None:
                lines.append(write_line(topic, partition, record, shape, separator, decoded))
        if result.records and not lines:
            stored, _ = await KeySurvey(session, reader, wanted).stored()
            if live := ", ".join(str(form.partition) for form in stored if form.is_live):
                step = "`topic erase` removes them"
                click.echo(f"Warning: partitions {live} keep older values without a tombstone: {step}.", err=True)
        return result, lines

    result, lines = run(target(bootstrap, timeout), work)
    gaps = list(result.gaps(topic))
    for gap in gaps:
        click.echo(f"Warning: {gap}.", err=True)
    if result.held_back:
        partitions = ", ".join(map(str, result.held_back))
        click.echo(f"Warning: records behind an open transaction were not searched: partitions {partitions}.", err=True)
    if result.has_more:
        click.echo(f"There are more than these {count} records: use --count.", err=True)
    for line in lines:
        click.echo(line)
    if gaps:
        raise CommandExit(PARTIAL)
    if not result.records:
        fail(f"{topic} has no record with the key {visible(key)}.{'' if is_base64 else _hint(key)}", NOT_FOUND)
    if not lines:
        deleted = utc(result.records[0][1].timestamp)
        fail(f"the key {visible(key)} was deleted at {deleted}; --history shows its older records.", NOT_FOUND)


@app.command("erase")
def topic_erase(
    topic: Topic,
    key: Annotated[str, Option("--key", "-k", help="If keys have a schema, it may be JSON.", show_default=False)],
    is_base64: Annotated[bool, Option("--base64", help="The key is given as its bytes in base64.")] = False,
    check: Annotated[bool, Option("--check", help="Search all copies; end with 7 while one has a value.")] = False,
    yes: Yes = False,
    registry: RegistryOption = None,
    bootstrap: Bootstrap = LOCAL,
    http: Http = "",
    output: OutputOption = None,
    timeout: Timeout = 10.0,
) -> None:
    """Write a tombstone to each partition of a compacted topic that has a key. Without `--yes`, only show the plan.

    Exit code 3: the topic has no such key. Exit code 8: some records or copies could not be searched.

    Example: `sprawl-admin topic erase customers --key c77 --yes`
    """
    from sprawl.features.erasure.operations import ErasureStep, erase_key  # `topic --help` imports this module

    if check and yes:
        fail("Choose one of --check and --yes.", USAGE)
    with wrong_usage(ValueError):
        wanted = bytes_of_json({"base64": key}) if is_base64 else bytes_of(key)
    settings = registry_for(registry, bootstrap)

    async def work(session: Session) -> KeyErasure:
        reader = reader_of(topic, await schemas_for(settings, session, timeout))
        step = ErasureStep.CHECK if check else ErasureStep.WRITE if yes else ErasureStep.PLAN
        return await erase_key(session, reader, wanted, step)

    erasure = run(target(bootstrap, timeout, http), work)
    if erasure.copies or not for_people(output):
        show_rows(erasure.copies, output, columns=_copy_cells)
    for warning in (*erasure.gaps, *erasure.notes):
        click.echo(f"Warning: {warning}.", err=True)
    if check:
        verdict, code = _CHECKED[erasure.readable]
        if not erasure.copies and not is_base64 and (hint := _hint(key)):
            click.echo(f"Warning: {topic} has no tombstone of this key either.{hint}", err=True)
        click.echo(verdict, err=True)
        raise CommandExit(code)
    if erasure.gaps:
        fail("the key may have further records: repeat the command later.", PARTIAL)
    if not erasure.copies:
        fail(f"{topic} has no record with the key {visible(key)}.{'' if is_base64 else _hint(key)}", NOT_FOUND)
    done = "the tombstones are written; --check tells when compaction has removed the values"
    click.echo(done if yes else "nothing was changed; --yes does it", err=True)


def _copy_cells(copy: KeyCopy) -> Cells:
    records = "not searched" if copy.records is None else copy.records
    gone_by = "no limit" if copy.gone_by is None else utc(copy.gone_by)
    if copy.records == 0 or copy.place in ("journal", "trash", "second region"):  # the nodes' settings decide
        gone_by = ""
    return {**all_cells(copy), "records": records, "latest": utc(copy.latest), "gone_by": gone_by}


def _hint(key: str) -> str:
    """Names other bytes that a producer may have written for the key."""
    if re.fullmatch(r"-?[0-9]{1,18}", key):
        number = int(key)
        forms = [
            f"{b64encode(number.to_bytes(size, signed=True)).decode()} ({name})"
            for name, size in (("int", 4), ("long", 8))
            if -(256**size) <= 2 * number < 256**size
        ]
        return f" If keys are binary numbers, use --base64 with {' or '.join(forms)}."
    if key.startswith(("{", "[")):
        return " JSON without a schema must have the same spaces and order as the record's key."
    return ""
