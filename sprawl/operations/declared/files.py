"""Reads and writes Sprawl's own format for `sprawl-admin apply`. docs/how-to/topics-in-git.md describes it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import groupby
from operator import attrgetter
from typing import Final

from sprawl.base.contract.fields import INT16, INT32
from sprawl.base.contract.quotas import QUOTA_LIMITS
from sprawl.base.security.access import CLUSTER, ResourceType, word
from sprawl.base.security.acl import ANY_HOST, ANY_NAME, AclEntry, Pattern
from sprawl.cluster.metadata.image import INTERNAL_TOPICS
from sprawl.operations.access.acls import check_meant, operation_named
from sprawl.operations.access.users import ENTITY_TYPES, quota_name
from sprawl.operations.declared.state import (
    PERMISSIONS,
    DeclaredKind,
    DeclaredQuota,
    DeclaredState,
    DeclaredTopic,
    DeclaringFiles,
    Settings,
)
from sprawl.operations.declared.yaml_values import YamlValue, yaml_of
from sprawl.operations.errors import ClusterRefusedError

SECTIONS: Final = ("claims", "topics", "groups", "acls", "quotas")
_CLAIMS: Final = {
    "topics": DeclaredKind.TOPIC,
    "groups": DeclaredKind.GROUP,
    "principals": DeclaredKind.ACL,
    "quotas": DeclaredKind.QUOTA,
}
_RESOURCES: Final = {word(kind): kind for kind in ResourceType if kind is not ResourceType.ANY}
_WHOLE_NUMBER: Final = re.compile(r"0|-?[1-9][0-9]{0,18}")
_PATTERNS: Final = {"literal": Pattern.LITERAL, "prefixed": Pattern.PREFIXED}


def add_document(files: DeclaringFiles, root: YamlValue) -> None:
    """Adds a document's claims, topics, groups, ACLs and quotas to `files`. Raises `ClusterRefusedError`."""
    sections = root.fields(SECTIONS)
    claims = sections.section("claims").fields((*_CLAIMS, "except"))
    exceptions = claims.section("except").fields(_CLAIMS)
    for name, kind in _CLAIMS.items():
        for pattern in claims.section(name).items():
            files.claim(kind, _claim(pattern))
        for pattern in exceptions.section(name).items():
            files.exclude(kind, _claim(pattern))
    for name, topic in sections.section("topics").fields().items():
        if name in INTERNAL_TOPICS:
            files.skip(topic.place, f"topic {name} is internal, and is left unchanged")
            continue
        topic.declares(files, DeclaredKind.TOPIC, name)
        fields = topic.fields(("partitions", "replicas", "settings"))
        files.topics[name] = DeclaredTopic(
            fields.count("partitions", INT32), fields.count("replicas", INT16), fields.section("settings").settings()
        )
    for name, group in sections.section("groups").fields().items():
        group.declares(files, DeclaredKind.GROUP, name)
        files.groups[name] = group.fields(("settings",)).section("settings").settings()
    for rule in sections.section("acls").items():
        for entry in _entries(rule):
            files.add_acl(entry, rule.place)
            if _is_verbatim(rule):
                files.verbatim_acls.add(entry)
    for quota in sections.section("quotas").items():
        _add_quota(files, quota)


def _claim(pattern: YamlValue) -> str:
    if pattern.node.tag.startswith("!") or pattern.text().startswith("!"):
        raise pattern.error("to exclude names from the claims, list them under `except`")
    if "*" in pattern.text()[:-1]:
        raise pattern.error("a claim must be a name, or a prefix followed by *")
    return pattern.text()


def _entries(rule: YamlValue) -> Iterator[AclEntry]:
    fields = rule.fields(("principal", *PERMISSIONS, *_RESOURCES, "host", "pattern", "verbatim"))
    principal, host = fields["principal"].text(), fields.text("host", ANY_HOST)
    resources = [(kind, name) for key, kind in _RESOURCES.items() for name in fields.section(key).items()]
    rights = [(permission, name) for key, permission in PERMISSIONS.items() for name in fields.section(key).items()]
    if not resources or not rights:
        raise rule.error(f"an ACL needs operations under allow or deny, and one of {', '.join(_RESOURCES)}")
    for kind, resource in resources:
        name, pattern = _with_pattern(resource.text())
        if "pattern" in fields:
            name, pattern = resource.text(), fields["pattern"].choice(_PATTERNS)
        if kind is ResourceType.CLUSTER and name != CLUSTER.name and not _is_verbatim(rule):
            raise resource.error(f"write `cluster: {CLUSTER.name}`, because ACLs use this name for every cluster")
        for permission, right in rights:
            yield AclEntry(kind, name, pattern, principal, host, right.parsed(operation_named), permission)


def _is_verbatim(rule: YamlValue) -> bool:
    return rule.fields().text("verbatim", "").lower() == "true"


def _looks_mistaken(entry: AclEntry) -> bool:
    try:
        check_meant(entry)
    except ClusterRefusedError:
        return True
    return entry.type is ResourceType.CLUSTER and entry.name != CLUSTER.name


def _with_pattern(name: str) -> tuple[str, Pattern]:
    return (name[:-1], Pattern.PREFIXED) if name.endswith("*") and name != ANY_NAME else (name, Pattern.LITERAL)


def _add_quota(files: DeclaringFiles, quota: YamlValue) -> None:
    fields = quota.fields((*ENTITY_TYPES, *QUOTA_LIMITS))
    clients = {name: fields[name].text() for name in ENTITY_TYPES if name in fields}
    if not clients:
        raise quota.error(f"a quota needs one of {', '.join(ENTITY_TYPES)}")
    quota.declares(files, DeclaredKind.QUOTA, quota_name(clients))
    limits = {name: fields[name].rate() for name in QUOTA_LIMITS if name in fields}
    files.quotas[quota_name(clients)] = DeclaredQuota(clients, limits)


def file_of(state: DeclaredState) -> str:
    """Returns a file that declares the state, and claims nothing."""
    sections = {
        "topics": {
            name: _filled(
                {"partitions": topic.partitions, "replicas": topic.replicas, "settings": _typed(topic.settings)}
            )
            for name, topic in state.topics.items()
        },
        "groups": {name: {"settings": _typed(settings)} for name, settings in state.groups.items()},
        "acls": list(_rules(state.acls)),
        "quotas": [{**quota.clients, **_typed(quota.settings)} for quota in state.quotas.values()],
    }
    comments = "".join(f"# Left out: {' '.join(part.split())}\n" for part in state.left_out)
    return comments + yaml_of(_filled(sections) or {"topics": {}})


def _filled(fields: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value}


def _typed(settings: Settings) -> dict[str, object]:
    """Returns whole numbers as numbers, so that the file has no quotes around them."""
    return {name: int(text) if _WHOLE_NUMBER.fullmatch(text) else text for name, text in settings.items()}


def _rules(entries: list[AclEntry]) -> Iterator[dict[str, object]]:
    """Yields one rule for the entries that differ only in their operations."""
    subject = attrgetter("principal", "type", "name", "pattern", "host", "permission")
    for (principal, kind, name, pattern, host, permission), alike in groupby(sorted(entries, key=subject), subject):
        short_name = name + "*" if pattern is Pattern.PREFIXED else name
        rule: dict[str, object] = {"principal": principal, word(kind): short_name}
        if _with_pattern(short_name) != (name, pattern):
            rule |= {word(kind): name, "pattern": word(pattern)}
        if host != ANY_HOST:
            rule["host"] = host
        listed = list(alike)
        if _looks_mistaken(listed[0]):
            rule["verbatim"] = True
        yield rule | {word(permission): [word(entry.operation) for entry in listed]}
