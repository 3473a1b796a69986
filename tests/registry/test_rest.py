"""The registry's answers to requests, as clients of Confluent's registry send them."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import AllowAll, Operation, Resource, topic
from sprawl.registry.rest import RegistryApi, is_quick
from sprawl.registry.subject_access import SubjectAccess
from tests.registry.asked import AskedRegistry


def record(*fields: dict[str, Any], name: str = "User") -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields)}


NAME = {"name": "name", "type": "string"}
AGE = {"name": "age", "type": "int"}
AGE_OR_0 = {"name": "age", "type": "int", "default": 0}


def test_a_registered_schema_is_found_by_id_version_and_content() -> None:
    registry = AskedRegistry()
    number = registry.register("users-value", record(NAME))
    text = '{"type":"record","name":"User","fields":[{"name":"name","type":"string"}]}'
    assert registry.get(f"/schemas/ids/{number}")["schema"] == text
    latest = registry.get("/subjects/users-value/versions/latest")
    assert (latest["subject"], latest["version"], latest["id"], latest["schema"]) == ("users-value", 1, number, text)
    assert registry.ask("POST", "/subjects/users-value", {"schema": text})[1]["version"] == 1
    assert registry.get(f"/schemas/guids/{latest['guid']}")["schema"] == text
    assert registry.get("/subjects") == ["users-value"]


def test_an_equal_schema_keeps_its_version_and_shares_its_id() -> None:
    registry = AskedRegistry()
    number = registry.register("users-value", record(NAME))
    same = '{ "name": "User", "type": "record", "fields": [ {"type": "string", "name": "name"} ] }'
    assert registry.register("users-value", same) == number
    assert registry.register("people-value", record(NAME)) == number
    assert registry.register("people-value", record(NAME, AGE_OR_0)) == number + 1
    assert registry.get("/subjects/users-value/versions") == [1]
    assert registry.get("/schemas/ids/1/versions") == [
        {"subject": "users-value", "version": 1},
        {"subject": "people-value", "version": 1},
    ]


@pytest.mark.parametrize(
    ("level", "added", "removed"),
    [
        ("NONE", True, True),
        ("BACKWARD", False, True),
        ("BACKWARD_TRANSITIVE", False, True),
        ("FORWARD", True, False),
        ("FORWARD_TRANSITIVE", True, False),
        ("FULL", False, False),
        ("FULL_TRANSITIVE", False, False),
    ],
)
def test_each_level_allows_its_changes(level: str, added: bool, removed: bool) -> None:
    registry = AskedRegistry()
    registry.register("users-value", record(NAME, AGE))
    assert registry.ask("PUT", "/config/users-value", {"compatibility": level}) == (200, {"compatibility": level})
    assert registry.is_compatible("users-value", record(NAME, AGE, {"name": "city", "type": "string"})) == added
    assert registry.is_compatible("users-value", record(NAME)) == removed


def test_a_schema_that_is_no_text_is_refused_with_the_remedy() -> None:
    answer = AskedRegistry().ask("POST", "/subjects/users-value/versions", {"schema": record(NAME)})
    assert answer[0] == 400
    assert "a string that contains the schema's JSON" in answer[1]["message"]


@pytest.mark.parametrize(
    ("kind", "schema"), [("AVRO", record(NAME) | {"doc": "x\ud83d"}), ("JSON", {"type": "string", "title": "x\ud83d"})]
)
def test_half_a_surrogate_pair_escaped_inside_a_schema_is_rejected_with_the_field(kind, schema):
    body = {"schema": json.dumps(schema), "schemaType": kind}
    status, error = AskedRegistry().ask("POST", "/subjects/users-value/versions", body)
    assert (status, error["message"].partition(":")[0]) == (400, "schema is not valid Unicode")


def test_invalid_avro_schema_is_rejected_with_the_parsers_own_message():
    status, error = AskedRegistry().ask("POST", "/subjects/users-value/versions", {"schema": '"Missing"'})
    assert (status, error["message"]) == (422, "Invalid schema of type AVRO, details: Undefined schema: Missing")


def test_a_refused_schema_names_the_field() -> None:
    registry = AskedRegistry()
    registry.register("users-value", record(NAME))
    body = {"schema": json.dumps(record(NAME, AGE))}
    status, answer = registry.ask("POST", "/subjects/users-value/versions", body)
    assert (status, answer["error_code"]) == (409, 40901)
    assert "The field 'age' at path '/fields/1' in the new schema has no default value" in answer["message"]


def test_a_subject_is_deleted_in_two_steps() -> None:
    registry = AskedRegistry()
    number = registry.register("users-value", record(NAME))
    registry.register("users-value", record(NAME, AGE_OR_0))
    assert registry.ask("DELETE", "/subjects/users-value?permanent=true")[1]["error_code"] == 40405
    assert registry.ask("DELETE", "/subjects/users-value") == (200, [1, 2])
    assert registry.ask("DELETE", "/subjects/users-value")[1]["error_code"] == 40404
    assert registry.get("/subjects") == []
    assert registry.get("/subjects?deleted=true") == ["users-value"]
    assert "name" in registry.get(f"/schemas/ids/{number}")["schema"], "records with the id can still be read"
    assert registry.ask("DELETE", "/subjects/users-value?permanent=true") == (200, [1, 2])
    assert registry.ask("GET", f"/schemas/ids/{number}")[1]["error_code"] == 40403


def test_an_id_is_never_given_again_even_after_compaction() -> None:
    registry = AskedRegistry()
    highest = registry.register("a", record(NAME))
    registry.ask("DELETE", "/subjects/a")
    registry.ask("DELETE", "/subjects/a?permanent=true")
    compacted = AskedRegistry()
    for key, value in dict(registry.topic).items():
        if value is not None:
            compacted.append(key, value)
    assert compacted.register("b", record(AGE)) == highest + 1


def test_a_schema_that_others_refer_to_cannot_be_deleted() -> None:
    registry = AskedRegistry()
    registry.register("name", {"type": "record", "name": "Name", "fields": [NAME]})
    refers = [{"name": "Name", "subject": "name", "version": 1}]
    registry.register("users-value", record({"name": "who", "type": "Name"}), references=refers)
    assert registry.ask("DELETE", "/subjects/name/versions/1")[1]["error_code"] == 42206
    assert registry.get("/subjects/name/versions/1/referencedby") == [2]
    resolved = registry.get("/subjects/users-value/versions/1?format=resolved")["schema"]
    assert '"type":{"type":"record","name":"Name"' in resolved
    assert registry.ask("POST", "/subjects/users-value", {"schema": resolved})[1]["version"] == 1


def test_contexts_have_ids_of_their_own() -> None:
    registry = AskedRegistry()
    registry.register("users-value", record(NAME))
    assert registry.register(":.staging:orders-value", record(AGE)) == 1
    assert registry.get("/contexts") == [".", ".staging"]
    assert registry.get("/contexts/.staging/subjects") == [":.staging:orders-value"]
    assert "age" in registry.get("/contexts/.staging/schemas/ids/1")["schema"]
    assert "age" in registry.get("/schemas/ids/1?subject=orders-value")["schema"], "a consumer of the topic orders"
    assert "name" in registry.get("/schemas/ids/1?subject=users-value")["schema"]
    assert "name" in registry.get("/schemas/ids/1")["schema"]


def test_an_import_keeps_ids_and_versions() -> None:
    registry = AskedRegistry()
    body = {"schema": json.dumps(record(NAME)), "id": 100, "version": 7}
    assert registry.ask("POST", "/subjects/a/versions", body)[1]["error_code"] == 42205
    assert registry.ask("PUT", "/mode/a", {"mode": "IMPORT"}) == (200, {"mode": "IMPORT"})
    status, made = registry.ask("POST", "/subjects/a/versions", body)
    assert (status, made["id"], made["version"]) == (200, 100, 7)
    assert registry.register("b", record(AGE)) == 101


def test_producers_of_known_schemas_go_on_in_a_read_only_registry() -> None:
    registry = AskedRegistry()
    number = registry.register("a", record(NAME))
    registry.ask("PUT", "/mode", {"mode": "READONLY"})
    assert registry.register("a", record(NAME)) == number
    assert registry.ask("POST", "/subjects/a/versions", {"schema": '"int"'})[1]["error_code"] == 42205


def test_schemas_with_old_mistakes_stay_usable() -> None:
    """Java's library accepted wrong defaults and names for years."""
    registry = AskedRegistry()
    field = {"name": "a-b", "type": ["null", "string"], "default": "null"}
    old = {"subject": "a", "version": 1, "id": 5, "schema": json.dumps(record(field)), "deleted": False}
    registry.append(b'{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}', json.dumps(old).encode())
    assert registry.register("a", record(field)) == 5
    refused = registry.ask("POST", "/subjects/b/versions", {"schema": json.dumps(record(field))})[1]
    assert (refused["error_code"], "Illegal character in: a-b" in refused["message"]) == (42201, True)


BROKEN = 'syntax = "proto3";\npackage a.b;\n\nmessage M {\n  map<string, Part> parts = 1;\n  c.d.Other other = 2;\n}\n'
PART = 'syntax = "proto3";\npackage a.b;\n\nmessage Part {\n  repeated float values = 1;\n}\n'


def test_a_protobuf_schema_may_lack_an_import_unless_fields_are_checked() -> None:
    registry = AskedRegistry()
    number = registry.register("s", BROKEN, "PROTOBUF")
    assert registry.get(f"/schemas/ids/{number}")["schema"] == BROKEN
    assert registry.register("s", BROKEN, "PROTOBUF") == number
    registry.register("part", PART, "PROTOBUF")
    whole = BROKEN.replace("\nmessage", 'import "part.proto";\n\nmessage', 1)
    references = [{"name": "part.proto", "subject": "part", "version": 1}]
    assert registry.register("s", whole, "PROTOBUF", references=references) > number
    broken = {"schemaType": "PROTOBUF", "schema": BROKEN}
    assert registry.ask("POST", "/subjects/s", broken)[1]["version"] == 1
    registry.ask("PUT", "/config/t", {"validateFields": True})
    status, answer = registry.ask("POST", "/subjects/t/versions", broken)
    assert status == 422
    assert "no import or reference defines the type a.b.Part, c.d.Other" in answer["message"]


def test_records_are_spelled_as_other_registries_read_them() -> None:
    registry = AskedRegistry()
    registry.register("a", '"string"')
    registry.ask("PUT", "/config", {"compatibility": "NONE"})
    registry.ask("DELETE", "/subjects/a")
    assert registry.topic == [
        (
            b'{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}',
            b'{"subject":"a","version":1,"id":1,"schema":"\\"string\\"","deleted":false}',
        ),
        (b'{"keytype":"CONFIG","magic":0}', b'{"compatibilityLevel":"NONE"}'),
        (b'{"keytype":"DELETE_SUBJECT","subject":"a","magic":0}', b'{"subject":"a","version":1}'),
    ]


def test_a_key_of_another_registry_is_deleted_as_it_was_written() -> None:
    """Compaction would keep the record otherwise."""
    registry = AskedRegistry()
    key = b'{"keytype":"CONFIG","subject":null,"magic":0}'
    registry.append(key, b'{"compatibilityLevel":"FULL"}')
    assert registry.get("/config") == {"compatibilityLevel": "FULL"}
    registry.ask("DELETE", "/config")
    assert registry.topic[-1] == (key, None)


def test_of_two_records_that_redpanda_wrote_at_once_the_first_counts() -> None:
    registry = AskedRegistry()
    for seq, subject, number, schema in ((0, "a", 1, "string"), (0, "b", 1, "long"), (2, "b", 2, "long")):
        key = {"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1, "seq": seq, "node": 0}
        value = {"subject": subject, "version": 1, "id": number, "schema": f'"{schema}"', "deleted": False}
        registry.append(json.dumps(key).encode(), json.dumps(value).encode())
        assert registry.get("/schemas/ids/1")["schema"] == '"string"'
    assert registry.get("/subjects/b/versions/1")["id"] == 2
    registry.ask("DELETE", "/subjects/b/versions/1")
    assert b"seq" not in registry.topic[-1][0], "Redpanda would ignore it"
    registry.ask("DELETE", "/subjects/b/versions/1?permanent=true")
    assert not [key for key, value in dict(registry.topic).items() if value and json.loads(key).get("subject") == "b"]


def test_access_to_a_subject_is_that_to_its_topic() -> None:
    class OnlyOrders(AllowAll):
        def authorize(self, requester: Any, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
            return resource == topic("orders") and operation is not Operation.DELETE

    registry = AskedRegistry(OnlyOrders())
    number = registry.register("orders-value", record(NAME))
    assert registry.ask("DELETE", "/subjects/orders-value")[1]["error_code"] == 40301
    assert registry.ask("POST", "/subjects/users-value/versions", {"schema": '"int"'})[0] == 403
    assert registry.ask("PUT", "/config", {"compatibility": "NONE"})[0] == 403
    registry.access = SubjectAccess(AllowAll(), registry.caller)
    registry.register("users-value", '"int"')
    registry.access = SubjectAccess(OnlyOrders(), registry.caller)
    assert registry.get("/subjects") == ["orders-value"]
    assert registry.get(f"/schemas/ids/{number}/subjects") == ["orders-value"]
    assert registry.ask("GET", f"/schemas/ids/{number + 1}")[0] == 403


def test_schemas_of_hidden_subjects_are_neither_named_nor_read_through_others() -> None:
    class OnlyOrders(AllowAll):
        def authorize(self, requester: Any, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
            return resource == topic("orders")

    registry = AskedRegistry()
    shared = registry.register("audits-value", record(NAME))
    assert registry.register("orders-value", record(NAME)) == shared
    hidden = registry.register("salaries-value", record(NAME, name="Salary"))
    registry.access = SubjectAccess(OnlyOrders(), registry.caller)
    assert registry.get(f"/schemas/ids/{shared}?subject=none")["subject"] == "orders-value"
    status, refusal = registry.ask("GET", f"/schemas/ids/{hidden}")
    assert status == 403
    assert "salaries" not in refusal["message"]
    reference = {"name": "Salary", "subject": "salaries-value", "version": 1}
    given = {"schema": '"Salary"', "references": [reference]}
    for path in (
        "/subjects/orders-value",
        "/subjects/orders-value/versions",
        "/compatibility/subjects/orders-value/versions",
    ):
        assert registry.ask("POST", path, given)[0] == 403, path
    assert registry.ask("POST", "/subjects/orders-value-key/versions", {"schema": '"int"'})[0] == 403, (
        "this is the key of the topic orders-value"
    )


def test_a_schema_that_many_subjects_share_is_found_at_once() -> None:
    class Counting(AllowAll):
        asked = 0

        def authorize(self, requester: Any, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
            self.asked += 1
            return True

    authorizer = Counting()
    registry = AskedRegistry(authorizer)
    [number] = {registry.register(f"{name}-key", '"string"') for name in range(20)}
    before = authorizer.asked
    assert registry.get(f"/schemas/ids/{number}")["schema"] == '"string"'
    assert authorizer.asked == before + 1
    assert len(registry.get(f"/schemas/ids/{number}/subjects")) == 20


def test_schema_registry_handles_only_short_requests_on_event_loop() -> None:
    path = "/subjects/orders-value/versions/1"
    assert is_quick(RestRequest("GET", path))
    assert not is_quick(RestRequest("GET", path, "%66ormat=resolved"))
    assert not is_quick(RestRequest("GET", path, body="[1]"))
    registry = AskedRegistry()
    registry.register("orders-value", record(NAME, name="x" * 100_000))
    registry.register("users-value", record(NAME))
    api = RegistryApi(registry.state, "the-cluster", "1")
    assert api.answer(RestRequest("GET", path), registry.access).is_long
    assert not api.answer(RestRequest("GET", path.replace("orders", "users")), registry.access).is_long


@pytest.mark.parametrize(
    ("method", "target", "body", "code"),
    [
        ("GET", "/subjects/none/versions", None, 40401),
        ("GET", "/subjects/a/versions/9", None, 40402),
        ("GET", "/subjects/a/versions/first", None, 42202),
        ("GET", "/config/a", None, 40408),
        ("GET", "/mode/a", None, 40409),
        ("PUT", "/config/a", {"compatibility": "SOME"}, 42203),
        ("PUT", "/mode/a", {"mode": "SOME"}, 42204),
        ("POST", "/subjects/a", {"schema": '"int"'}, 40403),
        ("POST", "/subjects/a/versions", {"schema": "{"}, 42201),
        ("POST", "/subjects/a/versions", {"schema": '"int"', "references": [1]}, 422),
        ("PATCH", "/subjects/a", None, 405),
        ("GET", "/nothing", None, 404),
    ],
)
def test_refusals_have_the_codes_that_clients_know(method: str, target: str, body: Any, code: int) -> None:
    registry = AskedRegistry()
    registry.register("a", '"string"')
    assert registry.ask(method, target, body)[1]["error_code"] == code
