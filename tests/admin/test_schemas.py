"""`sprawl-admin schema` with the registry of a node in this process."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from sprawl.admin import cli
from sprawl.operations.errors import CONFLICT, NOT_FOUND, UNHEALTHY, USAGE
from sprawl.testing import Cluster

ID = {"name": "id", "type": "long"}
NOTE = {"name": "note", "type": "string", "default": ""}


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        yield running


def schema(cluster: Cluster, *words: str, given: str | None = None) -> Result:
    where = ["--schema-registry", cluster.schema_registry_url, "-b", cluster.bootstrap_servers, "--timeout", "60"]
    return CliRunner().invoke(cli.app, ["schema", *words, *where], input=given)


def saved(path: Path, *fields: dict[str, str]) -> str:
    path.write_text(json.dumps({"type": "record", "name": "Order", "fields": fields}))
    return str(path)


def test_files_become_versions_that_can_be_compared(cluster: Cluster, tmp_path: Path) -> None:
    for fields, version in (((ID,), 1), ((ID, NOTE), 2), ((ID,), 1)):
        file = saved(tmp_path / "order.avsc", *fields)
        assert schema(cluster, "check", "orders-value", file).exit_code == 0
        registered = json.loads(schema(cluster, "register", "orders-value", file).stdout)
        assert registered["version"] == version, "a known schema keeps its version"
    compared = schema(cluster, "compare", "orders-value", "1", "2", "-o", "table").stdout
    assert '+      "name": "note"' in compared
    assert "version 2 is compatible with version 1" in compared
    rows = json.loads(schema(cluster, "list").stdout)
    assert [(row["subject"], row["version"], row["type"]) for row in rows] == [("orders-value", 2, "avro")]


def test_an_incompatible_file_is_named_with_the_reason(cluster: Cluster, tmp_path: Path) -> None:
    assert schema(cluster, "register", "bills-value", saved(tmp_path / "one.avsc", ID)).exit_code == 0
    file = saved(tmp_path / "two.avsc", ID, {"name": "total", "type": "long"})
    checked = schema(cluster, "check", "bills-value", file, "-o", "table")
    assert (checked.exit_code, "has no default value" in checked.stderr) == (UNHEALTHY, True)
    assert schema(cluster, "register", "bills-value", file).exit_code == CONFLICT
    assert schema(cluster, "describe", "bills-value", "--version", "2").exit_code == NOT_FOUND


def test_an_import_needs_its_reference(cluster: Cluster, tmp_path: Path) -> None:
    part, whole = tmp_path / "part.proto", tmp_path / "whole.proto"
    part.write_text('syntax = "proto3"; message Part { int32 a = 1; }')
    whole.write_text('syntax = "proto3";\nimport "part.proto";\nmessage Whole { Part part = 1; }')
    refused = schema(cluster, "register", "whole-value", str(whole))
    assert (refused.exit_code, "--reference part.proto=SUBJECT" in refused.stderr) == (USAGE, True)
    assert schema(cluster, "register", "part", str(part)).exit_code == 0
    assert schema(cluster, "register", "whole-value", str(whole), "--reference", "part.proto=part").exit_code == 0
    found = json.loads(schema(cluster, "describe", "whole-value").stdout)
    assert found["references"] == [{"name": "part.proto", "subject": "part", "version": 1}]
