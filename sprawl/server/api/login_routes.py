"""Opens and closes sessions for browsers, and returns the logged-in user."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from sprawl.base.config.identity import Identity
from sprawl.base.contract.access import CallerSession, LoginMethods, PasswordLogin, ProviderAnswer
from sprawl.base.contract.fields import Spec
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.operations.http.problems import Problem
from sprawl.server.api.http_logins import HttpLogins

if TYPE_CHECKING:
    from sprawl.server.api.openid_login import OpenIdLogin

_FromProvider = Annotated[str, Spec(maximum=8192)]


class LoginRoutes(HttpRoutes):
    def __init__(self, logins: HttpLogins, identity: Identity, openid: OpenIdLogin | None = None) -> None:
        self._logins = logins
        self._identity = identity
        self._openid = openid

    @route("GET", "/v1/session")
    async def describe_session(self, call: ApiCall) -> CallerSession:
        """The caller's identity."""
        return CallerSession(
            principal=str(call.caller.principal),
            groups=sorted(call.caller.principal.groups),
            logged_in=self._logins.has_session(call.headers),
            has_users=self._logins.has_users or self._openid is not None,
            node=self._identity.node_id,
            cluster=self._identity.cluster_id,
        )

    @route("GET", "/v1/session/methods", needs_login=False)
    async def list_login_methods(self, call: ApiCall) -> LoginMethods:
        """The ways in which people can log in."""
        provider = None if self._openid is None else self._openid.provider
        return LoginMethods(password=self._logins.has_users, provider=provider)

    @route("GET", "/v1/session/openid", status=303, needs_login=False, problems=(501,))
    async def begin_openid_login(self, call: ApiCall) -> None:
        """Send a browser to the identity provider."""
        call.answer_headers.extend(await self._provider().begin(call.headers, call.caller.client_host))

    @route("GET", "/v1/session/openid/callback", status=303, needs_login=False, problems=(501,), other_query=True)
    async def end_openid_login(
        self,
        call: ApiCall,
        code: Annotated[_FromProvider, "Authorization code from the identity provider."] = "",
        state: Annotated[_FromProvider, "The `state` value of the authorization request."] = "",
        error: Annotated[_FromProvider, "Error code from the identity provider."] = "",
        iss: Annotated[_FromProvider, "Issuer of the authorization response."] = "",
    ) -> None:
        """Receive the identity provider's response, and redirect the browser to the console."""
        answer = ProviderAnswer(code, state, error, iss)
        call.answer_headers.extend(await self._provider().end(call.headers, answer, call.caller.client_host))

    def _provider(self) -> OpenIdLogin:
        if self._openid is None:
            raise Problem(501, "set sprawl.openid.issuer to the URL of an identity provider")
        return self._openid

    @route("POST", "/v1/session", needs_login=False, problems=(401,))
    async def log_in(self, call: ApiCall, body: PasswordLogin) -> None:
        """Log in as a Kafka user. The response sets a cookie that all brokers accept."""
        cookie = await self._logins.open_session(body.user, body.password, call.headers, call.caller.client_host)
        call.answer_headers.append(("Set-Cookie", cookie))

    @route("DELETE", "/v1/session", needs_login=False)
    async def log_out(self, call: ApiCall) -> None:
        """End the session of the cookie."""
        call.answer_headers.append(("Set-Cookie", self._logins.close_session(call.headers)))
