"""`sprawl-admin topic erase`: erases a key, and checks that no copy of its values remains."""

from __future__ import annotations

from base64 import b64encode
from functools import partial
from typing import Annotated, Final
from urllib.parse import urlencode

import click

from sprawl.admin.command_line import bytes_of
from sprawl.admin.commands.key import encoding_hint
from sprawl.admin.commands.record import Topic, reader_of, schemas_for
from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import CommandExit, fail, wrong_usage
from sprawl.admin.options import (
    LOCAL,
    Bootstrap,
    Http,
    Output,
    OutputOption,
    Timeout,
    Yes,
    for_people,
    show_rows,
    target,
)
from sprawl.admin.output import Cells, all_cells, visible
from sprawl.admin.schema_settings import RegistryOption, registry_for
from sprawl.admin.session import Session, run
from sprawl.admin.times import utc
from sprawl.base.contract.records import Base64Bytes, KeyCopy, KeyErasure
from sprawl.base.contract.stored_keys import KeyInFiles, StoredKeyQuery
from sprawl.operations.errors import NOT_FOUND, PARTIAL, UNHEALTHY, USAGE
from sprawl.records.schemas.exact_json import bytes_of_json

app: Final = CommandSet()
_CHECKED: Final = {
    True: ("values of the key are still stored", UNHEALTHY),
    None: ("no value of the key was found, but not all copies were searched", PARTIAL),
    False: ("no value of the key remains readable: all copies were searched", 0),
}


@app.command("erase")
def topic_erase(
    topic: Topic,
    key: Annotated[
        str, Option("--key", "-k", help="If keys have a schema, the key may be given as JSON.", show_default=False)
    ],
    is_base64: Annotated[bool, Option("--base64", help="The key is base64-encoded.")] = False,
    check: Annotated[
        bool,
        Option("--check", help="Search all copies, and exit with code 7 if any copy still has a value for the key."),
    ] = False,
    yes: Yes = False,
    registry: RegistryOption = None,
    bootstrap: Bootstrap = LOCAL,
    http: Http = "",
    output: OutputOption = None,
    timeout: Timeout = 10.0,
) -> None:
    """Erase a key from a topic and all its copies, and check the result. Without `--yes`, only show the plan.

    Exits with code 3 if the topic has no such key, with 7 if a value remains, and with 8 if some records or copies
    could not be searched.

    Example: `sprawl-admin topic erase customers --key c77 --yes`
    """
    from sprawl.features.erasure.operations import (  # `topic --help` imports this module
        ErasureStep,
        erase_key,
        incomplete_erasure,
    )

    if check and yes:
        fail("Choose one of --check and --yes.", USAGE)
    with wrong_usage(ValueError):
        wanted = bytes_of_json({"base64": key}) if is_base64 else bytes_of(key)
    settings = registry_for(registry, bootstrap)

    async def work(session: Session) -> KeyErasure:
        reader = reader_of(topic, await schemas_for(settings, session, timeout))
        step = ErasureStep.CHECK if check else ErasureStep.WRITE if yes else ErasureStep.PLAN
        search_files = partial(_search_files, session, timeout)
        return await erase_key(session, search_files, reader, wanted, step, report=partial(click.echo, err=True))

    erasure = run(target(bootstrap, timeout, http), work)
    if yes and erasure.readable is False and erasure.copies and for_people(output):
        click.echo("Removed:", err=True)
    if erasure.copies or not for_people(output):
        _show_copies(erasure.copies, output)
    if (compared := erasure.key_format) and compared.format:
        click.echo(f"Key format: {compared.format} ({compared.evidence}).", err=True)
    for warning in (*erasure.gaps, *erasure.notes):
        click.echo(f"Warning: {visible(warning)}.", err=True)
    is_stored = any(copy.records or copy.tombstone for copy in erasure.copies)
    hint = "" if is_base64 or is_stored else encoding_hint(key)
    if hint and (check or erasure.gaps):
        click.echo(f"Warning: neither a value nor a tombstone was found for this key in {topic}.{hint}", err=True)
    if check:
        verdict, code = _CHECKED[erasure.readable]
        click.echo(verdict, err=True)
        raise CommandExit(code)
    if yes and erasure.readable is not False:
        fail(f"{incomplete_erasure(erasure)}.", _CHECKED[erasure.readable][1])
    if erasure.gaps:
        fail("nothing was changed, and the key may have records that were not found: see the warnings above.", PARTIAL)
    if not erasure.copies:
        fail(f"{topic} has no record with the key {visible(key)}.{hint}", NOT_FOUND)
    click.echo(
        f"the key is erased; {_CHECKED[False][0]}" if yes else "nothing was changed; add --yes to proceed", err=True
    )


async def _search_files(session: Session, timeout: float, query: StoredKeyQuery) -> KeyInFiles | None:
    parameters = {
        "keys": ",".join(b64encode(form).decode() for form in (query.key, *query.forms)),
        "seconds": round(query.seconds),
    }
    if query.erase is not None:
        parameters["copies"] = query.erase.value
        parameters["before"] = ",".join(f"{partition}:{offset}" for partition, offset in query.before.items())
    elif query.only_other_topics:
        parameters["only_other_topics"] = "true"
    elif query.set_aside is None:
        parameters["only_table"] = str(query.only_table).lower()
    resource = "stored-key" if query.set_aside is None else "set-aside-key"
    path = f"/v1/topics/{query.topic}/{resource}?{urlencode(parameters)}"
    if query.erase is not None:
        return await session.http("DELETE", path, timeout=query.seconds + timeout, answer=KeyInFiles)
    return await session.get_if_served(path, KeyInFiles, query.seconds + timeout)


def _show_copies(copies: list[KeyCopy], output: Output | None) -> None:
    """Lists the key's spellings below the table, because Connect's are too long for a column."""
    spellings = dict.fromkeys(filter(None, map(_spelling, copies)) if for_people(output) else ())
    labels = {spelling: f"#{number}" for number, spelling in enumerate(spellings, 1)}
    show_rows(copies, output, columns=partial(_copy_cells, labels))
    for spelling, label in labels.items():
        click.echo(f"Key {label}: {visible(spelling)}")


def _spelling(copy: KeyCopy) -> str:
    return f"{copy.key.base64} (base64)" if isinstance(copy.key, Base64Bytes) else copy.key or ""


def _copy_cells(labels: dict[str, str], copy: KeyCopy) -> Cells:
    records = "not searched" if copy.records is None else copy.records
    key = labels.get(_spelling(copy), _spelling(copy))
    cells = {**all_cells(copy), "key": key, "records": records, "latest": utc(copy.latest)}
    return {name: cell for name, cell in cells.items() if name != "gone_by"}
