"""Settings of the console's login with an identity provider (OpenID Connect)."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from sprawl.base.config.access import BearerRules, SaslConfig, principals_in
from sprawl.base.config.definitions import LIST, PASSWORD, STRING, Allowed, ConfigError, setting
from sprawl.base.config.listeners import is_loopback

_ISSUER: Final = "sprawl.openid.issuer"
_RETURN: Final = "sprawl.openid.redirect.url"
CALLBACK: Final = "/v1/session/openid/callback"
_ALLOWED: Final = re.compile(r"Group:[^*]+|User:(?:[^*]+|\*|\*@[^*@]+)")


@dataclass(frozen=True, kw_only=True)
class OpenIdConfig:
    sprawl_openid_issuer: str = setting(
        STRING,
        "",
        "Issuer URL of the OpenID Connect provider for single sign-on to the console, such as "
        "`https://id.example.com/realms/staff`. Empty disables single sign-on.",
    )
    sprawl_openid_allowed: str = setting(
        STRING,
        "",
        "Users of the identity provider who may log in to the console, separated by semicolons: `Group:NAME`, "
        "`User:NAME`, `User:*@DOMAIN`, or `User:*` for all. Defaults to the users and groups that appear in an ACL "
        "or in `super.users`.",
        Allowed(
            "Group:NAME, User:NAME, User:*@DOMAIN or User:*, separated by semicolons",
            lambda text: all(map(_ALLOWED.fullmatch, principals_in(text))),
        ),
    )
    sprawl_openid_client_id: str = setting(STRING, "sprawl", "Client ID of the console at the identity provider.")
    sprawl_openid_client_secret: str = setting(
        PASSWORD, "", "Client secret of the console at the identity provider. Leave it empty for a public client."
    )
    sprawl_openid_scopes: tuple[str, ...] = setting(
        LIST,
        ("openid", "profile"),
        "Scopes that the console requests from the identity provider. Must include `openid`.",
    )
    sprawl_openid_redirect_url: str = setting(
        STRING,
        "",
        f"URL to which the identity provider redirects after login, ending in `{CALLBACK}`. Defaults to the host that "
        "the browser uses, so this setting is required behind a proxy that does not forward that host.",
    )

    @property
    def redirect_prefix(self) -> str:
        """Returns the path that precedes the console's own paths in `sprawl.openid.redirect.url`."""
        return urlsplit(self.sprawl_openid_redirect_url).path.removesuffix(CALLBACK)


@dataclass(frozen=True, slots=True)
class OpenIdRules:
    issuer: str
    client_id: str
    client_secret: str
    scopes: tuple[str, ...]
    redirect_url: str
    user_claim: str
    """The claim that names the user, as in the tokens of Kafka clients."""
    skew_ms: int
    groups_claim: str
    allowed: frozenset[str]


def openid_rules(
    own: OpenIdConfig, sasl: SaslConfig, listeners: Iterable[BearerRules], *, insecure: bool
) -> OpenIdRules | None:
    """Validates the OpenID Connect settings, and returns the rules, or None without a provider.

    `listeners` has the rules for the tokens of Kafka clients, if any. Raises `ConfigError`.
    """
    issuer = own.sprawl_openid_issuer
    if not issuer:
        return None
    _check(_ISSUER, issuer, insecure=insecure)
    redirect = own.sprawl_openid_redirect_url
    if redirect:
        _check(_RETURN, redirect, insecure=True)
        if not urlsplit(redirect).path.endswith(CALLBACK):
            raise ConfigError(_RETURN, redirect, f"must end in {CALLBACK}")
    if "openid" not in own.sprawl_openid_scopes:
        raise ConfigError("sprawl.openid.scopes", ",".join(own.sprawl_openid_scopes), "must contain openid")
    known = next(iter(listeners), None)
    return OpenIdRules(
        issuer,
        own.sprawl_openid_client_id,
        own.sprawl_openid_client_secret,
        own.sprawl_openid_scopes,
        redirect,
        sasl.sasl_oauthbearer_sub_claim_name if known is None else known.user_claim,
        sasl.sasl_oauthbearer_clock_skew_seconds * 1000 if known is None else known.skew_ms,
        sasl.sprawl_oauthbearer_groups_claim_name,
        principals_in(own.sprawl_openid_allowed),
    )


def _check(key: str, url: str, *, insecure: bool) -> None:
    """Checks that a URL is valid, and uses HTTPS unless it is loopback or `insecure` is set. Raises `ConfigError`."""
    try:
        parts = urlsplit(url)
        host, _ = parts.hostname or "", parts.port
    except ValueError:
        raise ConfigError(key, url, "is not a valid URL") from None
    if parts.scheme not in ("http", "https") or not host or parts.query or parts.fragment:
        raise ConfigError(key, url, "must be a URL such as https://id.example.com, without ? and #")
    if parts.scheme == "http" and not is_loopback(host) and not insecure:
        raise ConfigError(
            key, url, "must be an https URL, because an attacker on the network could otherwise log in as anyone"
        )
