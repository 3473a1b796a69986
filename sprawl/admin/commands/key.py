"""`sprawl-admin topic get`: prints the records of one key."""

from __future__ import annotations

import re
from base64 import b64encode
from typing import Annotated, Final

import click

from sprawl.admin.command_line import bytes_of
from sprawl.admin.commands.record import Separator, Topic, reader_of, schemas_for
from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import CommandExit, fail, wrong_usage
from sprawl.admin.options import LOCAL, Bootstrap, Timeout, target
from sprawl.admin.output import visible
from sprawl.admin.schema_settings import RegistryOption, registry_for
from sprawl.admin.session import Session, run
from sprawl.admin.times import utc
from sprawl.operations.configs import visible_topic_config
from sprawl.operations.errors import NOT_FOUND, PARTIAL
from sprawl.operations.records.key_search import KeyRecords, KeySearch, KeySurvey
from sprawl.operations.records.record_lines import LineFormat, write_line
from sprawl.operations.records.record_reading import refusal_for
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.schemas.exact_json import bytes_of_json

app: Final = CommandSet()


@app.command("get")
def topic_get(
    topic: Topic,
    key: str,
    history: Annotated[bool, Option("--history", help="Also print older records, newest first.")] = False,
    count: Annotated[int, Option("--count", "-c", help="Maximum number of history records.", min=1)] = 10_000,
    is_base64: Annotated[bool, Option("--base64", help="KEY is base64-encoded.")] = False,
    shape: Annotated[
        LineFormat | None,
        Option(
            "--format", "-f", help="Output format, as in `topic consume`.", show_default="value, or json for --history"
        ),
    ] = None,
    separator: Separator = "\t",
    registry: RegistryOption = None,
    bootstrap: Bootstrap = LOCAL,
    timeout: Timeout = 10.0,
) -> None:
    """Print the latest record of a key. If keys have a schema, KEY may be JSON.

    Exits with code 3 if the key has no record or was deleted, and with 8 if some records could not be searched.

    Example: `sprawl-admin topic get customers c77 --history`
    """
    with wrong_usage(ValueError):
        wanted = bytes_of_json({"base64": key}) if is_base64 else bytes_of(key)
    settings = registry_for(registry, bootstrap)
    shape = shape or (LineFormat.JSON if history else LineFormat.VALUE)

    async def work(session: Session) -> tuple[KeyRecords, list[str]]:
        schemas = await schemas_for(settings, session, timeout)
        reader = reader_of(topic, schemas)
        key_settings = (await visible_topic_config(session, topic)).key_settings
        search = KeySearch(session, reader, wanted, settings=key_settings)
        result = await (search.history(count) if history else search.newest())
        lines = []
        for partition, record in result.records:
            if isinstance(record, LeftOut):
                raise refusal_for(f"{topic}-{partition}@{record.offset}", record)
            decoded = {} if schemas is None else await schemas.contents(topic, record)
            if history or record.value is not None:
                lines.append(write_line(topic, partition, record, shape, separator, decoded))
        if result.records and not lines:
            stored, _ = await KeySurvey(session, reader, wanted, settings=key_settings).stored()
            if live := ", ".join(str(form.partition) for form in stored if form.is_live):
                step = "`topic erase` removes them"
                click.echo(
                    f"Warning: partitions {live} keep older values of the key, because they have no tombstone for it: "
                    f"{step}.",
                    err=True,
                )
        return result, lines

    result, lines = run(target(bootstrap, timeout), work)
    gaps = list(result.gaps(topic))
    for gap in gaps:
        click.echo(f"Warning: {gap}.", err=True)
    if result.held_back:
        partitions = ", ".join(map(str, result.held_back))
        click.echo(f"Warning: records after an open transaction were not searched: partitions {partitions}.", err=True)
    if result.has_more:
        click.echo(f"Only {count} records are shown: use --count to show more.", err=True)
    for line in lines:
        click.echo(line)
    if gaps:
        raise CommandExit(PARTIAL)
    if not result.records:
        fail(f"{topic} has no record with the key {visible(key)}.{'' if is_base64 else encoding_hint(key)}", NOT_FOUND)
    if not lines:
        deleted = utc(result.records[0][1].timestamp)
        fail(f"the key {visible(key)} was deleted at {deleted}; --history shows its older records.", NOT_FOUND)


def encoding_hint(key: str) -> str:
    """Suggests other encodings that a producer may have used for the key."""
    if re.fullmatch(r"-?[0-9]{1,18}", key):
        number = int(key)
        forms = [
            f"{b64encode(number.to_bytes(size, signed=True)).decode()} ({name})"
            for name, size in (("int", 4), ("long", 8))
            if -(256**size) <= 2 * number < 256**size
        ]
        return (
            f" If keys are binary numbers, use --base64 with {' or '.join(forms)}."
            f' If they have fields, give the key as JSON, such as {{"id":{number}}}.'
        )
    if key.startswith("["):
        return " A JSON array without a schema must match exactly, including whitespace and field order."
    return ""
