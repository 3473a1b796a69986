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
from sprawl.admin.operations.errors import NOT_FOUND, PARTIAL, UNHEALTHY, USAGE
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
from sprawl.base.contract.stored_keys import KeyInFiles, SetAsideAction, StoredKeyQuery
from sprawl.base.schemas.exact_json import bytes_of_json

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
    """Erase a key from a compacted topic, and from its set-aside copies. Without `--yes`, only show the plan.

    Exits with code 3 if the topic has no such key, and with 8 if some records or copies could not be searched.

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
        return await erase_key(session, partial(_search_files, session, timeout), reader, wanted, step)

    erasure = run(target(bootstrap, timeout, http), work)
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
    has_tombstones = any(copy.tombstone for copy in erasure.copies)
    if erasure.gaps:
        outcome = "the tombstones were written" if has_tombstones else "no tombstone was written"
        outcome = outcome if yes else "nothing was changed"
        fail(f"{outcome}, and the key may have records that were not found: see the warnings above.", PARTIAL)
    if not erasure.copies:
        fail(f"{topic} has no record with the key {visible(key)}.{hint}", NOT_FOUND)
    done = "the tombstones were written; use --check to see when compaction has removed the values"
    if not has_tombstones:
        done = "only set-aside copies were changed, so no tombstone was needed; use --check to confirm the erasure"
    click.echo(done if yes else "nothing was changed; add --yes to proceed", err=True)


async def _search_files(session: Session, timeout: float, query: StoredKeyQuery) -> KeyInFiles | None:
    parameters = {
        "keys": ",".join(b64encode(form).decode() for form in (query.key, *query.forms)),
        "seconds": round(query.seconds),
    }
    if query.set_aside is None:
        parameters["only_table"] = str(query.only_table).lower()
    resource = "stored-key" if query.set_aside is None else "set-aside-key"
    path = f"/v1/topics/{query.topic}/{resource}?{urlencode(parameters)}"
    if query.set_aside is SetAsideAction.ERASE:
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
    gone_by = "no limit" if copy.gone_by is None else utc(copy.gone_by)
    if copy.records == 0 or copy.place in ("journal", "trash", "second region"):  # the nodes' settings decide
        gone_by = ""
    key = labels.get(_spelling(copy), _spelling(copy))
    return {**all_cells(copy), "key": key, "records": records, "latest": utc(copy.latest), "gone_by": gone_by}
