"""Each `-o json` has the fields that it was released with.

`released_output.txt` has commands, each with its fields in the indented line below. They run in their order on one
cluster. If the rows of a command need a rare state, `=` names their struct instead.
"""

from __future__ import annotations

import json
import pkgutil
import shlex
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from string import Template

import pytest
from click.testing import CliRunner, Result
from confluent_kafka import Consumer, Producer

from sprawl.admin import cli
from sprawl.operations.http.json_types import JsonType, json_type
from sprawl.testing import Cluster
from tests.admin.command_tree import COMMANDS
from tests.admin.kafka_files import batch
from tests.admin.tier import Place

_LINES = Path(__file__).with_name("released_output.txt").read_text().replace("\n    ", "\t").splitlines()
RELEASED = [(command, set(fields.split())) for command, _, fields in (line.partition("\t") for line in _LINES)]


@contextmanager
def used_cluster(directory: Path) -> Iterator[dict[str, str]]:
    """Starts a cluster with a consumer and an open transaction. Yields the environment of the commands."""
    Place(directory / "backup").fill()
    (directory / "old-0").mkdir()
    (directory / "old-0" / f"{0:020}.log").write_bytes(batch(0, "a"))
    (directory / "text.avsc").write_text('"string"')
    settings = {
        "authorizer.class.name": "StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "remote.log.storage.system.enable": "true",
        "diskless.storage.system.enable": "true",
        "sprawl.tier.url": (directory / "bucket").as_uri(),
        "sprawl.deleted.topic.retention.ms": "3600000",
    }
    with Cluster(1, settings, console=True) as cluster, Cluster(1, in_memory=True) as source:
        source.create_topic("mirrored")
        cluster.create_topic("bills")
        client = {"bootstrap.servers": cluster.bootstrap_servers}
        producer = Producer({**client, "transactional.id": "pay", "transaction.timeout.ms": 900_000})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("bills", b"1")
        producer.flush(60)
        del producer  # closes it, and leaves the transaction open
        reading = {"group.id": "live", "auto.offset.reset": "earliest", "isolation.level": "read_uncommitted"}
        with closing(Consumer(client | reading)) as consumer:
            consumer.subscribe(["bills"])
            consumer.commit(consumer.poll(60), asynchronous=False)
            yield {
                "SPRAWL_BOOTSTRAP": cluster.bootstrap_servers,
                "SPRAWL_HTTP": cluster.http_url,
                "XDG_CONFIG_HOME": str(directory),
                "SOURCE": source.bootstrap_servers,
                "FILES": str(directory),
            }


def admin(command: str, environment: Mapping[str, str]) -> Result:
    words = shlex.split(Template(command).substitute(environment))
    return CliRunner().invoke(cli.app, words, input="a password\n", env=environment, catch_exceptions=False)


def printed_fields(value: object, path: str = "") -> set[str]:
    if isinstance(value, list):
        return set().union(*(printed_fields(item, f"{path}[]") for item in value), {path} - {""})
    if isinstance(value, dict):
        return set().union(*(printed_fields(item, f"{path}.{name}") for name, item in value.items()), {path} - {""})
    return {path}


def declared_fields(kind: JsonType, path: str = "") -> Iterator[str]:
    yield path
    if kind.items is not None:
        yield from declared_fields(kind.items, f"{path}[]")
    for name, field in (kind.fields or {}).items():
        yield from declared_fields(field.type, f"{path}.{name}")


@pytest.mark.long
def test_commands_print_their_released_fields(tmp_path: Path) -> None:
    with used_cluster(tmp_path) as environment:
        for command, fields in RELEASED:
            if not fields:
                assert admin(command, environment).exit_code == 0, command
            elif " = " not in command:
                _repeat_until_printed(command, fields, environment)


def _repeat_until_printed(command: str, fields: set[str], environment: Mapping[str, str]) -> None:
    """Waits for rows that the cluster makes in the background, such as events and the topics of a link."""
    deadline = time.monotonic() + 30
    first = result = admin(f"{command} -o json", environment)
    while missing := fields - printed_fields(json.loads(result.stdout or "null")):
        assert time.monotonic() < deadline, f"{command} lacks {sorted(missing)}: {first.output}"
        result = admin(f"{command} -o json", environment)


@pytest.mark.parametrize("line", [command for command, _ in RELEASED if " = " in command])
def test_structs_of_rare_rows_have_their_released_fields(line: str) -> None:
    struct = pkgutil.resolve_name(f"sprawl.base.contract.{line.partition(' = ')[2]}")
    assert dict(RELEASED)[line] <= set(declared_fields(json_type(struct)))


def test_each_command_with_json_output_is_recorded() -> None:
    recorded = {tuple(command.split()[:length]) for command, fields in RELEASED if fields for length in (1, 2)}
    with_output = {path for path, command in COMMANDS.items() if any("-o" in option.opts for option in command.params)}
    assert with_output - recorded == {("sql",), ("debug", "bundle")}, "a query has its own fields; a bundle is a file"
