"""`sprawl-admin topic get TOPIC KEY`: the newest record of a key, or its history."""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Iterator
from typing import Annotated, Final

import typer

from sprawl.admin.command_line import bytes_of
from sprawl.admin.commands.record import Separator, Topic, schemas_for
from sprawl.admin.errors import fail, wrong_usage
from sprawl.admin.options import LOCAL, Bootstrap, Timeout, target
from sprawl.admin.output import visible
from sprawl.admin.schema_settings import RegistryOption, registry_for
from sprawl.admin.session import Session, run
from sprawl.admin.times import utc
from sprawl.operations.errors import NOT_FOUND, PARTIAL
from sprawl.operations.key_search import KeyRecords, KeySearch
from sprawl.operations.record_lines import LineFormat, write_line
from sprawl.operations.record_reading import refusal_for
from sprawl.reading.budget import ANY_SIZE
from sprawl.reading.left_out import LeftOut
from sprawl.reading.reader import RecordReader
from sprawl.schemas.exact_json import bytes_of_json

app: Final = typer.Typer()


@app.command("get")
def topic_get(
    topic: Topic,
    key: Annotated[str, typer.Argument(show_default=False)],
    history: Annotated[bool, typer.Option("--history", help="Print older records, too, the newest first.")] = False,
    count: Annotated[int, typer.Option("--count", "-c", help="Most records of the history.", min=1)] = 10_000,
    is_base64: Annotated[bool, typer.Option("--base64", help="KEY is the key's bytes in base64.")] = False,
    shape: Annotated[
        LineFormat | None,
        typer.Option("--format", "-f", help="As for `topic consume`.", show_default="value, or json for --history"),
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
        reader = (
            RecordReader(topic, mask=None, quota=None, largest=ANY_SIZE) if schemas is None else schemas.reader(topic)
        )
        search = KeySearch(session, reader, wanted)
        result = await (search.history(count) if history else search.newest())
        lines = []
        for partition, record in result.records:
            if isinstance(record, LeftOut):
                raise refusal_for(f"{topic}-{partition}@{record.offset}", record)
            decoded = {} if schemas is None else await schemas.contents(topic, record)
            if history or record.value is not None:
                lines.append(write_line(topic, partition, record, shape, separator, decoded))
        return result, lines

    result, lines = run(target(bootstrap, timeout), work)
    gaps = list(_gaps(topic, result))
    for gap in gaps:
        typer.echo(f"Warning: {gap}.", err=True)
    if result.held_back:
        partitions = ", ".join(map(str, result.held_back))
        typer.echo(f"Warning: records behind an open transaction were not searched: partitions {partitions}.", err=True)
    if result.has_more:
        typer.echo(f"There are more than these {count} records: use --count.", err=True)
    for line in lines:
        typer.echo(line)
    if gaps:
        raise typer.Exit(PARTIAL)
    if not result.records:
        fail(f"{topic} has no record with the key {visible(key)}.{'' if is_base64 else _hint(key)}", NOT_FOUND)
    if not lines:
        deleted = utc(result.records[0][1].timestamp)
        fail(f"the key {visible(key)} was deleted at {deleted}; --history shows its older records.", NOT_FOUND)


def _gaps(topic: str, result: KeyRecords) -> Iterator[str]:
    """Yields the reasons why the search may have missed records of the key."""
    if result.unavailable:
        partitions = ", ".join(map(str, result.unavailable))
        yield f"partitions {partitions} do not answer, and may have newer records of the key"
    for partition, record in result.unreadable:
        yield f"{topic}-{partition}@{record.offset} may have the key: {record.problem}"
    if result.schema_problem:
        yield f"keys with a schema were not compared: {result.schema_problem}"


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
