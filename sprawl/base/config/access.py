"""Settings for SASL authentication and for the authorizer.

`ListenerLogins` holds the effective settings of one listener, which are validated at startup.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import urlsplit

from sprawl.base.config.definitions import (
    BOOLEAN,
    INT,
    LIST,
    LONG,
    PASSWORD,
    STRING,
    Allowed,
    ConfigError,
    at_least,
    setting,
)
from sprawl.base.config.jaas import JaasError, parse_jaas
from sprawl.base.config.listeners import ListenerEndpoint, is_loopback

_URL: Final = "sasl.oauthbearer.jwks.endpoint.url"


@dataclass(frozen=True, kw_only=True)
class BearerConfig:
    """Settings of OAUTHBEARER: which tokens are valid, and where the keys come from that sign them.

    Only listed URLs are ever requested (CVE-2025-27817).
    """

    sasl_oauthbearer_jwks_endpoint_url: str | None = setting(
        STRING,
        None,
        "Location of the key set (JWKS) that verifies bearer tokens: `file:///PATH`, or a URL listed in "
        "`sprawl.oauthbearer.allowed.urls`.",
    )
    sprawl_oauthbearer_allowed_urls: tuple[str, ...] = setting(
        LIST, (), "Allowlist of the URLs from which the broker may fetch keys for bearer tokens (JWKS)."
    )
    sasl_oauthbearer_jwks_endpoint_refresh_ms: int = setting(
        LONG, 3_600_000, "Interval, in ms, at which the broker refreshes the JWKS.", at_least(1)
    )
    sasl_oauthbearer_jwks_endpoint_retry_backoff_ms: int = setting(
        LONG,
        100,
        "Initial backoff, in ms, after a JWKS fetch that failed or lacked a required key. Doubles with each retry.",
        at_least(1),
    )
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms: int = setting(
        LONG, 10_000, "Maximum backoff, in ms, between retries of a JWKS fetch.", at_least(1)
    )
    sasl_oauthbearer_expected_audience: tuple[str, ...] = setting(
        LIST, (), "Accepted audiences. The `aud` claim of a bearer token must contain one of them."
    )
    sasl_oauthbearer_expected_issuer: str | None = setting(
        STRING, None, "Issuer that the `iss` claim of a bearer token must match."
    )
    sasl_oauthbearer_allow_unverified_audience: bool = setting(
        BOOLEAN, False, "Accepts tokens for any audience if `sasl.oauthbearer.expected.audience` is not set."
    )
    sasl_oauthbearer_allow_unverified_issuer: bool = setting(
        BOOLEAN, False, "Accepts tokens of any issuer if `sasl.oauthbearer.expected.issuer` is not set."
    )
    sasl_oauthbearer_clock_skew_seconds: int = setting(
        INT, 30, "Tolerated clock skew between the broker and the token issuer, in seconds.", at_least(0)
    )
    sasl_oauthbearer_sub_claim_name: str = setting(STRING, "sub", "Token claim that contains the user name.")
    sprawl_oauthbearer_groups_claim_name: str = setting(
        STRING,
        "groups",
        "Token claim that contains the user's groups, which ACLs refer to as `Group:NAME`. Applies to Kafka clients "
        "and the console. Use dots for nested claims, as in `realm_access.roles`. Empty disables groups.",
    )


@dataclass(frozen=True, slots=True)
class BearerRules:
    """Tokens that one listener accepts."""

    keys_url: str
    audiences: frozenset[str]
    """Empty if any audience is accepted."""
    issuer: str | None
    """None if any issuer is accepted."""
    skew_ms: int
    user_claim: str
    refresh: float
    """Times are in seconds."""
    backoff: float
    longest_backoff: float
    groups_claim: str = ""


def bearer_rules(own: BearerConfig, names: Callable[[str], str], *, insecure: bool) -> BearerRules:
    """Validates the OAUTHBEARER settings, and returns the rules for tokens.

    `names` returns the full name under which a key was set. Raises `ConfigError`.
    """
    if not own.sasl_oauthbearer_expected_audience and not own.sasl_oauthbearer_allow_unverified_audience:
        raise _missing("audience", "this cluster's audience", names)
    if not own.sasl_oauthbearer_expected_issuer and not own.sasl_oauthbearer_allow_unverified_issuer:
        raise _missing("issuer", "the issuer's URL", names)
    return BearerRules(
        _checked_url(own, names(_URL), insecure=insecure),
        frozenset(own.sasl_oauthbearer_expected_audience),
        own.sasl_oauthbearer_expected_issuer,
        own.sasl_oauthbearer_clock_skew_seconds * 1000,
        own.sasl_oauthbearer_sub_claim_name,
        own.sasl_oauthbearer_jwks_endpoint_refresh_ms / 1000,
        own.sasl_oauthbearer_jwks_endpoint_retry_backoff_ms / 1000,
        own.sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms / 1000,
        own.sprawl_oauthbearer_groups_claim_name,
    )


def _missing(what: str, value: str, names: Callable[[str], str]) -> ConfigError:
    key = f"sasl.oauthbearer.expected.{what}"
    return ConfigError(
        names(key),
        None,
        f"OAUTHBEARER requires {value}, because otherwise tokens issued for other services would be accepted. To "
        f"accept that risk, set sasl.oauthbearer.allow.unverified.{what}=true.",
    )


def _checked_url(own: BearerConfig, key: str, *, insecure: bool) -> str:
    """Returns the JWKS URL if it is valid and allowed. Raises `ConfigError`."""
    url = own.sasl_oauthbearer_jwks_endpoint_url or ""
    try:
        parts = urlsplit(url)
        host, _ = parts.hostname or "", parts.port
    except ValueError:
        raise ConfigError(key, url, "is not a valid URL.") from None
    if parts.scheme == "file" and parts.path and not host:
        return url
    if parts.scheme not in ("http", "https") or not host:
        raise ConfigError(
            key, url or None, "must be file:///PATH or an https URL that points to the issuer's keys (JWKS)."
        )
    if url not in own.sprawl_oauthbearer_allowed_urls:
        raise ConfigError(key, url, "must also be in sprawl.oauthbearer.allowed.urls.")
    if parts.scheme == "http" and not is_loopback(host) and not insecure:
        raise ConfigError(
            key, url, "must be an https URL, because an attacker on the network could otherwise replace the keys."
        )
    return url


PLAIN: Final = "PLAIN"
SCRAM: Final = ("SCRAM-SHA-256", "SCRAM-SHA-512")
OAUTHBEARER: Final = "OAUTHBEARER"
MECHANISMS: Final = (PLAIN, *SCRAM, OAUTHBEARER)
_USER: Final = "user_"
_PLAIN_MODULE: Final = "PlainLoginModule"


@dataclass(frozen=True, kw_only=True)
class SaslConfig(BearerConfig):
    sasl_enabled_mechanisms: tuple[str, ...] = setting(
        LIST,
        ("GSSAPI",),
        f"Authentication mechanisms of SASL listeners: {', '.join(MECHANISMS)}. Kafka's default, GSSAPI, is not "
        "supported.",
    )
    sasl_jaas_config: str | None = setting(
        PASSWORD,
        None,
        'Users for PLAIN: `org.apache.kafka.common.security.plain.PlainLoginModule required user_NAME="PASSWORD";`. '
        "Usually set for one listener, as `listener.name.NAME.plain.sasl.jaas.config`.",
    )
    sasl_server_max_receive_size: int = setting(
        INT,
        65_536,
        "Maximum size of a request before authentication, in bytes. Kafka's default is 524288.",
        at_least(1),
    )
    connections_max_reauth_ms: int = setting(
        LONG,
        0,
        "Time, in ms, after which a client must reauthenticate on its connection (KIP-368). 0 disables "
        "reauthentication.",
    )
    connection_failed_authentication_delay_ms: int = setting(
        INT,
        100,
        "Delay, in ms, before the broker responds to a failed authentication. After ten failures from one address, "
        "the delay doubles with each failure, up to 5 seconds.",
        at_least(0),
    )
    delegation_token_secret_key: str | None = setting(
        PASSWORD,
        None,
        "Key from which the passwords of delegation tokens are derived. Must be the same on all brokers. If not set, "
        "delegation tokens are disabled.",
    )
    delegation_token_max_lifetime_ms: int = setting(
        LONG, 604_800_000, "Maximum lifetime of a delegation token in ms, including renewals.", at_least(1)
    )
    delegation_token_expiry_time_ms: int = setting(
        LONG, 86_400_000, "Time, in ms, after which a delegation token expires unless it is renewed.", at_least(1)
    )
    delegation_token_expiry_check_interval_ms: int = setting(
        LONG, 3_600_000, "Interval, in ms, between removals of expired delegation tokens.", at_least(1)
    )
    sprawl_initial_users_file: str = setting(
        STRING,
        "",
        "File with the initial SCRAM users, one `NAME:PASSWORD` per line. Read only once, by the broker that creates "
        "the cluster.",
    )
    sprawl_login_timeout_ms: int = setting(
        INT, 10_000, "Time, in ms, that a client has to authenticate before it is disconnected.", at_least(1)
    )


@dataclass(frozen=True, slots=True)
class ListenerLogins:
    max_reauth_ms: Mapping[str, int]
    """Longest session by mechanism, for all enabled ones, in the order of the setting; 0: no limit."""
    users: Mapping[str, str] = field(repr=False)
    """Passwords for PLAIN, by user name."""
    bearer: BearerRules | None = None
    """Present if OAUTHBEARER is enabled."""

    @property
    def mechanisms(self) -> list[str]:
        return list(self.max_reauth_ms)


def logins_on(
    endpoint: ListenerEndpoint,
    own: SaslConfig,
    settings: Callable[[str], SaslConfig],
    names: Callable[[str], str],
    *,
    insecure: bool,
) -> ListenerLogins:
    """Validates and returns a listener's SASL configuration. Raises `ConfigError`.

    `own` holds the listener's settings, `settings` returns those of one mechanism, and `names` returns the full name
    under which a key was set.
    """
    enabled = own.sasl_enabled_mechanisms
    key = "sasl.enabled.mechanisms"
    unknown = [mechanism for mechanism in enabled if mechanism not in MECHANISMS]
    if unknown or not enabled:
        raise ConfigError(
            names(key),
            ",".join(enabled),
            f"listener {endpoint.name} needs at least one of the mechanisms {', '.join(MECHANISMS)}, such as "
            f"{key}=SCRAM-SHA-512.",
        )
    users: Mapping[str, str] = {}
    if PLAIN in enabled:
        if not endpoint.encrypted and not insecure:
            raise ConfigError(
                names(key),
                ",".join(enabled),
                f"PLAIN sends passwords as clear text, and listener {endpoint.name} is not encrypted. Use SASL_SSL, "
                "use SCRAM-SHA-512, or accept the risk with --insecure.",
            )
        users = _users(settings(PLAIN).sasl_jaas_config or "", endpoint, names)
    bearer = bearer_rules(settings(OAUTHBEARER), names, insecure=insecure) if OAUTHBEARER in enabled else None
    return ListenerLogins(
        {mechanism: max(settings(mechanism).connections_max_reauth_ms, 0) for mechanism in enabled}, users, bearer
    )


def _users(jaas: str, endpoint: ListenerEndpoint, names: Callable[[str], str]) -> Mapping[str, str]:
    """Returns the PLAIN passwords by user name. Raises `ConfigError`, which does not show the text."""
    try:
        modules = parse_jaas(jaas)
    except JaasError as problem:
        raise ConfigError(names("sasl.jaas.config"), "(hidden)", f"{problem}.") from None
    users: dict[str, str] = {}
    for module in modules:
        if module.module.endswith(_PLAIN_MODULE):
            passwords = {
                name.removeprefix(_USER): value for name, value in module.options.items() if name.startswith(_USER)
            }
            users = passwords | users  # as in Kafka, the first entry that has the user wins
    if not users:
        raise ConfigError(
            names("sasl.jaas.config"),
            None,
            f"PLAIN needs users on listener {endpoint.name}: set listener.name.{endpoint.name.lower()}.plain."
            f'sasl.jaas.config to `{_PLAIN_MODULE} required user_alice="PASSWORD";`.',
        )
    return users


AUTHORIZER: Final = "authorizer.class.name"
_AUTHORIZERS: Final = frozenset(
    {
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "StandardAuthorizer",
        "kafka.security.authorizer.AclAuthorizer",
        "AclAuthorizer",
    }
)
"""Kafka's authorizers, all with the same rules. The name switches access control on; no class is loaded."""
_PRINCIPAL: Final = re.compile(r"[^:]+:.+", re.DOTALL)


def principals_in(text: str) -> frozenset[str]:
    """Splits at semicolons, because the subjects of certificates have commas."""
    return frozenset(principal.strip() for principal in text.split(";")) - {""}


@dataclass(frozen=True, kw_only=True)
class AccessConfig:
    """The authorizer, super users, and resources without ACLs."""

    authorizer_class_name: str = setting(
        STRING,
        "",
        "Enables access control lists (ACLs) when set to `StandardAuthorizer` or its full Kafka class name. If "
        "empty, all clients have all permissions. In a cluster with ACLs, it must be set, even if to an empty value.",
        Allowed(
            "empty or StandardAuthorizer, because Sprawl cannot load Java classes",
            lambda name: not name or name in _AUTHORIZERS,
        ),
    )
    super_users: str = setting(
        STRING,
        "",
        "Principals that bypass ACLs, separated by semicolons, such as "
        "`User:admin;User:CN=ops,O=Example;Group:operators`.",
        Allowed(
            "principals such as User:admin, separated by semicolons",
            lambda text: all(_PRINCIPAL.fullmatch(principal) for principal in principals_in(text)),
        ),
    )
    allow_everyone_if_no_acl_found: bool = setting(
        BOOLEAN, False, "Allows all operations on resources that have no ACLs."
    )

    @property
    def has_authorizer(self) -> bool:
        return bool(self.authorizer_class_name)

    @property
    def refuses_first_acl(self) -> bool:
        """True if no client has any permission, so that no client can create the first ACL either."""
        return self.has_authorizer and not self.super_principals and not self.allow_everyone_if_no_acl_found

    @property
    def super_principals(self) -> frozenset[str]:
        return principals_in(self.super_users)
