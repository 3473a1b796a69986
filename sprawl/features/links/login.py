"""Authenticates a link to its source. OAUTHBEARER (RFC 7628) uses the client credentials grant (RFC 6749)."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Self
from urllib.parse import quote_plus, urlencode, urlsplit

from sprawl.base.config.jaas import jaas_options
from sprawl.base.config.listeners import is_loopback
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.http_get import basic_authorization, http_request
from sprawl.base.security.key_stores import client_context
from sprawl.base.wire.client import KafkaClient
from sprawl.base.wire.sasl import AWS_MSK_IAM, OAUTHBEARER, Credentials, SaslError, credentials_in, prove
from sprawl.cluster.metadata.link_settings import LinkSettings
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.features.links.aws_login import AwsSigner

_URL: Final = "sasl.oauthbearer.token.endpoint.url"
_CLIENT: Final = "sasl.oauthbearer.client.credentials.client"
EXTENSION: Final = "extension_"
"""Prefix of options in `sasl.jaas.config` that are sent with the token."""
_TOKEN_TIMEOUT_SECONDS: Final = 10.0
_MAX_BYTES: Final = 64 * 1024
_RENEWAL_FRACTION: Final = 0.5
"""Fraction of a token's lifetime after which it is renewed."""


@dataclass(frozen=True, slots=True)
class TokenGrant:
    url: str
    client: str
    secret: str = field(repr=False)
    scope: str
    extensions: Mapping[str, str]

    @classmethod
    def of(cls, settings: Mapping[str, str]) -> Self:
        """Reads the settings of a Java client. Raises `ValueError`."""
        jaas = jaas_options(settings)
        url = urlsplit(settings[_URL])
        if not url.hostname or not (url.scheme == "https" or (url.scheme == "http" and is_loopback(url.hostname))):
            raise ValueError(f"{_URL} must be an https:// address, because the client's secret is sent there")
        client = settings[f"{_CLIENT}.id"] or jaas.get("clientId")
        secret = settings[f"{_CLIENT}.secret"] or jaas.get("clientSecret")
        if not client or not secret:
            raise ValueError(f"OAUTHBEARER needs {_CLIENT}.id and {_CLIENT}.secret")
        scope = settings["sasl.oauthbearer.scope"] or jaas.get("scope", "")
        extensions = {name.removeprefix(EXTENSION): jaas[name] for name in jaas if name.startswith(EXTENSION)}
        return cls(settings[_URL], client, secret, scope, extensions)


@dataclass(frozen=True, slots=True)
class AwsIdentity:
    options: Mapping[str, str] = field(repr=False)

    @classmethod
    def of(cls, settings: Mapping[str, str]) -> Self:
        """Reads the AWS options from `sasl.jaas.config`. Raises `ValueError`."""
        options = jaas_options(settings)
        if "awsRoleArn" in options:
            raise ValueError("awsRoleArn is not supported: specify a profile with this role_arn as awsProfileName")
        if ("username" in options) != ("password" in options):
            raise ValueError("an access key needs its ID as username, and its secret as password")
        return cls(options)


def parse_login(settings: Mapping[str, str]) -> Credentials | TokenGrant | AwsIdentity:
    """Returns the credentials for the configured SASL mechanism. Raises `ValueError`."""
    if settings["sasl.mechanism"] == OAUTHBEARER:
        return TokenGrant.of(settings)
    if settings["sasl.mechanism"] == AWS_MSK_IAM:
        return AwsIdentity.of(settings)
    return credentials_in(settings)


class LinkLogin:
    def __init__(self, settings: Mapping[str, str], runtime: Runtime) -> None:
        self._settings = settings
        self._runtime = runtime
        self._token = ""
        self._renew_at = 0.0
        self._credentials_lock = asyncio.Lock()
        self._signer: AwsSigner | None = None

    async def prove(self, client: KafkaClient, host: str) -> int:
        """Authenticates, and returns the session lifetime in ms, or 0 if unlimited.

        Raises `SaslError`, `ClientError`.
        """
        try:
            login = parse_login(self._settings)
        except ValueError as problem:
            raise SaslError(str(problem)) from None
        if isinstance(login, TokenGrant):
            login = await self._oauth_credentials(login)
        elif isinstance(login, AwsIdentity):
            login = await self._aws_credentials(login, host)
        try:
            return await prove(client, login, self._runtime.token_bytes(32))
        except SaslError:
            self._token = ""
            raise

    async def _aws_credentials(self, identity: AwsIdentity, host: str) -> Credentials:
        """Returns signed AWS_MSK_IAM credentials for a host. Raises `SaslError`."""

        def sign() -> str:
            from sprawl.features.links.aws_login import (
                AwsSigner,  # botocore takes long to load, and few sources need it
            )

            self._signer = self._signer or AwsSigner(identity.options)
            return self._signer.message(host)

        async with self._credentials_lock:
            return Credentials(AWS_MSK_IAM, "", await self._runtime.in_thread(sign))

    async def _oauth_credentials(self, grant: TokenGrant) -> Credentials:
        """Returns OAUTHBEARER credentials, and renews the token when it is due. Raises `SaslError`."""
        async with self._credentials_lock:
            if not self._token or self._runtime.clock.monotonic() >= self._renew_at:
                await self._get_token(grant)
        parts = {"auth": f"Bearer {self._token}", **grant.extensions}
        return Credentials(OAUTHBEARER, "", "".join(f"{name}={value}\1" for name, value in parts.items()))

    async def _get_token(self, grant: TokenGrant) -> None:
        """Requests a token with the client credentials grant. Raises `SaslError`."""
        form = {"grant_type": "client_credentials", **({"scope": grant.scope} if grant.scope else {})}
        basic = basic_authorization(quote_plus(grant.client), quote_plus(grant.secret))
        try:
            async with asyncio.timeout(_TOKEN_TIMEOUT_SECONDS):
                answer = await http_request(
                    self._runtime,
                    "POST",
                    urlsplit(grant.url),
                    urlencode(form).encode(),
                    max_bytes=_MAX_BYTES,
                    headers=[("Authorization", basic)],
                    content_type="application/x-www-form-urlencoded",
                )
        except (OSError, ValueError) as problem:
            raise SaslError(f"no token from {_URL}: {str(problem) or type(problem).__name__}") from None
        try:
            issued = json.loads(answer.body)
            token = str(issued["access_token"])
            seconds = float(issued.get("expires_in", 0))
        except ValueError, KeyError, TypeError, RecursionError:
            raise SaslError(f"no token from {_URL}, status {answer.status}: check the client's ID and secret") from None
        self._token = token
        self._renew_at = self._runtime.clock.monotonic() + _RENEWAL_FRACTION * seconds


def check_security(settings: LinkSettings) -> None:
    """Validates the security settings, which can be slow because it reads certificates. Raises `ApiError`."""
    for_client = settings.for_client()
    try:
        if settings.uses_sasl:
            parse_login(for_client)
        if settings.encrypted:
            client_context(for_client)
    except (OSError, ValueError) as problem:
        raise ApiError(ErrorCode.INVALID_CONFIG, f"the TLS or SASL settings cannot be used: {problem}") from None
