"""A short form of `tools.sql_answers`: a node answers what Python computes from the records."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import closing

import pytest

from tools.harness.sprawl_server import SprawlServer
from tools.sql_answers.comparison import ComparedKind, ComparedNode, kinds
from tools.sql_answers.schema_evolution import FORMATS, is_same

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ComparedNode]:
    with (
        SprawlServer(tmp_path_factory.mktemp("node")) as server,
        closing(ComparedNode(server.bootstrap, f"127.0.0.1:{server.http_port}", tables=True)) as compared,
    ):
        yield compared


@pytest.mark.parametrize("kind", kinds(), ids=lambda kind: kind.name)
def test_answers_are_those_that_python_computes(node: ComparedNode, kind: ComparedKind) -> None:
    assert node.differences(kind, records=750) == []


@pytest.mark.parametrize("name", FORMATS)
def test_versions_that_the_registry_accepts_are_read_by_the_newest_one(node: ComparedNode, name: str) -> None:
    assert node.differences_of_versions(f"{name}-versions", FORMATS[name](random.Random(7)), versions=4) == []


@pytest.mark.parametrize(("cell", "judged"), [(None, 0), (1, True), ("1", 2), ({"a": 1}, {"b": 1}), ([1], [1, 1])])
def test_the_comparison_notices_a_difference(cell: object, judged: object) -> None:
    assert not is_same(cell, judged)
