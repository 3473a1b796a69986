"""Reads Strimzi's `KafkaTopic` and `KafkaUser`, as Git has them or as `kubectl get -o yaml` prints them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sprawl.contract.fields import INT16, INT32
from sprawl.metadata.image import INTERNAL_TOPICS
from sprawl.operations.acls import operation_named
from sprawl.operations.declared.state import PERMISSIONS, DeclaredKind, DeclaredQuota, DeclaredTopic, DeclaringFiles
from sprawl.operations.declared.yaml_values import YamlFields, YamlValue
from sprawl.operations.users import quota_name
from sprawl.security.access import CLUSTER, ResourceType
from sprawl.security.acl import ANY_HOST, AclEntry, Pattern, Permission

_RESOURCES: Final = {
    "topic": ResourceType.TOPIC,
    "group": ResourceType.GROUP,
    "cluster": ResourceType.CLUSTER,
    "transactionalId": ResourceType.TRANSACTIONAL_ID,
}
_PATTERNS: Final = {"literal": Pattern.LITERAL, "prefix": Pattern.PREFIXED}
_LIMITS: Final = {
    "producerByteRate": "producer_byte_rate",
    "consumerByteRate": "consumer_byte_rate",
    "requestPercentage": "request_percentage",
    "controllerMutationRate": "controller_mutation_rate",
}
_NAME_PREFIXES: Final = {"tls": "CN=", "tls-external": "CN=", "scram-sha-512": ""}
"""The beginning of a user's name, by the type of its authentication."""


def add_resource(files: DeclaringFiles, root: YamlValue) -> None:
    """Adds one resource of Kubernetes, or a list of them. Raises `ClusterRefusedError`."""
    outer = root.fields()
    for resource in outer.section("items").items() if outer["kind"].text().endswith("List") else [root]:
        fields = resource.fields()
        kind = fields["kind"].text()
        if kind == "KafkaTopic":
            _add_topic(files, resource, fields)
        elif kind == "KafkaUser":
            _add_user(files, resource, fields)
        else:
            files.left_out.append(f"{resource.place}: a {kind} is neither a KafkaTopic nor a KafkaUser")


def _add_topic(files: DeclaringFiles, resource: YamlValue, fields: YamlFields) -> None:
    metadata = fields["metadata"].fields()
    spec = fields.section("spec").fields(("topicName", "partitions", "replicas", "config"))
    name = spec.text("topicName", metadata["name"].text())
    if metadata.section("annotations").fields().text("strimzi.io/managed", "") == "false" or name in INTERNAL_TOPICS:
        files.left_out.append(f"{resource.place}: topic {name} is internal, or marked as not managed")
        return
    resource.declares(files, DeclaredKind.TOPIC, name)
    files.topics[name] = DeclaredTopic(
        spec.count("partitions", INT32), spec.count("replicas", INT16), spec.section("config").settings()
    )


def _add_user(files: DeclaringFiles, resource: YamlValue, fields: YamlFields) -> None:
    """A user lists all its ACLs and limits, so it claims them."""
    spec = fields.section("spec").fields(("authentication", "authorization", "quotas", "template"))
    name = fields["metadata"].fields()["name"].text()
    if authentication := spec.section("authentication").fields():
        name = authentication["type"].choice(_NAME_PREFIXES) + name
        files.left_out.append(
            f"{resource.place}: the password or certificate of {name}; see `sprawl-admin user create`"
        )
    if authorization := spec.section("authorization").fields(("type", "acls")):
        files.claim(DeclaredKind.ACL, [f"User:{name}"])
        for rule in authorization.section("acls").items():
            for entry in _entries(f"User:{name}", rule):
                files.add_acl(entry, rule.place)
    clients = {"user": name}
    resource.declares(files, DeclaredKind.QUOTA, quota_name(clients))
    limits = {_LIMITS[key]: limit.rate() for key, limit in spec.section("quotas").fields(_LIMITS).items()}
    files.quotas[quota_name(clients)] = DeclaredQuota(clients, limits)


def _entries(principal: str, rule: YamlValue) -> Iterator[AclEntry]:
    fields = rule.fields(("resource", "operation", "operations", "type", "host"))
    resource = fields["resource"].fields(("type", "name", "patternType"))
    kind = resource["type"].choice(_RESOURCES)
    name = CLUSTER.name if kind is ResourceType.CLUSTER else resource["name"].text()
    pattern = resource["patternType"].choice(_PATTERNS) if "patternType" in resource else Pattern.LITERAL
    permission = fields["type"].choice(PERMISSIONS) if "type" in fields else Permission.ALLOW
    host = fields.text("host", ANY_HOST)
    operations = fields.section("operations").items() + fields.section("operation").items()
    if not operations:
        raise rule.error("operations is missing")
    for operation in operations:
        yield AclEntry(kind, name, pattern, principal, host, operation.parsed(operation_named), permission)
