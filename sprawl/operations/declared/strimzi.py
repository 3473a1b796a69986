"""Reads Strimzi's `KafkaTopic` and `KafkaUser` resources, from Git or from `kubectl get -o yaml`.

They have the same meaning as for Strimzi's operators. A resource that is paused, unmanaged, being deleted or labeled
for another cluster changes nothing, and its topic or user is never pruned.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sprawl.base.contract.fields import INT16, INT32
from sprawl.base.security.access import CLUSTER, ResourceType
from sprawl.base.security.acl import ANY_HOST, AclEntry, Pattern, Permission
from sprawl.cluster.metadata.image import INTERNAL_TOPICS
from sprawl.operations.access.acls import operation_named
from sprawl.operations.access.users import quota_name
from sprawl.operations.declared.state import (
    PERMISSIONS,
    DeclaredKind,
    DeclaredQuota,
    DeclaredTopic,
    DeclaringFiles,
)
from sprawl.operations.declared.yaml_values import YamlFields, YamlValue
from sprawl.operations.errors import USAGE, ClusterRefusedError

KINDS: Final = {"KafkaTopic": (DeclaredKind.TOPIC,), "KafkaUser": (DeclaredKind.ACL, DeclaredKind.QUOTA)}
_API_VERSIONS: Final = tuple(f"kafka.strimzi.io/{version}" for version in ("v1", "v1beta2", "v1beta1", "v1alpha1"))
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
"""Prefix of a user's name, by authentication type."""


class StrimziResources:
    def __init__(self, files: DeclaringFiles, cluster: str | None) -> None:
        """Creates a reader of Strimzi resources.

        `cluster` selects resources by their label `strimzi.io/cluster`. Without it, all labels must be equal.
        """
        self._files = files
        self._cluster = cluster
        self._labels: dict[str, str] = {}
        """The first place of each label."""
        self._idle_users: list[str] = []

    def add(self, resource: YamlValue) -> None:
        """Adds a resource of one of the `KINDS`. Raises `ClusterRefusedError`."""
        fields = resource.fields()
        kind, version = fields["kind"].text(), fields.text("apiVersion", _API_VERSIONS[0])
        if version not in _API_VERSIONS:
            self._files.skip(
                resource.place, f"this {kind} has apiVersion {version}, expected {_API_VERSIONS[0]}", KINDS[kind]
            )
        elif kind == "KafkaTopic":
            self._add_topic(resource, fields)
        else:
            self._add_user(resource, fields)

    def finish(self) -> None:
        """Excludes the ACLs and quotas of idle users, after all resources have been read.

        Raises `ClusterRefusedError` if no resource has the selected cluster's label.
        """
        labels = ", ".join(f"{label} ({place})" for label, place in self._labels.items()) or "none"
        if self._cluster is not None and self._cluster not in self._labels:
            raise ClusterRefusedError(
                f"no resource is labeled for the cluster {self._cluster}; the labels are: {labels}", USAGE
            )
        for name in self._idle_users:
            for user in () if f"User:{name}" in self._files.users else _user_names(name):
                self._files.exclude(DeclaredKind.ACL, f"User:{user}")
                self._files.exclude(DeclaredKind.QUOTA, quota_name({"user": user}))

    def _why_idle(self, resource: YamlValue, metadata: YamlFields) -> str | None:
        """Returns the reason why Strimzi would not reconcile a resource here; None if it would."""
        if label := metadata.section("labels").fields().text("strimzi.io/cluster", ""):
            self._labels.setdefault(label, resource.place)
        if self._cluster is None and len(self._labels) > 1:
            clusters = " and ".join(self._labels)
            raise resource.error(f"the resources are for the clusters {clusters}: choose one with --strimzi-cluster")
        if self._cluster not in (None, label):
            return f"is not labeled for the cluster {self._cluster}"
        if _annotation(metadata, "pause-reconciliation") == "true":
            return "is paused"
        return None if metadata.section("deletionTimestamp").is_null else "is being deleted in Kubernetes"

    def _add_topic(self, resource: YamlValue, fields: YamlFields) -> None:
        metadata = fields["metadata"].fields()
        spec = fields.section("spec").fields(("topicName", "partitions", "replicas", "config"))
        name = spec.text("topicName", metadata["name"].text())
        idle = self._why_idle(resource, metadata)
        if _annotation(metadata, "managed") == "false":
            idle = "is marked as not managed"
        if idle or name in INTERNAL_TOPICS:
            self._files.skip(resource.place, f"topic {name} {idle or 'is internal'}, and is left unchanged")
            self._files.exclude(DeclaredKind.TOPIC, name)
            return
        resource.declares(self._files, DeclaredKind.TOPIC, name)
        self._files.topics[name] = DeclaredTopic(
            spec.count("partitions", INT32), spec.count("replicas", INT16), spec.section("config").settings()
        )

    def _add_user(self, resource: YamlValue, fields: YamlFields) -> None:
        """Adds a user, which owns the ACLs and quotas of both its names.

        A change of its authentication type therefore leaves no permissions behind.
        """
        files, metadata = self._files, fields["metadata"].fields()
        name = metadata["name"].text()
        if idle := self._why_idle(resource, metadata):
            files.skip(resource.place, f"user {name} {idle}, and is left unchanged")
            self._idle_users.append(name)
            return
        for user in _user_names(name):
            files.users.add(f"User:{user}")
            files.claim(DeclaredKind.ACL, f"User:{user}")
            files.claim(DeclaredKind.QUOTA, quota_name({"user": user}))
        spec = fields.section("spec").fields(("authentication", "authorization", "quotas", "template"))
        if authentication := spec.section("authentication").fields():
            name = authentication["type"].choice(_NAME_PREFIXES) + name
            files.skip(resource.place, f"the password or certificate of {name}; see `sprawl-admin user create`")
        for rule in spec.section("authorization").fields(("type", "acls")).section("acls").items():
            for entry in _entries(f"User:{name}", rule):
                files.add_acl(entry, rule.place)
        clients = {"user": name}
        resource.declares(files, DeclaredKind.QUOTA, quota_name(clients))
        limits = {_LIMITS[key]: limit.rate() for key, limit in spec.section("quotas").fields(_LIMITS).items()}
        files.quotas[quota_name(clients)] = DeclaredQuota(clients, limits)


def _user_names(name: str) -> tuple[str, str]:
    return name, f"CN={name}"


def _annotation(metadata: YamlFields, name: str) -> str:
    return metadata.section("annotations").fields().text(f"strimzi.io/{name}", "").lower()


def _entries(principal: str, rule: YamlValue) -> Iterator[AclEntry]:
    fields = rule.fields(("resource", "operation", "operations", "type", "host"))
    resource = fields["resource"].fields(("type", "name", "patternType"))
    kind = resource["type"].choice(_RESOURCES)
    name = CLUSTER.name if kind is ResourceType.CLUSTER else resource["name"].text()
    has_pattern = "patternType" in resource and kind is not ResourceType.CLUSTER
    pattern = resource["patternType"].choice(_PATTERNS) if has_pattern else Pattern.LITERAL
    permission = fields["type"].choice(PERMISSIONS) if "type" in fields else Permission.ALLOW
    host = fields.text("host", ANY_HOST)
    operations = fields.section("operations").items() + fields.section("operation").items()
    if not operations:
        raise rule.error("operations is missing")
    for operation in operations:
        yield AclEntry(kind, name, pattern, principal, host, operation.parsed(operation_named), permission)
