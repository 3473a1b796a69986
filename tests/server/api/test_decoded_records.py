"""Records that name a schema are shown as JSON."""

from __future__ import annotations

import base64
import json
import re
from pathlib import Path

import pytest
from msgspec import UNSET

from sprawl.base.config.definitions import ConfigError
from sprawl.base.contract.records import DecodedPart, DecodedParts
from sprawl.base.contract.schemas import RestRequest
from sprawl.base.runtime import Runtime
from sprawl.base.security.access import Principal
from sprawl.operations.http.declarations import Caller
from sprawl.operations.http.decoded_records import DecodedTexts, settings_of
from sprawl.operations.records.record_schemas import RecordSchemas
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl.records.schemas.record_filter import RecordFilter
from sprawl_protocol.records import Record
from tests.records.schemas.simulated_registry import ADDRESS, SimulatedRegistry, play
from tests.server.api.asked import RESTRICTED, asked

TOWN = {"type": "record", "name": "Town", "fields": [{"name": "people", "type": "long"}]}


def schemas_of(runtime: Runtime) -> RecordSchemas:
    return RecordSchemas(settings_of(ADDRESS), runtime, 3.0)


def test_values_are_decoded_with_all_digits() -> None:
    async def story(runtime: Runtime) -> None:
        framed, unknown = b"\0\0\0\0\x07\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01", b"\0\0\0\0\x09x"
        records = [Record(0, 1, b"plain", framed), Record(1, 1, None, unknown), Record(2, 1, None, None)]
        decoded, problem, nothing = await DecodedTexts().of(schemas_of(runtime).reader("towns"), records)
        assert decoded == DecodedParts(value=DecodedPart('{"people": 9223372036854775807}', "7"))
        assert "schema 9" in problem.value.problem
        assert nothing is UNSET
        for wrong in ("nowhere", ","):
            with pytest.raises(ConfigError, match=r"sprawl\.schema\.registry\.url"):
                settings_of(wrong)

    play(SimulatedRegistry({"/schemas/ids/7": {"schema": json.dumps(TOWN)}}), story)


def test_a_silent_registry_delays_one_answer_only() -> None:
    registry = SimulatedRegistry({})
    registry.answering = False

    async def story(runtime: Runtime) -> None:
        records = [Record(0, 1, None, b"\0\0\0\0\x07x")]
        schemas, clock = schemas_of(runtime), runtime.clock
        began = clock.monotonic()
        await DecodedTexts().of(schemas.reader("towns"), records)
        waited = clock.monotonic() - began
        (again,) = await DecodedTexts().of(schemas.reader("towns"), records)
        assert clock.monotonic() - began == waited
        assert "schema registry" in again.value.problem

    play(registry, story)


async def test_values_are_encoded_by_the_schema_that_they_name(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=1)
        registry, user = api.world.built[0].registry.service, Caller(Principal("User", "admin"), "127.0.0.1")
        schema = json.dumps({"schema": json.dumps(TOWN)})
        request = RestRequest("POST", "/subjects/orders-value/versions", body=schema)
        assert (await registry.answer(user, request)).status == 200
        for name, text, told in (
            ("1", '{"people": 9223372036854775807}', ""),
            ("1", '{"people": "many"}', r"body.records\[0\]: the value does not match schema 1: .*people"),
            ("1", "{", r"body.records\[0\].value is invalid JSON"),
        ):
            given = {"records": [{"value": {"schema": name, "text": text}}], "validate_only": bool(told)}
            status, answer = await api.ask("POST", "/v1/topics/orders/records", given)
            assert re.search(told, answer["detail"]) if told else status == 200, answer
        read = await api.get("/v1/topics/orders/partitions/0/records")
        value = b"\0\0\0\0\x01\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01"
        assert [each["value"] for each in read["records"]] == [{"base64": base64.b64encode(value).decode()}]


async def test_a_request_with_many_records_names_the_one_that_does_not_match(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=1)
        await api.register("orders-value", TOWN)
        records = [{"value": {"schema": "1", "text": '{"people": 1}'}}, {"value": "plain"}] * 200
        wrong = {"value": {"schema": "orders-value", "text": "{}"}}
        status, answer = await api.ask("POST", "/v1/topics/orders/records", {"records": [*records, wrong]})
        assert (status, answer["detail"].partition(":")[0]) == (422, "the body.records[400]")
        assert (await api.ask("POST", "/v1/topics/orders/records", {"records": records}))[0] == 200
        read = await api.get("/v1/topics/orders/partitions/0/records?limit=1000")
        assert [each["value"] for each in read["records"]] == ["\0\0\0\0\x01\x02", "plain"] * 200


def test_encoded_records_are_matched_by_their_fields() -> None:
    async def story(runtime: Runtime) -> None:
        wanted, reader = RecordFilter.parse("value.people > 5"), schemas_of(runtime).reader("towns")
        matcher = RecordMatcher(reader.codecs, wanted=wanted)
        many, few, unknown = (
            Record(0, 1, None, data) for data in (b"\0\0\0\0\x07\x0c", b"\0\0\0\0\x07\x02", b"\0" * 9)
        )
        assert await reader.run(lambda: list(map(matcher.match, (many, few, unknown)))) == [many, None, None]

    play(SimulatedRegistry({"/schemas/ids/7": {"schema": json.dumps(TOWN)}}), story)


async def test_a_schema_refers_to_subjects_of_its_own_context(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=1)
        for context, kind in (("", "int"), (":.shop:", "string")):
            await api.register(f"{context}town", TOWN | {"fields": [{"name": "people", "type": kind}]})
        order = {"type": "record", "name": "Order", "fields": [{"name": "to", "type": "Town"}]}
        await api.register(":.shop:orders-value", order, {"name": "Town", "subject": "town", "version": 1})
        value = {"schema": "orders-value", "text": '{"to": {"people": "many"}}'}
        status, answer = await api.ask("POST", "/v1/topics/orders/records", {"records": [{"value": value}]})
        assert status == 200, answer
        [schema] = await api.get("/v1/topics/orders/schemas")
        [town] = schema["fields"]
        assert [(each["name"], each["kind"]) for each in town["fields"]] == [("people", "text")]


async def test_a_record_cannot_name_a_schema_that_its_sender_may_not_describe(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await api.world.create("orders", partitions=1)
        for subject in ("orders-value", "salaries-value"):
            await api.register(subject, TOWN | {"name": subject.partition("-")[0]})
        await api.allow("User:admin", "salaries", "describe")
        for schema, status in (("1", 200), ("orders-value", 200), ("2", 403), ("salaries-value", 403)):
            records = [{"value": {"schema": schema, "text": '{"people": 1}'}}]
            found, answer = await api.ask("POST", "/v1/topics/orders/records", {"records": records})
            assert found == status, answer


async def test_the_check_of_a_record_tells_that_its_sender_may_not_write(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await api.world.create("orders", partitions=1)
        await api.allow("User:*", "orders", "read")
        body = {"records": [{"value": "x"}], "validate_only": True}
        status, answer = await api.ask("POST", "/v1/topics/orders/records", body)
        assert (status, answer["detail"]) == (403, "User:ANONYMOUS is not authorized to write to orders")
