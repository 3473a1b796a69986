"""`tools.schemas`: the declared messages agree with the schemas in Kafka's own client library."""

from __future__ import annotations

import json
from pathlib import Path
from zipfile import ZipFile

import pytest

from tools.bench.kafka_dist import CACHE
from tools.schemas import declared, differences, read

NAME = "SaslHandshakeRequest"
JAR = CACHE / "4.4.0/libs/kafka-clients-4.4.0.jar"
NOT_ON_THE_WIRE = ("default", "ignorable")


@pytest.mark.parametrize(
    ("change", "differing"), [({}, []), ({"type": "int32"}, ["type"]), ({"versions": "1+"}, ["versions"])]
)
def test_a_field_that_differs_from_its_schema_is_named(
    change: dict[str, str], differing: list[str], tmp_path: Path
) -> None:
    field = {"name": "Mechanism", "type": "string", "versions": "0+", **change}
    schema = {"type": "request", "name": NAME, "validVersions": "0-1", "fields": [field]}
    (tmp_path / f"{NAME}.json").write_text(f"// a comment\n{json.dumps(schema)}")
    assert [difference.what for difference in differences({NAME: declared()[NAME]}, read(tmp_path))][:1] == differing


@pytest.mark.needs("java")
@pytest.mark.skipif(not JAR.exists(), reason="needs Kafka 4.4.0: make kafka")
def test_versions_types_and_tags_of_all_fields_are_those_of_kafka(tmp_path: Path) -> None:
    with ZipFile(JAR) as archive:
        archive.extractall(tmp_path, [name for name in archive.namelist() if name.startswith("common/message/")])
    schemas = read(tmp_path / "common/message")
    assert [
        difference for difference in differences(declared(), schemas) if difference.what not in NOT_ON_THE_WIRE
    ] == []
