"""Settings of subjects, and which version a client means by the schema that it sends."""

from __future__ import annotations

from typing import Any

import pytest

from tests.registry.asked import AskedRegistry

NAME = {"name": "name", "type": "string"}
BAD_DEFAULT = {"name": "age", "type": "int", "default": "none"}


def record(*fields: dict[str, Any], name: str = "User") -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields)}


def closed(*names: str) -> dict[str, Any]:
    return {"type": "object", "properties": {each: {"type": "string"} for each in names}}


def test_the_lenient_policy_lets_json_schemas_add_properties() -> None:
    registry = AskedRegistry()
    registry.register("users-value", closed("name"), "JSON")
    assert not registry.is_compatible("users-value", closed("name", "town"), "JSON")
    assert registry.ask("PUT", "/config/users-value", {"compatibilityPolicy": "LENIENT"})[0] == 200
    assert registry.is_compatible("users-value", closed("name", "town"), "JSON")
    assert not registry.is_compatible("users-value", {"properties": {"name": {"type": "integer"}}}, "JSON")
    status, refusal = registry.ask("PUT", "/config/users-value", {"compatibilityPolicy": "LOGICAL"})
    assert (status, "use STRICT or LENIENT" in refusal["message"]) == (422, True)


def test_old_mistakes_are_allowed_if_new_schemas_are_not_validated() -> None:
    registry = AskedRegistry()
    body = {"schema": record(BAD_DEFAULT)}
    with pytest.raises(AssertionError, match="Invalid default for field age"):
        registry.register("users-value", body["schema"])
    registry.ask("PUT", "/config/users-value", {"validateNewSchemas": False})
    assert registry.register("users-value", body["schema"]) == 1


def test_reserved_names_of_fields_cannot_be_used_or_given_up() -> None:
    registry = AskedRegistry()
    reserved = {"properties": {"confluent:reserved": "age, town"}}
    registry.ask("PUT", "/config", {"validateFields": True})
    registry.register("users-value", record(NAME), metadata=reserved)
    age = {"name": "age", "type": "int", "default": 0}
    with pytest.raises(AssertionError, match="RESERVED_FIELD_USED.*The field age is reserved"):
        registry.register("users-value", record(NAME, age), metadata=reserved)
    with pytest.raises(AssertionError, match="RESERVED_FIELD_REMOVED.*The field town must stay reserved"):
        registry.register("users-value", record(NAME), metadata={"properties": {"confluent:reserved": "age"}})


def test_subjects_are_listed_by_their_aliases_and_rules() -> None:
    registry = AskedRegistry()
    registry.register("users-value", record(NAME), ruleSet={"domainRules": [{"name": "a", "type": "ENCRYPT"}]})
    registry.register(":.staging:users-value", record(NAME))
    registry.ask("PUT", "/config/people-value", {"alias": "users-value"})
    assert registry.get("/schemas?subjectPrefix=people") == []
    [found] = registry.get("/schemas?subjectPrefix=people&aliases=true")
    assert (found["subject"], found["aliases"]) == ("users-value", ["people-value"])
    assert registry.get("/subjects/people-value/versions/latest")["subject"] == "users-value"
    assert len(registry.get("/schemas?ruleType=ENCRYPT")) == 1
    assert registry.get("/schemas?ruleType=CEL") == []
    assert registry.get("/subjects?subjectPrefix=") == ["users-value"], "those of the default context"
    assert len(registry.get("/subjects")) == 2


def test_a_version_is_found_by_its_metadata_or_without() -> None:
    registry = AskedRegistry()
    registry.register("users-value", record(NAME))
    registry.register("users-value", record(NAME), metadata={"properties": {"owner": "ada"}})
    assert registry.register("users-value", record(NAME)) == 1, "producers send no metadata"
    registry.ask("DELETE", "/subjects/users-value/versions/1")
    text = registry.get("/subjects/users-value/versions/2")["schema"]
    assert registry.ask("POST", "/subjects/users-value", {"schema": text})[1]["version"] == 2
    wrong = {"schema": text, "metadata": {"properties": {"owner": "bob"}}}
    assert registry.ask("POST", "/subjects/users-value", wrong)[0] == 404


def test_rules_have_defaults_and_empty_fields_do_not_count() -> None:
    registry = AskedRegistry()
    rule = {"name": "a", "type": "CEL", "tags": ["PII", "GDPR"]}
    registry.register("users-value", record(NAME), ruleSet={"domainRules": [rule]}, metadata={"sensitive": []})
    found = registry.get("/subjects/users-value/versions/1")
    full = {**rule, "tags": ["GDPR", "PII"], "kind": "TRANSFORM", "mode": "WRITEREAD", "disabled": False}
    assert (found["ruleSet"], found["metadata"]) == ({"domainRules": [full]}, {})
    again = {"domainRules": [{**full, "params": {}, "doc": None}], "migrationRules": [], "encodingRules": []}
    sent = {"schema": found["schema"], "ruleSet": again, "metadata": {"properties": {}}}
    assert registry.ask("POST", "/subjects/users-value", sent)[0] == 200


def test_a_new_schema_cannot_refer_to_a_deleted_one() -> None:
    registry = AskedRegistry()
    registry.register("name", record(NAME, name="Name"))
    refers = [{"name": "Name", "subject": "name", "version": 1}]
    schema = record({"name": "who", "type": "Name"})
    number = registry.register("users-value", schema, references=refers)
    for version in ("users-value/versions/1", "name/versions/1"):
        assert registry.ask("DELETE", f"/subjects/{version}")[0] == 200
    assert registry.get(f"/schemas/ids/{number}?format=resolved")["deleted"]
    with pytest.raises(AssertionError, match='No schema reference found for subject "name" with version 1'):
        registry.register("people-value", schema, references=refers)


def test_a_mode_is_removed_by_null() -> None:
    registry = AskedRegistry()
    registry.ask("PUT", "/mode/users-value", {"mode": "READONLY"})
    assert registry.ask("PUT", "/mode/users-value", {"mode": None}) == (200, {})
    assert registry.get("/mode/users-value?defaultToGlobal=true") == {"mode": "READWRITE"}
