"""`sprawl-admin schema ...`: lists the subjects of the schema registry, and registers schemas from files."""

from __future__ import annotations

import json
import re
from difflib import unified_diff
from typing import Annotated, Final
from urllib.parse import quote

import click
from msgspec import structs

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import CommandExit, fail
from sprawl.admin.options import LOCAL, Bootstrap, Http, Output, OutputOption, Timeout, for_people, show_one, show_rows
from sprawl.admin.registry_client import RegistryClient
from sprawl.admin.schema_settings import RegistryOption
from sprawl.base.config.named_files import read_file
from sprawl.base.config.text_files import EncodingError, decode_text
from sprawl.base.contract.subjects import (
    CompatibilityAnswer,
    ListedSchema,
    RegisteredVersion,
    SchemaComparison,
    SchemaDescription,
    SchemaDraft,
    SubjectReference,
)
from sprawl.operations.errors import UNHEALTHY, USAGE

app = CommandSet()
Subject = Annotated[str, Argument(help="The subject, such as `orders-value` (TOPIC-value or TOPIC-key).")]
SchemaFile = Annotated[str, Argument(help="An .avsc, .proto or .json file, or - for standard input.", metavar="FILE")]
Kind = Annotated[
    str | None,
    Option("--type", help="avro, protobuf or json.", show_default="from the file extension", metavar="TYPE"),
]
References = Annotated[
    list[str] | None,
    Option(
        "--reference",
        help="Another schema that the file imports as NAME. Default: that schema's newest version. May be repeated.",
        metavar="NAME=SUBJECT[:VERSION]",
    ),
]
_KINDS: Final = {".avsc": "AVRO", ".avro": "AVRO", ".proto": "PROTOBUF", ".json": "JSON", ".jsonschema": "JSON"}
_IMPORT: Final = re.compile(r'^\s*import\s+(?:public\s+|weak\s+)?"([^"]+)"', re.MULTILINE)
_KNOWN: Final = ("google/", "confluent/")
_REASON: Final = re.compile(r"description:['\"](.*?)['\"](?:, \w+:|}$)", re.DOTALL)
_MORE: Final = re.compile(r"additionalInfo:['\"](.*?)['\"](?:, \w+:|}$)", re.DOTALL)


@app.command("list")
def schema_list(
    registry: RegistryOption = None,
    output: OutputOption = None,
    bootstrap: Bootstrap = LOCAL,
    http: Http = "",
    timeout: Timeout = 10.0,
) -> None:
    """List subjects with their latest versions.

    Example: `sprawl-admin schema list`
    """
    show_rows([_row(each) for each in RegistryClient(registry, bootstrap, http, timeout).newest()], output)


@app.command("describe")
def schema_describe(
    subject: Subject,
    version: Annotated[int | None, Option("--version", help="Default: the newest.", min=1)] = None,
    text: Annotated[bool, Option("--text", help="Print only the schema text.")] = False,
    registry: RegistryOption = None,
    output: OutputOption = None,
    bootstrap: Bootstrap = LOCAL,
    http: Http = "",
    timeout: Timeout = 10.0,
) -> None:
    """Show a version of a subject.

    Example: `sprawl-admin schema describe orders-value --version 3 --text > order.avsc`
    """
    client = RegistryClient(registry, bootstrap, http, timeout)
    schema = client.version(subject, version)
    if text:
        click.echo(_indented(schema))
        return
    versions = client.ask("GET", f"/subjects/{quote(subject, safe='')}/versions", answer=list[int])
    row, references = structs.asdict(_row(schema)), schema.references or []
    show_one(SchemaDescription(**row, versions=versions, references=references, schema=schema.schema), output)


@app.command("register")
def schema_register(
    subject: Subject,
    file: SchemaFile,
    kind: Kind = None,
    references: References = None,
    registry: RegistryOption = None,
    output: OutputOption = None,
    bootstrap: Bootstrap = LOCAL,
    http: Http = "",
    timeout: Timeout = 10.0,
) -> None:
    """Register a file as a subject's next version. A schema that is already registered keeps its version.

    Example: `sprawl-admin schema register orders-value order.avsc`
    """
    client = RegistryClient(registry, bootstrap, http, timeout)
    body = _body(client, file, kind, references or ())
    path = f"/subjects/{quote(subject, safe='')}"
    client.ask("POST", f"{path}/versions", body, answer=object)  # older registries return only the ID
    schema = client.ask("POST", path, body, answer=RegisteredVersion)
    schema.schema_type = body.schema_type
    show_one(_row(schema), output)


@app.command("check")
def schema_check(
    subject: Subject,
    file: SchemaFile,
    kind: Kind = None,
    references: References = None,
    registry: RegistryOption = None,
    output: OutputOption = None,
    bootstrap: Bootstrap = LOCAL,
    http: Http = "",
    timeout: Timeout = 10.0,
) -> None:
    """Check a file's compatibility with a subject, without registering it. Exits with code 7 if it is incompatible.

    Example: `sprawl-admin schema check orders-value order.avsc`
    """
    client = RegistryClient(registry, bootstrap, http, timeout)
    body = _body(client, file, kind, references or ())
    _tell(
        _verdict(client, subject, "", body),
        f"{file} is compatible, and can be registered as the next version of {subject}",
        output,
    )


@app.command("compare")
def schema_compare(
    subject: Subject,
    old: Annotated[int, Argument(help="A version.", min=1)],
    new: Annotated[int | None, Argument(help="The version to compare with. Default: the latest.", min=1)] = None,
    registry: RegistryOption = None,
    output: OutputOption = None,
    bootstrap: Bootstrap = LOCAL,
    http: Http = "",
    timeout: Timeout = 10.0,
) -> None:
    """Show the differences between two versions. Exits with code 7 if the second is incompatible with the first.

    Example: `sprawl-admin schema compare orders-value 1 3`
    """
    client = RegistryClient(registry, bootstrap, http, timeout)
    before, after = client.version(subject, old), client.version(subject, new)
    first, second = (f"{subject} version {each.version}" for each in (before, after))
    lines = list(unified_diff(_indented(before).split("\n"), _indented(after).split("\n"), first, second, lineterm=""))
    body = SchemaDraft(schema=after.schema, schema_type=after.schema_type, references=after.references or None)
    verdict = _verdict(client, subject, f"/{old}", body)
    if for_people(output):
        click.echo("\n".join(lines) if lines else "no differences")
    verdict.differences = lines
    _tell(verdict, f"version {after.version} is compatible with version {old}", output)


def _row(schema: RegisteredVersion) -> ListedSchema:
    kind = (schema.schema_type or "AVRO").lower()
    return ListedSchema(schema.subject, schema.version, schema.id, kind)


def _indented(schema: RegisteredVersion) -> str:
    """Returns the schema with a line for each part. Registries keep JSON on one line."""
    text = schema.schema
    try:
        return json.dumps(json.loads(text), indent=2, ensure_ascii=False)
    except ValueError:
        return text.rstrip("\n")


def _body(client: RegistryClient, file: str, kind: str | None, references: list[str] | tuple[()]) -> SchemaDraft:
    """Builds the request body from a schema file, or exits if the file is unusable."""
    ending = file[file.rfind(".") :].lower() if "." in file else ""
    chosen = (kind or _KINDS.get(ending, "")).upper()
    if chosen not in _KINDS.values():
        fail(f"{file}: add --type avro, --type protobuf or --type json", USAGE)
    try:
        text = decode_text(read_file(file))
    except OSError as problem:
        fail(f"{file}: {problem.strerror or problem}", USAGE)
    except EncodingError as problem:
        fail(f"{file}: {problem}", USAGE)
    if not text.strip():
        fail(f"{file} is empty", USAGE)
    found = [_reference(client, reference) for reference in references]
    named = {each.name for each in found}
    if chosen == "PROTOBUF":
        for name in _IMPORT.findall(text):
            if name not in named and not name.startswith(_KNOWN):
                fail(f"{file} imports {name}: register it, and add --reference {name}=SUBJECT", USAGE)
    return SchemaDraft(schema=text, schema_type=chosen, references=found)


def _reference(client: RegistryClient, text: str) -> SubjectReference:
    name, sign, place = text.partition("=")
    subject, colon, version = place.rpartition(":")
    if not sign or not name or not place:
        fail(f"{text}: a reference is NAME=SUBJECT or NAME=SUBJECT:VERSION, such as address.proto=address:1", USAGE)
    if colon and subject and version.isdecimal():
        return SubjectReference(name, subject, int(version))
    return SubjectReference(name, place, client.version(place, None).version)


def _verdict(client: RegistryClient, subject: str, version: str, body: SchemaDraft) -> SchemaComparison:
    path = f"/compatibility/subjects/{quote(subject, safe='')}/versions{version}?verbose=true"
    answer = client.ask("POST", path, body, answer=CompatibilityAnswer, missing=CompatibilityAnswer(True))
    messages = answer.messages or []
    reasons = [message for message in messages if "description:" in message]  # others repeat schemas and settings
    return SchemaComparison(answer.is_compatible, list(map(_in_words, reasons or messages)))


def _in_words(message: str) -> str:
    """Extracts readable text from a reason such as `{errorType:'...', description:'...', additionalInfo:'...'}`."""
    parts = [found[1] for each in (_REASON, _MORE) if (found := each.search(message))]
    return ": ".join(parts) or message


def _tell(verdict: SchemaComparison, good: str, output: Output | None) -> None:
    """Ends the command with exit code 7 if the schemas are not compatible."""
    if not for_people(output):
        show_one(verdict, output)
    elif verdict.compatible:
        click.echo(good)
    else:
        click.echo("\n".join(["not compatible:", *(f"- {reason}" for reason in verdict.reasons)]), err=True)
    if not verdict.compatible:
        raise CommandExit(UNHEALTHY)
