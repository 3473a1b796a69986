"""The part of the metadata image that holds ACLs, credentials, delegation tokens and quotas.

`SecurityImage` is immutable, and `SecurityDelta` builds the next one from metadata records, which have Kafka's keys and
fields. `records_of_security` yields the records that rebuild an image, for snapshots.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final
from uuid import UUID

from sprawl.base.security.access import Operation, ResourceType
from sprawl.base.security.acl import AclEntry, Pattern, Permission
from sprawl.base.security.scram import DelegationToken, ScramCredential, ScramMechanism
from sprawl.cluster.metadata.records import (
    AccessControlEntryRecord,
    ClientQuotaRecord,
    DelegationTokenRecord,
    MetadataRecord,
    QuotaEntityData,
    RemoveAccessControlEntryRecord,
    RemoveDelegationTokenRecord,
    RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
)

QuotaEntity = frozenset[tuple[str, str | None]]
"""Pairs of entity type (`user`, `client-id`, `ip`) and name. The name None stands for the default entity."""


@dataclass(frozen=True, slots=True)
class SecurityImage:
    acls: Mapping[UUID, AclEntry] = field(default_factory=dict)
    scram: Mapping[tuple[str, ScramMechanism], ScramCredential] = field(default_factory=dict)
    """Credentials by user name and mechanism."""
    quotas: Mapping[QuotaEntity, Mapping[str, float]] = field(default_factory=dict)
    """The quotas of each entity, by key such as `producer_byte_rate`."""
    tokens: Mapping[str, DelegationToken] = field(default_factory=dict)
    """Tokens by token id."""

    def mechanisms_of(self, user: str) -> list[ScramMechanism]:
        return [mechanism for mechanism in ScramMechanism if (user, mechanism) in self.scram]


NO_SECURITY: Final = SecurityImage()


class CopyOnWrite[K, V]:
    """A map that is copied on its first change. Until then, `current` is the original object."""

    def __init__(self, original: Mapping[K, V]) -> None:
        self.current = original
        self._copy: dict[K, V] | None = None

    def mutable(self) -> dict[K, V]:
        if self._copy is None:
            self.current = self._copy = dict(self.current)
        return self._copy

    def put(self, key: K, value: V) -> None:
        """Sets a key, or removes it if the value is empty or 0."""
        if value:
            self.mutable()[key] = value
        else:
            self.mutable().pop(key, None)


class SecurityDelta:
    def __init__(self, image: SecurityImage) -> None:
        self._acls = CopyOnWrite(image.acls)
        self._scram = CopyOnWrite(image.scram)
        self._quotas = CopyOnWrite(image.quotas)
        self._tokens = CopyOnWrite(image.tokens)

    def finish(self) -> SecurityImage:
        return SecurityImage(self._acls.current, self._scram.current, self._quotas.current, self._tokens.current)

    def apply(self, record: MetadataRecord) -> None:
        """Applies an ACL, SCRAM, quota or delegation token record.

        Raises `KeyError` if it removes a missing entry, or `ValueError` for an unknown enum value.
        """
        match record:
            case AccessControlEntryRecord():
                self._acls.mutable()[record.id] = AclEntry(
                    ResourceType(record.resource_type),
                    record.resource_name,
                    Pattern(record.pattern_type),
                    record.principal,
                    record.host,
                    Operation(record.operation),
                    Permission(record.permission_type),
                )
            case RemoveAccessControlEntryRecord():
                del self._acls.mutable()[record.id]
            case UserScramCredentialRecord():
                self._scram.mutable()[record.name, ScramMechanism(record.mechanism)] = ScramCredential(
                    bytes(record.salt), bytes(record.stored_key), bytes(record.server_key), record.iterations
                )
            case RemoveUserScramCredentialRecord():
                del self._scram.mutable()[record.name, ScramMechanism(record.mechanism)]
            case ClientQuotaRecord():
                self._set_quota(record)
            case DelegationTokenRecord():
                self._tokens.mutable()[record.token_id] = DelegationToken(
                    record.token_id,
                    record.owner,
                    record.requester,
                    tuple(record.renewers),
                    record.issue_timestamp,
                    record.max_timestamp,
                    record.expiration_timestamp,
                )
            case RemoveDelegationTokenRecord():
                del self._tokens.mutable()[record.token_id]
            case _:
                raise AssertionError(f"{type(record).__name__} changes no part of an image")

    def _set_quota(self, record: ClientQuotaRecord) -> None:
        entity = frozenset((component.entity_type, component.entity_name) for component in record.entity)
        quotas = {**self._quotas.current.get(entity, {}), record.key: record.value}
        if record.remove:
            del quotas[record.key]
        self._quotas.put(entity, quotas)


def records_of_security(image: SecurityImage) -> Iterator[MetadataRecord]:
    for acl_id, acl in image.acls.items():
        yield acl_record(acl_id, acl)
    for (user, mechanism), credential in image.scram.items():
        yield scram_record(user, mechanism, credential)
    for entity, quotas in image.quotas.items():
        for key, value in quotas.items():
            yield quota_record(entity, key, value)
    for token in image.tokens.values():
        yield token_record(token)


def acl_record(acl_id: UUID, acl: AclEntry) -> AccessControlEntryRecord:
    return AccessControlEntryRecord(
        id=acl_id,
        resource_type=acl.type,
        resource_name=acl.name,
        pattern_type=acl.pattern,
        principal=acl.principal,
        host=acl.host,
        operation=acl.operation,
        permission_type=acl.permission,
    )


def scram_record(user: str, mechanism: ScramMechanism, credential: ScramCredential) -> UserScramCredentialRecord:
    return UserScramCredentialRecord(
        name=user,
        mechanism=mechanism,
        salt=credential.salt,
        stored_key=credential.stored_key,
        server_key=credential.server_key,
        iterations=credential.iterations,
    )


def quota_record(entity: QuotaEntity, key: str, value: float | None) -> ClientQuotaRecord:
    """Returns the record that sets a quota, or removes it if `value` is None."""
    parts = sorted(entity, key=lambda part: part[0])
    return ClientQuotaRecord(
        entity=[QuotaEntityData(entity_type=kind, entity_name=name) for kind, name in parts],
        key=key,
        value=0.0 if value is None else value,
        remove=value is None,
    )


def token_record(token: DelegationToken) -> DelegationTokenRecord:
    return DelegationTokenRecord(
        owner=token.owner,
        requester=token.requester,
        renewers=list(token.renewers),
        issue_timestamp=token.issued_ms,
        max_timestamp=token.max_ms,
        expiration_timestamp=token.expires_ms,
        token_id=token.id,
    )
