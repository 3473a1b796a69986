"""Tags, rules and associations that requests add to schemas, or ask for."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sprawl.records.schemas.errors import SchemaError
from sprawl.registry.tags import tags_in, with_tags
from tests.registry.asked import AskedRegistry

USER = {"type": "record", "name": "User", "namespace": "shop", "fields": [{"name": "email", "type": "string"}]}
ORDER = {
    "type": "record",
    "name": "Order",
    "namespace": "shop",
    "fields": [{"name": "buyers", "type": {"type": "array", "items": ["null", USER]}}],
}
PERSON = {
    "properties": {"email": {"type": "string"}, "towns": {"items": {"properties": {"zip": {}}}}},
    "$defs": {"Pet": {"properties": {"name": {}}}},
}


def tagged(path: str, *tags: str, kind: str = "sr_field") -> dict[str, Any]:
    return {"schemaEntity": {"entityPath": path, "entityType": kind}, "tags": list(tags)}


@pytest.mark.parametrize(
    ("kind", "schema", "what", "path"),
    [
        ("AVRO", ORDER, "sr_record", "shop.Order"),
        ("AVRO", ORDER, "sr_field", "shop.User.email"),
        ("JSON", PERSON, "sr_record", "object"),
        ("JSON", PERSON, "sr_field", "object.email"),
        ("JSON", PERSON, "sr_field", "object.towns.array.object.zip"),
        ("JSON", PERSON, "sr_field", "object.$defs.Pet.object.name"),
    ],
)
def test_tags_are_put_where_their_path_leads(kind: str, schema: Any, what: str, path: str) -> None:
    text = with_tags(kind, json.dumps(schema), {(what, path): ["PII", "GDPR"]})
    assert tags_in(kind, text) == {(what, path): ["PII", "GDPR"]}
    assert tags_in(kind, with_tags(kind, text, {}, {(what, path): ["PII"]})) == {(what, path): ["GDPR"]}
    assert json.loads(with_tags(kind, text, {}, {(what, path): ["PII", "GDPR"]})) == schema
    with pytest.raises(SchemaError, match=r"No matching path 'does\.not\.exist'"):
        with_tags(kind, text, {(what, "does.not.exist"): ["PII"]})


def test_schema_registration_adds_tags_and_propagates_previous_tags() -> None:
    registry = AskedRegistry()
    registry.register("users-value", USER)
    registry.register("users-value", USER, schemaTagsToAdd=[tagged("User", "GDPR", kind="sr_record")])
    latest = registry.get("/subjects/users-value/versions/latest?findTags=GDPR")
    assert latest["schemaTags"] == [tagged("shop.User", "GDPR", kind="sr_record")]
    assert latest["metadata"] == {"properties": {"confluent:version": "2"}}
    registry.register("users-value", {**USER, "doc": "A buyer"}, propagateSchemaTags=True)
    latest = registry.get("/subjects/users-value/versions/latest?findTags=*")
    assert (latest["version"], len(latest["schemaTags"]), "A buyer" in latest["schema"]) == (3, 1, True)
    assert registry.get("/subjects/users-value/versions/latest?findTags=PII")["schemaTags"] == []


def test_a_version_is_registered_again_with_other_tags_and_rules() -> None:
    registry = AskedRegistry()
    registry.register(
        "users-value", USER, ruleSet={"domainRules": [{"name": "a", "type": "CEL"}, {"name": "b", "type": "CEL"}]}
    )
    change = {
        "tagsToAdd": [tagged("shop.User.email", "PII")],
        "rulesToMerge": {"domainRules": [{"name": "a", "type": "ENCRYPT"}]},
        "rulesToRemove": ["b"],
    }
    status, answer = registry.ask("POST", "/subjects/users-value/versions/1/tags", change)
    assert (status, answer["version"]) == (200, 2)
    assert [(each["name"], each["type"]) for each in answer["ruleSet"]["domainRules"]] == [("a", "ENCRYPT")]
    assert '"confluent:tags":["PII"]' in answer["schema"]


@pytest.mark.parametrize(
    ("group", "rules", "reason"),
    [
        ("domainRules", [{"name": "a", "type": "CEL", "mode": "UPGRADE"}], "domainRules can only be WRITE"),
        ("migrationRules", [{"name": "a", "type": "JSONATA"}], "migrationRules can only be UPGRADE"),
        ("domainRules", [{"name": "a", "type": "CEL"}] * 2, "duplicate name 'a'"),
        ("domainRules", [{"name": "a"}], "Missing rule type"),
        ("domainRules", [{"name": "a b", "type": "CEL"}], "'a b'"),
        ("domainRules", [{"name": "a", "type": "CEL", "mode": "READ", "onFailure": "NONE,DLQ"}], "Multiple actions"),
    ],
)
def test_rules_that_no_client_can_apply_are_refused(group: str, rules: list[dict[str, str]], reason: str) -> None:
    registry = AskedRegistry()
    for path, body in (
        ("/subjects/a/versions", {"schema": '"int"', "ruleSet": {group: rules}}),
        ("/config/a", {"defaultRuleSet": {group: rules}}),
    ):
        status, refusal = registry.ask("POST" if "versions" in path else "PUT", path, body)
        assert (status, refusal["error_code"]) == (422, 42210)
        assert reason in refusal["message"]


def test_the_subject_that_another_registry_gave_to_a_topic_is_told() -> None:
    registry = AskedRegistry()
    path = "/associations/resources/-/orders?resourceType=topic&associationType=value"
    assert registry.get(path) == []
    place = {
        "resourceName": "orders",
        "resourceNamespace": "lkc-1",
        "resourceType": "topic",
        "associationType": "value",
        "subject": "purchases",
    }
    key = json.dumps({"keytype": "ASSOC", "tenant": "default", **place, "magic": 0}).encode()
    value = {**place, "tenant": "default", "guid": "g", "resourceId": "id-1", "lifecycle": "WEAK", "frozen": False}
    registry.append(key, json.dumps(value).encode())
    [found] = registry.get(path)
    assert (found["subject"], "tenant" in found) == ("purchases", False)
    assert registry.get("/associations/subjects/purchases") == registry.get("/associations/resources/id-1") == [found]
    assert registry.get(path.replace("=value", "=key")) == registry.get(path.replace("/-/", "/lkc-2/")) == []
    registry.append(key, None)
    assert registry.get(path) == []
