"""Opens and closes sessions for browsers, and returns the logged-in user."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, Parameter, route
from sprawl.api.http_logins import HttpLogins
from sprawl.api.problems import Problem
from sprawl.api.shapes import array, boolean, integer, nullable, obj, text
from sprawl.config.identity import Identity

if TYPE_CHECKING:
    from sprawl.api.openid_login import OpenIdLogin

SESSION = obj(
    {
        "principal": text("The caller as ACLs name it, for example `User:ann`."),
        "groups": array(text(), "The caller's groups at the identity provider, for example `Group:billing`."),
        "logged_in": boolean("True if the caller has a session."),
        "has_users": boolean("True if callers can log in."),
        "node": integer("Node id of the node that answers."),
        "cluster": text("Cluster id."),
    }
)
METHODS = obj(
    {
        "password": boolean("True: with the name and password of a Kafka user."),
        "provider": nullable("string", "Host of the identity provider, for `/v1/session/openid`; null: none."),
    }
)
_ANSWER: Final = {
    "code": "Proof that the login has succeeded.",
    "state": "Value that began the login.",
    "error": "Reason for which it failed.",
    "iss": "Issuer that answers.",
}
_PASSWORD = obj({"user": text(minLength=1, maxLength=1000), "password": text(minLength=1, maxLength=10_000)})


class LoginRoutes(HttpRoutes):
    def __init__(self, logins: HttpLogins, identity: Identity, openid: OpenIdLogin | None = None) -> None:
        self._logins = logins
        self._identity = identity
        self._openid = openid

    @route("GET", "/v1/session", SESSION)
    async def describe_session(self, call: ApiCall) -> dict[str, Any]:
        """The caller, as this node sees it."""
        return {
            "principal": str(call.caller.principal),
            "groups": sorted(call.caller.principal.groups),
            "logged_in": self._logins.has_session(call.headers),
            "has_users": self._logins.has_users or self._openid is not None,
            "node": self._identity.node_id,
            "cluster": self._identity.cluster_id,
        }

    @route("GET", "/v1/session/methods", METHODS, needs_login=False)
    async def list_login_methods(self, call: ApiCall) -> dict[str, Any]:
        """The ways in which people can log in."""
        provider = None if self._openid is None else self._openid.provider
        return {"password": self._logins.has_users, "provider": provider}

    @route("GET", "/v1/session/openid", status=303, needs_login=False, problems=(501,))
    async def begin_openid_login(self, call: ApiCall) -> None:
        """Send a browser to the identity provider."""
        call.answer_headers.extend(await self._provider().begin(call.headers, call.caller.client_host))

    @route(
        "GET",
        "/v1/session/openid/callback",
        status=303,
        needs_login=False,
        problems=(501,),
        query=tuple(Parameter(name, text(maxLength=8192), told, "") for name, told in _ANSWER.items()),
        other_query=True,
    )
    async def end_openid_login(self, call: ApiCall) -> None:
        """Take the answer of the identity provider, and send the browser to the console."""
        call.answer_headers.extend(await self._provider().end(call.headers, call.query, call.caller.client_host))

    def _provider(self) -> OpenIdLogin:
        if self._openid is None:
            raise Problem(501, "set sprawl.openid.issuer to the URL of an identity provider")
        return self._openid

    @route("POST", "/v1/session", body=_PASSWORD, needs_login=False, problems=(401,))
    async def log_in(self, call: ApiCall) -> None:
        """Log in as a Kafka user. The answer sets a cookie for all nodes of the cluster."""
        body = call.body
        cookie = await self._logins.open_session(body["user"], body["password"], call.headers, call.caller.client_host)
        call.answer_headers.append(("Set-Cookie", cookie))

    @route("DELETE", "/v1/session", needs_login=False)
    async def log_out(self, call: ApiCall) -> None:
        """End the session of the cookie."""
        call.answer_headers.append(("Set-Cookie", self._logins.close_session(call.headers)))
