"""Records are decoded by the schemas that they name, and encoded again, with a registry in a simulated world."""

from __future__ import annotations

import asyncio
import json
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.runtime import Runtime
from sprawl.records.reading.reader import RecordReader
from sprawl.records.schemas.compiled import CompiledSchemas, Encoded
from sprawl.records.schemas.errors import NotFramed, RegistryError, SchemaError
from sprawl.records.schemas.framing import RecordPart, SchemaName
from sprawl.records.schemas.registry import SchemaRegistry
from sprawl.records.schemas.settings import registry_settings
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.records import Record
from tests.records.schemas.simulated_registry import ADDRESS, SimulatedRegistry, play

GUID = UUID("6f1c2f0e-7f0a-4f0e-9d3a-0a1b2c3d4e5f")
TOWN = {"type": "record", "name": "acme.Town", "fields": [{"name": "name", "type": "string"}]}
PLACE = {"type": "record", "name": "acme.Place", "fields": [{"name": "town", "type": "acme.Town"}]}
REFERENCE = {"name": "acme.Town", "subject": "a town/1", "version": 2}
ANSWERS = {
    "/schemas/ids/7": {"schema": json.dumps(PLACE), "references": [REFERENCE]},
    "/subjects/a%20town%2F1/versions/2": {"schema": json.dumps(TOWN), "id": 6, "version": 2},
    "/schemas/ids/8": {"schema": '{"type": "object", "required": ["id"]}', "schemaType": "JSON"},
    f"/schemas/guids/{GUID}": {"schema": 'syntax = "proto3"; message A { string b = 1; }', "schemaType": "PROTOBUF"},
    "/subjects/orders-value/versions/latest": {"schema": "{}", "id": 8, "version": 4},
    "/schemas/ids/9": {"schema": "{}", "schemaType": "XML"},
    "/schemas/ids/10": {"greeting": "hello"},
    "/schemas/ids/11": 302,
}


class PartReader:
    def __init__(self, schemas: CompiledSchemas) -> None:
        self._schemas = schemas

    async def decode(self, topic, part, data, headers=()):
        record = Record(0, 0, None, None, list(headers))
        setattr(record, part, data)
        reader = RecordReader(topic, self._schemas, mask=None, quota=None)
        return await reader.run(lambda: reader.codecs.decode(record, part))


class Codecs:
    def __init__(self, runtime: Runtime, **settings: str) -> None:
        found = registry_settings({"schema.registry.url": ADDRESS} | settings)
        assert found is not None
        schemas = CompiledSchemas(SchemaRegistry(found, runtime), runtime)
        self.decoder = PartReader(schemas)
        self._schemas = schemas

    async def encode(self, topic: str, part: RecordPart, value: object, name: SchemaName) -> Encoded:
        return (await self._schemas.encoder(TopicPart(topic, part), name))(value)


def test_a_schema_and_its_references_are_fetched_once() -> None:
    registry = SimulatedRegistry(ANSWERS)

    async def story(runtime: Runtime) -> None:
        codecs = Codecs(runtime)
        for _ in range(3):
            found = await codecs.decoder.decode("orders", RecordPart.VALUE, b"\0\0\0\0\x07\x06Ulm")
            assert (found.value, str(found.schema)) == ({"town": {"name": "Ulm"}}, "7")
        again = await codecs.encode("orders", RecordPart.VALUE, found.value, found.schema)
        assert (again.data, again.headers) == (b"\0\0\0\0\x07\x06Ulm", ())

    play(registry, story)
    assert len(registry.asked) == 3, "the topic's associations, the schema, and its reference"


def test_a_registry_learns_the_subject_and_the_program() -> None:
    """Each context has ids of its own, and firewalls refuse requests without a `User-Agent`."""

    async def story(runtime: Runtime) -> None:
        found = await Codecs(runtime).decoder.decode("orders", RecordPart.VALUE, b'\0\0\0\0\x08{"id":1}')
        assert found.value == {"id": 1}

    play(registry := SimulatedRegistry(ANSWERS), story)
    assert registry.asked[1].startswith("GET /schemas/ids/8?subject=orders-value&")
    assert "User-Agent: sprawl/" in registry.asked[0]


def test_a_header_may_name_the_schema() -> None:
    async def story(runtime: Runtime) -> None:
        codecs = Codecs(runtime)
        encoded = await codecs.encode("orders", RecordPart.KEY, {"b": "x"}, SchemaName(GUID))
        assert encoded.data == b"\x0a\x01x"
        assert encoded.headers == (("__key_schema_id", b"\x01" + GUID.bytes + b"\0"),)
        found = await codecs.decoder.decode("orders", RecordPart.KEY, encoded.data, encoded.headers)
        assert (found.value, found.schema) == ({"b": "x"}, SchemaName(GUID, "A"))
        assert SchemaName.parse(str(found.schema)) == found.schema
        with pytest.raises(NotFramed):
            await codecs.decoder.decode("orders", RecordPart.VALUE, encoded.data, encoded.headers)

    play(SimulatedRegistry(ANSWERS), story)


def test_the_last_header_names_the_schema() -> None:
    async def story(runtime: Runtime) -> None:
        headers = [("__value_schema_id", b"\x01" + bytes(16)), ("__value_schema_id", b"\x01" + GUID.bytes + b"\0")]
        found = await Codecs(runtime).decoder.decode("orders", RecordPart.VALUE, b"\x0a\x01x", headers)
        assert found.value == {"b": "x"}

    play(SimulatedRegistry(ANSWERS), story)


def test_a_subject_can_be_asked_for_its_newest_schema_at_present() -> None:
    latest = "/subjects/orders-value/versions/latest"
    registry = SimulatedRegistry({latest: ANSWERS[latest]})

    async def story(runtime: Runtime) -> None:
        found = registry_settings({"schema.registry.url": ADDRESS})
        assert found is not None
        schemas = CompiledSchemas(SchemaRegistry(found, runtime), runtime)
        assert await schemas.newest("orders-value") == 8
        registry.answers[latest] = {"schema": "{}", "id": 9, "version": 5}
        assert await schemas.newest("orders-value") == 8
        assert await schemas.newest("orders-value", at_present=True) == 9

    play(registry, story)


def test_a_subject_stands_for_its_newest_schema() -> None:
    async def story(runtime: Runtime) -> None:
        codecs = Codecs(runtime)
        encoded = await codecs.encode("orders", RecordPart.VALUE, {"id": 1}, SchemaName.parse("orders-value"))
        assert encoded.data == b'\0\0\0\0\x08{"id":1}'
        assert (await codecs.decoder.decode("orders", RecordPart.VALUE, encoded.data)).value == {"id": 1}
        with pytest.raises(SchemaError, match="'id' is a required property"):
            await codecs.encode("orders", RecordPart.VALUE, {}, SchemaName.parse("orders-value"))
        with pytest.raises(SchemaError, match="an unpaired surrogate"):
            await codecs.encode("orders", RecordPart.VALUE, {"id": "\ud83d"}, SchemaName.parse("orders-value"))

    play(SimulatedRegistry(ANSWERS), story)


@pytest.mark.parametrize("data", [b"", b"hello", b"\0\0\0\0", b'{"a": 1}'])
def test_other_records_name_no_schema(data: bytes) -> None:
    async def story(runtime: Runtime) -> None:
        with pytest.raises(NotFramed):
            await Codecs(runtime).decoder.decode("orders", RecordPart.VALUE, data)

    play(registry := SimulatedRegistry(ANSWERS), story)
    assert not registry.asked


@pytest.mark.parametrize(
    ("schema", "words"),
    [
        (5, "schema 5: schema registry http://localhost:8081 does not have it"),
        (9, "schemas of type XML are not supported"),
        (10, "returned no schema"),
        (11, "returned HTTP status 302"),
    ],
)
def test_a_schema_that_cannot_be_had_is_asked_for_once(schema: int, words: str) -> None:
    registry = SimulatedRegistry(ANSWERS)

    async def story(runtime: Runtime) -> None:
        codecs = Codecs(runtime)
        for _ in range(3):
            with pytest.raises(SchemaError, match=words):
                await codecs.decoder.decode("orders", RecordPart.VALUE, b"\0" + schema.to_bytes(4) + b"x")

    play(registry, story)
    assert len(registry.asked) == 2, "the topic's associations, and the schema"


def test_a_silent_registry_costs_one_wait_and_is_asked_again_later() -> None:
    registry = SimulatedRegistry(ANSWERS)
    registry.answering = False

    async def story(runtime: Runtime) -> None:
        codecs = Codecs(runtime)
        begun = runtime.clock.monotonic()
        for schema in (b"\x07", b"\x08", b"\x07"):
            with pytest.raises(RegistryError, match="does not respond in time"):
                await codecs.decoder.decode("orders", RecordPart.VALUE, b"\0\0\0\0" + schema + b"{}")
        assert runtime.clock.monotonic() - begun < 6
        registry.answering = True
        await asyncio.sleep(31)
        assert (await codecs.decoder.decode("orders", RecordPart.VALUE, b"\0\0\0\0\x08{}")).value == {}

    play(registry, story)


def test_a_registry_that_is_overloaded_is_asked_again_soon() -> None:
    registry = SimulatedRegistry(ANSWERS | {"/a/schemas/ids/8": 503, "/b/schemas/ids/8": 429})

    async def story(runtime: Runtime) -> None:
        codecs = Codecs(runtime, **{"schema.registry.url": f"{ADDRESS}/a,{ADDRESS}/b"})
        for _ in range(3):
            with pytest.raises(RegistryError, match=r"/a returned HTTP status 503; .*/b returned HTTP status 429"):
                await codecs.decoder.decode("orders", RecordPart.VALUE, b"\0\0\0\0\x08{}")
        assert len(registry.asked) == 3, "the topic's associations, and the schema at each address"
        registry.answers["/b/schemas/ids/8"] = ANSWERS["/schemas/ids/8"]
        await asyncio.sleep(3)
        assert (await codecs.decoder.decode("orders", RecordPart.VALUE, b"\0\0\0\0\x08{}")).value == {}

    play(registry, story)


def test_the_next_address_is_asked_where_one_fails() -> None:
    async def story(runtime: Runtime) -> None:
        codecs = Codecs(runtime, **{"schema.registry.url": f"http://localhost:8082,{ADDRESS}/"})
        assert (await codecs.decoder.decode("orders", RecordPart.VALUE, b"\0\0\0\0\x08{}")).value == {}

    play(SimulatedRegistry(ANSWERS), story)


def test_a_login_goes_with_each_question_and_into_no_message() -> None:
    registry = SimulatedRegistry({"/schemas/ids/8": 401})

    async def story(runtime: Runtime) -> None:
        codecs = Codecs(runtime, **{"schema.registry.url": "http://alice:s3cret@localhost:8081"})
        with pytest.raises(RegistryError, match="rejected the credentials") as refused:
            await codecs.decoder.decode("orders", RecordPart.VALUE, b"\0\0\0\0\x08{}")
        assert "s3cret" not in str(refused.value)

    play(registry, story)
    assert "Authorization: Basic YWxpY2U6czNjcmV0" in registry.asked[0]


def test_settings_have_the_names_of_confluents_clients() -> None:
    def headers(**given: str) -> Any:
        named = {name.replace("_", "."): value for name, value in given.items()}
        found = registry_settings({"schema.registry.url": ADDRESS} | named)
        assert found is not None
        return dict(found.headers)

    assert registry_settings({"bootstrap.servers": "x:1"}) is None
    assert headers(basic_auth_user_info="a:b") == headers(schema_registry_basic_auth_user_info="a:b")
    assert headers(bearer_auth_token="t", bearer_auth_logical_cluster="lsrc-1") == {
        "Authorization": "Bearer t",
        "target-sr-cluster": "lsrc-1",
    }
    for wrong in (
        {"basic_auth_user_info": "secret"},
        {"bearer_auth_token": "sec\nret"},
        {"bearer_auth_token": "secret", "basic_auth_user_info": "a:secret"},
        {"schema_registry_url": "ftp://a:secret@localhost"},
        {"schema_registry_ssl_ca_location": "/nowhere/secret.pem"},
        {"bearer_auth_credentials_source": "OAUTHBEARER"},
    ):
        with pytest.raises(SchemaError) as refused:
            headers(**wrong)
        assert "secret" not in str(refused.value) or "ssl" in str(refused.value)
