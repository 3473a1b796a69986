"""No value in any field of any HTTP route or Kafka API causes a server error, a hang or a failed restart."""

from __future__ import annotations

import random
import re

import pytest

from tools.odd_values.run import OddValuesPlan, run_odd_values
from tools.odd_values.variants import build_request, variants_of
from tools.simulate.planting import Mutant, planted


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    "plan",
    [OddValuesPlan(seed=1, sampled=True), pytest.param(OddValuesPlan(seed=2), marks=pytest.mark.release)],
    ids=["sampled", "all values"],
)
def test_odd_values_fail_only_their_own_request(plan: OddValuesPlan) -> None:
    """Repeat a failure with `python -m tools.odd_values --seed 1 --sampled`, or for one endpoint with `--endpoints`."""
    report = run_odd_values(plan)
    assert not report.problems, "\n".join(report.problems)
    assert report.endpoints > 250
    assert report.accepted > report.requests // 4, "most requests should get past the validation of their other fields"


@pytest.mark.long
def test_forwarded_requests_get_the_same_response_as_local_ones() -> None:
    """Sends all values to the APIs whose forwarding has failed for values that a sample may miss."""
    endpoints = "OffsetFetch v7|DescribeConfigs|DeleteGroups|ListTransactions"
    report = run_odd_values(OddValuesPlan(seed=1, endpoints=endpoints))
    assert (report.endpoints, report.problems) == (4, [])


def test_variants_reach_optional_fields_alternatives_and_map_keys() -> None:
    text = {"type": "string"}
    properties = {
        "name": text,
        "configs": {"type": "object", "additionalProperties": text},
        "items": {
            "type": "array",
            "items": {"oneOf": [{"type": "integer"}, {"type": "object", "properties": {"a": text}}]},
        },
    }
    schema = {"type": "object", "properties": properties, "required": ["name"]}
    values = {"name": "orders", "configs": {"key": "value"}}
    variants = [variant for variant in variants_of(schema, random.Random(0)) if variant.odd_value.name == "NUL"]
    assert build_request(schema, values) == values
    assert [build_request(schema, values, variant) for variant in variants] == [
        values | {"name": "orders\0"},
        values | {"configs": {"key\0": "value"}},
        values | {"configs": {"key": "value\0"}},
        values | {"items": [{"a": "x\0"}]},
    ]


_CHECK_ENCODABLE = "sprawl.operations.http.json_types:_check_encodable"
PLANTED_BUGS = [
    (
        Mutant("text is not validated", _CHECK_ENCODABLE, "isinstance(value, str) and", "False and"),
        "pauseGroup",
        "expected a 400 that names the field",
    ),
    (
        Mutant("keys are not validated", _CHECK_ENCODABLE, "isinstance(value, dict)", "False"),
        "configureConnector",
        "body.<key> = invalid Unicode",
    ),
    (
        Mutant("URLs are not validated", "sprawl.server.api.front:_is_utf8", '"surrogateescape"', '"replace"'),
        "GET /subjects/{subject}/versions",
        "expected a 400 that names the field",
    ),
    (
        Mutant("replacements are not counted", "sprawl_protocol.text:decode_string", "> MAX_TEXT_BYTES", "< 0"),
        "CreateAcls",
        "11,000 invalid bytes",
    ),
    (
        Mutant("an error quotes half a pair", "sprawl.server.registry_http:_page", '"backslashreplace"', '"strict"'),
        "POST /subjects/{subject}",
        "responded with status 500",
    ),
    (
        Mutant(
            "a stored offset overflows the lag",
            "sprawl.broker.handlers.share_groups:_offset",
            "INT64_MAX",
            "2**70",
        ),
        "AlterShareGroupOffsets",
        "before the restart: a broker logs",
    ),
    (
        Mutant(
            "NUL hangs a request",
            "sprawl.server.api.service:ApiService._respond",
            'path = request.path.rstrip("/")',
            'path = request.path.rstrip("/"); await asyncio.sleep(1e6 * (b"u0000" in request.body))',
        ),
        "createAcl",
        "no response within",
    ),
    (
        Mutant(
            "a long record cannot be read back",
            "sprawl.broker.transactions.records:decode",
            "TransactionLogKey.restore(key)",
            "TransactionLogKey.restore(key[:30_000])",
        ),
        "InitProducerId",
        "restart",
    ),
]


@pytest.mark.long
@pytest.mark.parametrize(("bug", "endpoint", "symptom"), PLANTED_BUGS, ids=[bug.name for bug, _, _ in PLANTED_BUGS])
def test_planted_bugs_are_found(bug: Mutant, endpoint: str, symptom: str) -> None:
    with planted(bug):
        report = run_odd_values(OddValuesPlan(seed=1, endpoints=re.escape(endpoint), max_problems=1))
    assert symptom in "\n".join(report.problems)
