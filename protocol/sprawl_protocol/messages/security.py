"""Authentication, SCRAM credentials, delegation tokens (KIP-48), and access control lists."""

from __future__ import annotations

from sprawl_protocol.api import ApiKey
from sprawl_protocol.items import Items
from sprawl_protocol.message import (
    OWN_TAG,
    Request,
    Response,
    Struct,
    array,
    binary,
    boolean,
    field,
    int8,
    int16,
    int32,
    int64,
    string,
)
from sprawl_protocol.primitives import Buffer


class SaslHandshakeResponse(Response, api_key=ApiKey.SASL_HANDSHAKE, versions="0-1", flexible="none"):
    error_code: int = field(int16, default=0)
    mechanisms: list[str] = field(array(string), default_factory=list)


class SaslHandshakeRequest(Request, response=SaslHandshakeResponse):
    mechanism: str = field(string, default="")


class SaslAuthenticateResponse(Response, api_key=ApiKey.SASL_AUTHENTICATE, versions="0-2", flexible="2+"):
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default="", nullable="0+")
    auth_bytes: Buffer = field(binary, default=b"")
    session_lifetime_ms: int = field(int64, "1+", default=0, ignorable=True)


class SaslAuthenticateRequest(Request, response=SaslAuthenticateResponse):
    auth_bytes: Buffer = field(binary, default=b"")


class CredentialInfo(Struct):
    mechanism: int = field(int8, default=0)
    iterations: int = field(int32, default=0)


class DescribeUserScramCredentialsResult(Struct):
    user: str = field(string, default="")
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default="", nullable="0+")
    credential_infos: list[CredentialInfo] = field(array(CredentialInfo), default_factory=list)


class DescribeUserScramCredentialsResponse(
    Response, api_key=ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, versions="0", flexible="0+"
):
    throttle_time_ms: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default="", nullable="0+")
    results: list[DescribeUserScramCredentialsResult] = field(
        array(DescribeUserScramCredentialsResult), default_factory=list
    )


class UserName(Struct):
    name: str = field(string, default="")


class DescribeUserScramCredentialsRequest(Request, response=DescribeUserScramCredentialsResponse):
    users: list[UserName] | None = field(array(UserName), default_factory=list, nullable="0+")


class AlterUserScramCredentialsResult(Struct):
    user: str = field(string, default="")
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default="", nullable="0+")


class AlterUserScramCredentialsResponse(
    Response, api_key=ApiKey.ALTER_USER_SCRAM_CREDENTIALS, versions="0", flexible="0+"
):
    throttle_time_ms: int = field(int32, default=0)
    results: list[AlterUserScramCredentialsResult] = field(array(AlterUserScramCredentialsResult), default_factory=list)
    sessions_ended: bool = field(boolean, default=False, tagged="0+", tag=OWN_TAG, ignorable=True)
    """Sprawl's own: all brokers obey `end_sessions`."""


class ScramCredentialDeletion(Struct):
    name: str = field(string, default="")
    mechanism: int = field(int8, default=0)


class ScramCredentialUpsertion(Struct):
    name: str = field(string, default="")
    mechanism: int = field(int8, default=0)
    iterations: int = field(int32, default=0)
    salt: Buffer = field(binary, default=b"")
    salted_password: Buffer = field(binary, default=b"")


class AlterUserScramCredentialsRequest(
    Request,
    response=AlterUserScramCredentialsResponse,
    items=[
        Items("deletions", "results", renamed={"name": "user"}),
        Items("upsertions", "results", renamed={"name": "user"}),
    ],
):
    deletions: list[ScramCredentialDeletion] = field(array(ScramCredentialDeletion), default_factory=list)
    upsertions: list[ScramCredentialUpsertion] = field(array(ScramCredentialUpsertion), default_factory=list)
    end_sessions: bool = field(boolean, default=False, tagged="0+", tag=OWN_TAG, ignorable=True)
    """Sprawl's own: the users with a new password lose their connections and delegation tokens."""


class AclDescription(Struct):
    principal: str = field(string, default="")
    host: str = field(string, default="")
    operation: int = field(int8, default=0)
    permission_type: int = field(int8, default=0)


class DescribeAclsResource(Struct):
    resource_type: int = field(int8, default=0)
    resource_name: str = field(string, default="")
    pattern_type: int = field(int8, "1+", default=3)
    acls: list[AclDescription] = field(array(AclDescription), default_factory=list)


class DescribeAclsResponse(Response, api_key=ApiKey.DESCRIBE_ACLS, versions="1-3", flexible="2+"):
    throttle_time_ms: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default="", nullable="0+")
    resources: list[DescribeAclsResource] = field(array(DescribeAclsResource), default_factory=list)


class DescribeAclsRequest(Request, response=DescribeAclsResponse):
    resource_type_filter: int = field(int8, default=0)
    resource_name_filter: str | None = field(string, default="", nullable="0+")
    pattern_type_filter: int = field(int8, "1+", default=3)
    principal_filter: str | None = field(string, default="", nullable="0+")
    host_filter: str | None = field(string, default="", nullable="0+")
    operation: int = field(int8, default=0)
    permission_type: int = field(int8, default=0)


class AclCreationResult(Struct):
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default="", nullable="0+")


class CreateAclsResponse(Response, api_key=ApiKey.CREATE_ACLS, versions="1-3", flexible="2+"):
    throttle_time_ms: int = field(int32, default=0)
    results: list[AclCreationResult] = field(array(AclCreationResult), default_factory=list)


class AclCreation(Struct):
    resource_type: int = field(int8, default=0)
    resource_name: str = field(string, default="")
    resource_pattern_type: int = field(int8, "1+", default=3)
    principal: str = field(string, default="")
    host: str = field(string, default="")
    operation: int = field(int8, default=0)
    permission_type: int = field(int8, default=0)


class CreateAclsRequest(Request, response=CreateAclsResponse, items=[Items("creations", "results")]):
    creations: list[AclCreation] = field(array(AclCreation), default_factory=list)


class DeleteAclsMatchingAcl(Struct):
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default="", nullable="0+")
    resource_type: int = field(int8, default=0)
    resource_name: str = field(string, default="")
    pattern_type: int = field(int8, "1+", default=3)
    principal: str = field(string, default="")
    host: str = field(string, default="")
    operation: int = field(int8, default=0)
    permission_type: int = field(int8, default=0)


class DeleteAclsFilterResult(Struct):
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default="", nullable="0+")
    matching_acls: list[DeleteAclsMatchingAcl] = field(array(DeleteAclsMatchingAcl), default_factory=list)


class DeleteAclsResponse(Response, api_key=ApiKey.DELETE_ACLS, versions="1-3", flexible="2+"):
    throttle_time_ms: int = field(int32, default=0)
    filter_results: list[DeleteAclsFilterResult] = field(array(DeleteAclsFilterResult), default_factory=list)


class DeleteAclsFilter(Struct):
    resource_type_filter: int = field(int8, default=0)
    resource_name_filter: str | None = field(string, default="", nullable="0+")
    pattern_type_filter: int = field(int8, "1+", default=3)
    principal_filter: str | None = field(string, default="", nullable="0+")
    host_filter: str | None = field(string, default="", nullable="0+")
    operation: int = field(int8, default=0)
    permission_type: int = field(int8, default=0)


class DeleteAclsRequest(Request, response=DeleteAclsResponse, items=[Items("filters", "filter_results")]):
    filters: list[DeleteAclsFilter] = field(array(DeleteAclsFilter), default_factory=list)


class CreateDelegationTokenResponse(Response, api_key=ApiKey.CREATE_DELEGATION_TOKEN, versions="1-3", flexible="2+"):
    error_code: int = field(int16, default=0)
    principal_type: str = field(string, default="")
    principal_name: str = field(string, default="")
    token_requester_principal_type: str = field(string, "3+", default="")
    token_requester_principal_name: str = field(string, "3+", default="")
    issue_timestamp_ms: int = field(int64, default=0)
    expiry_timestamp_ms: int = field(int64, default=0)
    max_timestamp_ms: int = field(int64, default=0)
    token_id: str = field(string, default="")
    hmac: Buffer = field(binary, default=b"")
    throttle_time_ms: int = field(int32, default=0)


class TokenPrincipal(Struct):
    principal_type: str = field(string, default="")
    principal_name: str = field(string, default="")


class CreateDelegationTokenRequest(Request, response=CreateDelegationTokenResponse):
    owner_principal_type: str | None = field(string, "3+", default="", nullable="3+")
    owner_principal_name: str | None = field(string, "3+", default="", nullable="3+")
    renewers: list[TokenPrincipal] = field(array(TokenPrincipal), default_factory=list)
    max_lifetime_ms: int = field(int64, default=0)


class RenewDelegationTokenResponse(Response, api_key=ApiKey.RENEW_DELEGATION_TOKEN, versions="1-2", flexible="2+"):
    error_code: int = field(int16, default=0)
    expiry_timestamp_ms: int = field(int64, default=0)
    throttle_time_ms: int = field(int32, default=0)


class RenewDelegationTokenRequest(Request, response=RenewDelegationTokenResponse):
    hmac: Buffer = field(binary, default=b"")
    renew_period_ms: int = field(int64, default=0)


class ExpireDelegationTokenResponse(Response, api_key=ApiKey.EXPIRE_DELEGATION_TOKEN, versions="1-2", flexible="2+"):
    error_code: int = field(int16, default=0)
    expiry_timestamp_ms: int = field(int64, default=0)
    throttle_time_ms: int = field(int32, default=0)


class ExpireDelegationTokenRequest(Request, response=ExpireDelegationTokenResponse):
    hmac: Buffer = field(binary, default=b"")
    expiry_time_period_ms: int = field(int64, default=0)


class DescribedDelegationToken(Struct):
    principal_type: str = field(string, default="")
    principal_name: str = field(string, default="")
    token_requester_principal_type: str = field(string, "3+", default="")
    token_requester_principal_name: str = field(string, "3+", default="")
    issue_timestamp: int = field(int64, default=0)
    expiry_timestamp: int = field(int64, default=0)
    max_timestamp: int = field(int64, default=0)
    token_id: str = field(string, default="")
    hmac: Buffer = field(binary, default=b"")
    renewers: list[TokenPrincipal] = field(array(TokenPrincipal), default_factory=list)


class DescribeDelegationTokenResponse(
    Response, api_key=ApiKey.DESCRIBE_DELEGATION_TOKEN, versions="1-3", flexible="2+"
):
    error_code: int = field(int16, default=0)
    tokens: list[DescribedDelegationToken] = field(array(DescribedDelegationToken), default_factory=list)
    throttle_time_ms: int = field(int32, default=0)


class DescribeDelegationTokenRequest(Request, response=DescribeDelegationTokenResponse):
    owners: list[TokenPrincipal] | None = field(array(TokenPrincipal), default_factory=list, nullable="0+")
