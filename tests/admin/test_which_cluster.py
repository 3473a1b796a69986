"""Profiles, `--command-config` and SASL: which cluster a command is about, and who one is there."""

from __future__ import annotations

import base64
import codecs
import json
import os
import stat
from collections.abc import Iterator
from contextvars import Context
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from sprawl.admin import cli
from sprawl.admin.client_settings import BadSettings, Profiles, client_settings, load, read_settings, save
from sprawl.admin.options import target
from sprawl.base.config.librdkafka_settings import java_settings
from sprawl.base.wire.sasl import Credentials, SaslError, Scram
from sprawl.operations.errors import CONFLICT, NOT_FOUND, UNREACHABLE, USAGE
from sprawl.testing import Cluster

JAAS = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="me" password="a \\"b\\"; c";'
SASL = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": JAAS}


@pytest.fixture(autouse=True)
def profiles(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "config" / "profiles.toml"
    monkeypatch.setattr("sprawl.admin.client_settings.profiles_path", lambda: str(path))
    return path


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        yield running


def admin(*words: str) -> Result:
    return CliRunner().invoke(cli.app, list(words))


def test_a_profile_says_where_the_cluster_is(cluster: Cluster, refused_address: str) -> None:
    assert admin("profile", "add", "here", "--bootstrap-server", cluster.bootstrap_servers).exit_code == 0
    assert admin("profile", "add", "away", "--bootstrap-server", refused_address).exit_code == 0
    assert admin("cluster", "describe").exit_code == 0, "the first one added is in use"
    assert admin("cluster", "describe", "--profile", "away", "--timeout", "2").exit_code == UNREACHABLE
    assert admin("profile", "use", "away").exit_code == 0
    assert admin("cluster", "describe", "--timeout", "2").exit_code == UNREACHABLE
    assert admin("cluster", "describe", "-b", cluster.bootstrap_servers).exit_code == 0
    rows = json.loads(admin("profile", "list").stdout)
    assert [(row["name"], row["current"]) for row in rows] == [("away", True), ("here", False)]
    assert admin("profile", "remove", "away").exit_code == 0
    assert [row["name"] for row in json.loads(admin("profile", "list").stdout)] == ["here"]


@pytest.mark.parametrize("option", ["-b {}", "--bootstrap {}", "--bootstrap-server={}", "--bootstrap-server {}"])
def test_the_brokers_may_be_named_before_the_command(cluster: Cluster, option: str) -> None:
    words = option.format(cluster.bootstrap_servers).split()
    assert admin(*words, "topic", "list").exit_code == 0
    assert admin(*words, "topic", "create", "--", "-early").exit_code == 0
    assert admin("topic", "delete", *words, "--yes", "--", "-early").exit_code == 0
    assert admin(*words[:1]).exit_code == USAGE


def test_profile_commands_refuse_unknown_and_duplicate_names() -> None:
    assert admin("profile", "use", "none").exit_code == NOT_FOUND
    assert admin("profile", "remove", "none").exit_code == NOT_FOUND
    assert admin("profile", "add", "empty").exit_code == USAGE
    assert admin("--profile", "none", "topic", "list").exit_code == USAGE
    assert admin("profile", "add", "a", "-b", "h:1").exit_code == 0
    assert admin("profile", "add", "a", "-b", "h:2").exit_code == CONFLICT


def test_secrets_are_readable_by_their_owner_only_and_never_shown(tmp_path: Path, profiles: Path) -> None:
    source = tmp_path / "client.properties"
    source.write_text("\n".join(f"{key}={value}" for key, value in SASL.items()) + "\nbootstrap.servers=h:1\n")
    assert admin("profile", "add", "prod", "--from", str(source)).exit_code == 0
    assert stat.S_IMODE(profiles.stat().st_mode) == 0o600
    assert "password" not in admin("profile", "list").stdout
    profiles.chmod(0o644)
    done = admin("profile", "list")
    assert done.exit_code == USAGE
    assert "chmod 600" in done.stderr


def test_a_profile_finds_certificates_from_any_directory(
    tmp_path: Path, profiles: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("client.properties").write_text("bootstrap.servers=h:1\nssl.ca.location=ca.pem\n")
    assert admin("profile", "add", "tls", "--from", "client.properties").exit_code == 0
    assert load(profiles).by_name["tls"]["ssl.truststore.location"] == str(tmp_path / "ca.pem")


def test_profiles_come_back_as_they_were_saved(profiles: Path) -> None:
    given = Profiles("a b", {"a b": {"bootstrap.servers": 'h:1"\\\n\x7f\u00e9'}, "c.d": {}})
    save(profiles, given)
    assert load(profiles) == given


def test_a_java_clients_file_says_where_the_cluster_is(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text(f"bootstrap.servers={cluster.bootstrap_servers}\nacks=all\n")
    assert admin("cluster", "describe", "--command-config", str(file)).exit_code == 0
    assert admin("cluster", "describe", "--command-config", str(tmp_path / "none")).exit_code == USAGE


@pytest.mark.parametrize("command", ["topic list", "topic produce piped --value a", "topic consume piped"])
def test_settings_from_a_pipe_select_the_cluster_for_the_whole_command(
    cluster: Cluster, command: str, monkeypatch: pytest.MonkeyPatch, refused_address: str
) -> None:
    cluster.create_topic("piped", partitions=1)
    monkeypatch.setenv("SPRAWL_BOOTSTRAP", refused_address)
    reading, writing = os.pipe()
    os.write(writing, f"bootstrap.servers={cluster.bootstrap_servers}\n".encode())
    os.close(writing)
    done = admin(*command.split(), "--command-config", f"/dev/fd/{reading}", "--timeout", "5")
    os.close(reading)
    cluster.delete_topic("piped")
    assert done.exit_code == 0, done.stderr


def test_an_empty_settings_file_selects_no_cluster(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SPRAWL_BOOTSTRAP", cluster.bootstrap_servers)
    done = admin("topic", "list", "--command-config", "/dev/null")
    assert (done.exit_code, "the cluster is unknown" in done.stderr) == (USAGE, True)
    assert admin("topic", "list", "--command-config", "/dev/null", "-b", cluster.bootstrap_servers).exit_code == 0


def test_a_blank_behind_a_value_is_no_part_of_it(tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text("security.protocol=PLAINTEXT \nbootstrap.servers=h:1\t\n")
    assert client_settings(read_settings(file)).bootstrap == "h:1"


def test_settings_of_librdkafka_log_in(tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text("metadata.broker.list=h:1\nsecurity.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\n"
                    "sasl.username=KEY\nsasl.password=SECRET;\n")  # fmt: skip
    found = client_settings(read_settings(file))
    assert (found.bootstrap, found.credentials) == ("h:1", Credentials("PLAIN", "KEY", "SECRET;"))


def test_certificates_are_found_by_librdkafkas_names() -> None:
    given = {"ssl.ca.location": "ca.pem", "ssl.certificate.location": "me.pem", "ssl.key.location": "me.key"}
    assert java_settings(given) == {"ssl.truststore.location": "ca.pem", "ssl.keystore.location": "me.key,me.pem"}
    assert java_settings({"ssl.ca.location": "probe"}) == {}
    assert java_settings({"sasl.mechanisms": "PLAIN", "sasl.mechanism": "SCRAM-SHA-256"}) == {
        "sasl.mechanism": "SCRAM-SHA-256"
    }


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "latin-1"])
def test_client_settings_may_be_saved_in_any_encoding(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "client.properties"
    file.write_bytes("bootstrap.servers=h:1\nclient.id=café\n".encode(encoding))
    assert read_settings(file) == {"bootstrap.servers": "h:1", "client.id": "café"}


def test_profiles_may_have_a_byte_order_mark(profiles: Path) -> None:
    save(profiles, Profiles("a", {"a": {"bootstrap.servers": "h:1"}}))
    saved = load(profiles)
    profiles.write_bytes(codecs.BOM_UTF8 + profiles.read_bytes())
    assert load(profiles) == saved


def test_credentials_are_read_from_jaas() -> None:
    found = client_settings(SASL).credentials
    assert found == Credentials("PLAIN", "me", 'a "b"; c')
    assert "a " not in repr(found)


@pytest.mark.parametrize(
    ("changed", "says"),
    [
        ({"sasl.mechanism": "GSSAPI"}, "support PLAIN"),
        ({"sasl.jaas.config": ""}, "username"),
        ({"security.protocol": "TLS"}, "one of PLAINTEXT"),
        ({"security.protocol": "SSL", "ssl.keystore.key": "x"}, "neither PEM nor PKCS12"),
        (
            {"security.protocol": "SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": "/nowhere.pem"},
            "cannot be used",
        ),
    ],
)
def test_unsupported_client_settings_are_refused_by_name(changed: dict[str, str], says: str) -> None:
    with pytest.raises(BadSettings, match=says):
        client_settings({**SASL, **changed})


def test_host_names_are_checked_unless_told_not_to() -> None:
    tls = {"security.protocol": "SSL"}
    strict, lax = client_settings(tls).tls, client_settings({**tls, "ssl.endpoint.identification.algorithm": ""}).tls
    assert strict is not None
    assert lax is not None
    assert (strict.check_hostname, lax.check_hostname) == (True, False)


def scram() -> Scram:
    """The example of RFC 7677, section 3."""
    return Scram(Credentials("SCRAM-SHA-256", "user", "pencil"), "rOprNGfwEbeRWgbNEkqO")


CHALLENGE = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"


def test_scram_speaks_as_in_its_rfc() -> None:
    client = scram()
    assert client.first() == b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
    assert client.final(CHALLENGE).endswith(b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
    client.check(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")


@pytest.mark.parametrize(
    "challenge",
    [
        b"",
        b"r=other,s=W22Z,i=4096",
        b"r=rOprNGfwEbeRWgbNEkqO,s=W22Z,i=4096",
        CHALLENGE + b"000000",
        CHALLENGE.replace(b"i=4096", b"i=0"),
        b"\xff",
    ],
)
def test_a_challenge_that_cannot_be_right_is_refused(challenge: bytes) -> None:
    with pytest.raises(SaslError):
        scram().final(challenge)


@pytest.mark.parametrize("last", [b"e=invalid-proof", b"", b"v=" + base64.b64encode(b"x" * 32)])
def test_a_broker_that_does_not_know_the_password_is_refused(last: bytes) -> None:
    client = scram()
    client.final(CHALLENGE)
    with pytest.raises(SaslError):
        client.check(last)


def test_command_line_options_override_environment_variables(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refused_address: str
) -> None:
    def found(*words: str) -> bool:
        return admin("cluster", "describe", "--timeout", "60", *words).exit_code == 0

    def unreachable(*words: str) -> bool:
        return admin("cluster", "describe", "--timeout", "1", *words).exit_code == UNREACHABLE

    assert admin("profile", "add", "here", "-b", cluster.bootstrap_servers).exit_code == 0
    file, logins = tmp_path / "client.properties", tmp_path / "logins.properties"
    file.write_text(f"bootstrap.servers={cluster.bootstrap_servers}\n")
    logins.write_text("client.id=me\n")
    monkeypatch.setenv("SPRAWL_BOOTSTRAP", refused_address)
    assert unreachable(), "the variable counts for more than the default profile"
    assert found("--profile", "here")
    assert found("--command-config", str(file))
    assert found("-b", cluster.bootstrap_servers)
    assert unreachable("--command-config", str(logins)), "a file without an address leaves it to the variable"
    monkeypatch.setenv("SPRAWL_PROFILE", "here")
    assert unreachable(), "the address in a variable counts for more than the profile in a variable"


def test_a_typed_cluster_is_not_asked_at_the_http_address_of_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SPRAWL_HTTP", "elsewhere:1")
    new = Context()  # other tests may have typed a profile
    assert new.run(target, "", 1.0).http == "elsewhere:1"
    assert new.run(target, "h:1", 1.0).http == ""


def test_names_are_completed_from_the_typed_cluster(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, refused_address: str
) -> None:
    cluster.create_topic("orders")
    assert admin("profile", "add", "here", "-b", cluster.bootstrap_servers).exit_code == 0
    monkeypatch.setenv("SPRAWL_BOOTSTRAP", refused_address)
    for option in (f"-b {cluster.bootstrap_servers}", "--profile here"):
        words = f"sprawl-admin topic describe {option} "
        asked = {"_SPRAWL_ADMIN_COMPLETE": "bash_complete", "COMP_WORDS": words, "COMP_CWORD": "5"}
        assert CliRunner().invoke(cli.app, [], env=asked, prog_name="sprawl-admin").stdout == "plain,orders\n"


def test_the_output_format_and_the_timeout_may_precede_the_command(cluster):
    done = admin("-o", "csv", "--timeout", "30", "-b", cluster.bootstrap_servers, "broker", "list")
    assert done.stdout.startswith("id,host,port,")
