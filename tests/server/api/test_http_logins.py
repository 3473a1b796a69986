"""Callers of the HTTP API are the users that they are for Kafka."""

from __future__ import annotations

import base64
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from sprawl.base.config.access import ListenerLogins
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.reporting.http import HttpRequest
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import LoginDelays
from sprawl.base.security.scram import ScramMechanism, credential_of, salted_password
from sprawl.cluster.metadata.security_image import SecurityImage
from sprawl.operations.http.problems import Problem
from sprawl.server.api.admission import ConsoleAdmission
from sprawl.server.api.http_logins import IDLE_MS, LIFETIME_MS, HttpLogins, HttpSession, HttpSessions

SINGLE_SIGN_ON = {"sprawl.openid.issuer": "https://id.example.com", "authorizer.class.name": "StandardAuthorizer"}
SECRET = b"of the cluster"
MECHANISM = ScramMechanism.SCRAM_SHA_256


def scram(password: str) -> SecurityImage:
    salt = b"salt" * 6
    credential = credential_of(MECHANISM, salted_password(MECHANISM, password, salt, 4096), salt, 4096)
    return SecurityImage(scram={("bea", MECHANISM): credential})


def asked(user: str = "", password: str = "", certificate: bytes | None = None) -> HttpRequest:
    pair = base64.b64encode(f"{user}:{password}".encode()).decode()
    return HttpRequest(
        "GET",
        "/v1/x",
        headers={"authorization": f"Basic {pair}"} if user else {},
        client_host="127.0.0.1",
        client_certificate=certificate,
    )


async def test_passwords_and_certificates_log_callers_in() -> None:
    runtime, now = RealRuntime(), SimpleNamespace(image=scram("pencil"))
    listeners = {"PUBLIC": ListenerLogins({"PLAIN": 0, "SCRAM-SHA-256": 0}, {"ann": "secret"})}

    def principal_of(certificate: bytes | None) -> Principal:
        return ANONYMOUS if certificate is None else Principal("User", certificate.decode())

    logins = HttpLogins(
        listeners,
        lambda: now.image,
        runtime,
        LoginDelays(0.0),
        principal_of,
        required=True,
        secrets=ClusterSecrets(SECRET),
    )

    async def refused(request: HttpRequest) -> None:
        with pytest.raises(Problem) as caught:
            await logins.identify(request)
        assert caught.value.status == 401
        assert ("WWW-Authenticate", 'Basic realm="sprawl", charset="UTF-8"') in caught.value.page("/").headers

    assert await logins.identify(asked("ann", "secret")) == Principal("User", "ann")
    for _ in range(2):
        assert await logins.identify(asked("bea", "pencil")) == Principal("User", "bea")
    assert await logins.identify(asked(certificate=b"CN=cyd")) == Principal("User", "CN=cyd")
    for wrong in (asked(), asked("ann", "pencil"), asked("bea", "secret"), asked("nobody", "pencil"), asked("ann")):
        await refused(wrong)
    now.image = scram("another")
    await refused(asked("bea", "pencil"))
    for header in ("Basic ü", "Basic !", "Basic /w==", "Bearer eyJ0"):
        await refused(HttpRequest("GET", "/v1/x", headers={"authorization": header}))
    open_to_all = HttpLogins(
        {}, SecurityImage, runtime, LoginDelays(0.0), None, required=False, secrets=ClusterSecrets(SECRET)
    )
    assert await open_to_all.identify(asked()) == ANONYMOUS
    runtime.close()


async def test_a_session_lasts_until_the_password_changes() -> None:
    runtime, now = RealRuntime(), SimpleNamespace(image=scram("pencil"))
    listeners = {"PUBLIC": ListenerLogins({"SCRAM-SHA-256": 0}, {})}
    logins = HttpLogins(
        listeners,
        lambda: now.image,
        runtime,
        LoginDelays(0.0),
        lambda _: ANONYMOUS,
        required=True,
        secrets=ClusterSecrets(SECRET),
    )

    async def session() -> tuple[str, dict[str, str]]:
        cookie = await logins.open_session("bea", "pencil", {}, "192.0.2.7")
        return cookie, {"cookie": f"other=1; {cookie.partition(';')[0]}"}

    async def refused(headers: dict[str, str]) -> str:
        with pytest.raises(Problem) as caught:
            await logins.identify(HttpRequest("GET", "/v1/x", headers=headers))
        return caught.value.headers["WWW_Authenticate"]

    cookie, headers = await session()
    assert {"HttpOnly", "Secure", "SameSite=Strict", "Path=/"} <= {each.strip() for each in cookie.split(";")}
    assert await logins.identify(HttpRequest("GET", "/v1/x", headers=headers)) == Principal("User", "bea")
    assert "Max-Age=0" in logins.close_session(headers)
    assert (await refused(headers)).startswith("Basic")
    _, headers = await session()
    now.image = scram("another")
    assert (await refused({**headers, "x-requested-with": "console"})).startswith("Session")
    with pytest.raises(Problem) as caught:
        await logins.open_session("bea", "pencil", {}, "192.0.2.7")
    assert caught.value.status == 401
    in_plain_text = HttpLogins(
        listeners, lambda: now.image, runtime, LoginDelays(0.0), None, required=True, secrets=ClusterSecrets(SECRET)
    )
    with pytest.raises(Problem) as caught:
        await in_plain_text.open_session("bea", "another", {}, "192.0.2.7")
    assert caught.value.status == 403
    assert await in_plain_text.open_session("bea", "another", {}, "127.0.0.1")
    runtime.close()


async def test_all_nodes_accept_a_session_and_keep_it_alive(monkeypatch: pytest.MonkeyPatch) -> None:
    runtime, now_ms = RealRuntime(), 1_000_000
    monkeypatch.setattr(type(runtime.clock), "wall_ms", lambda _: now_ms)
    listeners = {"PUBLIC": ListenerLogins({"PLAIN": 0}, {"ann": "secret"})}

    def node(secret: bytes = SECRET, password: str = "secret") -> HttpLogins:
        logins = {"PUBLIC": ListenerLogins({"PLAIN": 0}, {"ann": password})}
        return HttpLogins(
            logins, SecurityImage, runtime, LoginDelays(0.0), None, required=True, secrets=ClusterSecrets(secret)
        )

    first = HttpLogins(
        listeners, SecurityImage, runtime, LoginDelays(0.0), None, required=True, secrets=ClusterSecrets(SECRET)
    )
    headers = {"cookie": (await first.open_session("ann", "secret", {}, "127.0.0.1")).partition(";")[0]}
    assert await node().identify(HttpRequest("GET", "/v1/x", headers=headers)) == Principal("User", "ann")
    for other in (node(secret=b"of another cluster"), node(password="changed")):
        with pytest.raises(Problem):
            await other.identify(HttpRequest("GET", "/v1/x", headers=headers))
    assert node().renewal(headers) == ""
    for _ in range(11):
        now_ms += IDLE_MS
        headers = {"cookie": node().renewal(headers).partition(";")[0]}
        assert node().has_session(headers)
    now_ms += IDLE_MS + 1
    assert not node().has_session(headers)
    runtime.close()


def test_sessions_end_when_they_are_old_idle_closed_or_forged() -> None:
    sessions = HttpSessions(ClusterSecrets(SECRET), lambda user: {"änn": b"pencil"}.get(user, b""))
    fresh, used = HttpSession("a", "änn", 0, 0), HttpSession("a", "änn", 0, LIFETIME_MS)
    assert sessions.find(sessions.token(fresh), IDLE_MS) == fresh
    assert sessions.find(sessions.token(fresh), IDLE_MS + 1) is None
    assert sessions.find(sessions.token(used), LIFETIME_MS) == used
    assert sessions.find(sessions.token(used), LIFETIME_MS + 1) is None
    content, _, signature = sessions.token(fresh).partition(".")
    for forged in (
        "",
        ".",
        "ä.ä",
        content,
        f"{content}.",
        f"{content}.{signature[:-2]}",
        f"{content[:-2]}.{signature}",
        f"{base64.urlsafe_b64encode(b'[' * 9999).decode()}.{signature}",
        f"{base64.urlsafe_b64encode(b'[1, [2], 3, 4]').decode()}.{signature}",
    ):
        assert sessions.find(forged, 0) is None, forged
    sessions.close(fresh)
    assert sessions.find(sessions.token(fresh), 0) is None


@pytest.mark.parametrize(
    ("settings", "needed"),
    [
        ({}, False),
        ({"sprawl.http.listener": "https://0.0.0.0:9644"}, True),
        ({"sprawl.http.listener": "0.0.0.0:9644", "sprawl.insecure": "true"}, False),
        ({"listeners": "SSL://127.0.0.1:1", "ssl.client.auth": "required"}, True),
        ({"listeners": "SSL://127.0.0.1:1"}, False),
        ({"listeners": "PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:2", "ssl.client.auth": "required"}, True),
        (
            {
                "listeners": "PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://0.0.0.0:2",
                "advertised.listeners": "SASL_PLAINTEXT://kafka:2",
                "sasl.enabled.mechanisms": "SCRAM-SHA-512",
                "sprawl.http.listener": "0.0.0.0:9644",
                "sprawl.insecure": "true",
            },
            True,
        ),
        (SINGLE_SIGN_ON, True),
        ({**SINGLE_SIGN_ON, "sprawl.insecure": "true"}, True),
        ({"sprawl.http.listener": "0.0.0.0:9644", "sprawl.http.trusted.proxies": "10.0.0.0/8"}, True),
    ],
)
def test_a_login_is_needed_where_kafka_clients_need_one(settings: dict[str, str], needed: bool) -> None:
    assert BrokerConfig.of(settings).http_needs_login is needed


async def test_a_bearer_token_is_valid_on_all_nodes_until_the_password_changes() -> None:
    runtime = RealRuntime()

    def node(secret: bytes = SECRET, password: str = "secret") -> HttpLogins:
        listeners = {"PUBLIC": ListenerLogins({"PLAIN": 0}, {"ann": password, "bea": password})}
        return HttpLogins(
            listeners, SecurityImage, runtime, LoginDelays(0.0), None, required=True, secrets=ClusterSecrets(secret)
        )

    def bearer(token: str) -> HttpRequest:
        return HttpRequest("GET", "/v1/x", headers={"authorization": f"Bearer {token}"}, client_host="127.0.0.1")

    token = await node().token(asked("ann", "secret"))
    assert await node().identify(bearer(token)) == Principal("User", "ann")
    assert await node().token(bearer(token)) == token
    name, _, signature = token.partition(".")
    of_another = f"{base64.b64encode(b'bea').decode()}.{signature}"
    for wrong in (of_another, name, f"{name}.", f"{token}x", "\xff", ""):
        with pytest.raises(Problem, match="this token is not valid"):
            await node().identify(bearer(wrong))
    for other in (node(secret=b"of another cluster"), node(password="changed")):
        with pytest.raises(Problem, match="this token is not valid"):
            await other.identify(bearer(token))
    with pytest.raises(Problem, match="requires the name and password"):
        await node().token(asked())
    with pytest.raises(Problem, match="wrong user name"):
        await node().token(asked("ann", "wrong"))
    runtime.close()


async def test_programs_on_other_machines_send_no_password_as_clear_text() -> None:
    runtime = RealRuntime()
    listeners = {"PUBLIC": ListenerLogins({"PLAIN": 0}, {"ann": "secret"})}
    node = partial(
        HttpLogins,
        listeners,
        SecurityImage,
        runtime,
        LoginDelays(0.0),
        None,
        required=True,
        secrets=ClusterSecrets(SECRET),
    )
    remote = replace(asked("ann", "secret"), client_host="192.0.2.7")
    with pytest.raises(Problem, match="password authentication from another host requires TLS"):
        await node().identify(remote)
    behind_tls = replace(remote, headers={**remote.headers, "x-forwarded-proto": "https"})
    assert await node().identify(behind_tls) == Principal("User", "ann")
    assert await node(insecure=True).identify(remote) == Principal("User", "ann")
    runtime.close()


async def test_programs_have_a_way_in_where_only_a_provider_asks_for_logins() -> None:
    runtime, image = RealRuntime(), scram("pencil")
    admission = ConsoleAdmission(frozenset({"Group:staff"}), frozenset(), dict)
    logins = HttpLogins(
        {},
        lambda: image,
        runtime,
        LoginDelays(0.0),
        None,
        required=True,
        secrets=ClusterSecrets(SECRET),
        admission=admission,
    )
    assert await logins.identify(asked("bea", "pencil")) == Principal("User", "bea")
    assert await logins.identify(asked(), required=False) == ANONYMOUS, "the registry's own address"
    assert not BrokerConfig.of(SINGLE_SIGN_ON).registry_needs_login
    runtime.close()
