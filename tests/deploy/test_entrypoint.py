"""The container's first program, run as other images are run, with a `sprawl` that only prints how it is called."""

from __future__ import annotations

import base64
import json
import os
import re
import runpy
import subprocess
import sys
import uuid
from pathlib import Path
from uuid import UUID

import pytest

from sprawl.base.config.jaas import parse_jaas
from sprawl.base.config.loading import load
from sprawl_protocol.identifiers import text_of
from tests.deploy.files import entrypoint

ENTRYPOINT = Path(__file__).parents[2] / "deploy/docker/entrypoint.py"
SPRAWL = """#!{python}
import json, os, sys
if sys.argv[1] in ("start", "format"):
    print(json.dumps([sys.argv[2:], dict(os.environ)]), flush=True)
"""


class Container:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        sprawl = directory / "sprawl"
        sprawl.write_text(SPRAWL.format(python=sys.executable))
        sprawl.chmod(0o755)

    def run(self, name: str, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        program = self.directory / name
        if not program.exists():
            program.symlink_to(ENTRYPOINT)
        path = f"{self.directory}:{os.environ['PATH']}"
        own = {"PATH": path, "TMPDIR": str(self.directory), "NOTIFY_SOCKET": "@nobody", **variables}
        return subprocess.run([sys.executable, program, *words], env=own, capture_output=True, text=True, timeout=60)

    def started(self, name: str, *words: str, **variables: str) -> tuple[list[str], dict[str, str]]:
        """Returns the flags and variables of `sprawl start`."""
        done = self.run(name, *words, **variables)
        assert done.returncode == 0, done.stderr
        flags, environment = json.loads(done.stdout)
        return flags, environment


@pytest.fixture
def container(tmp_path: Path) -> Container:
    return Container(tmp_path)


def test_flags_go_to_the_node_and_commands_run_instead(container: Container) -> None:
    flags, _ = container.started("entrypoint.py", "--set", "num.partitions=3")
    assert flags == ["--set", "num.partitions=3"]
    assert container.run("entrypoint.py", "sh", "-c", "echo $0 is here").stdout == "sh is here\n"


def test_a_stopped_container_is_started_with_docker(container: Container) -> None:
    _, environment = container.started("entrypoint.py")
    assert environment["SPRAWL_START_COMMAND"].startswith("docker start ")
    _, environment = container.started("entrypoint.py", SPRAWL_START_COMMAND="docker compose up -d kafka")
    assert environment["SPRAWL_START_COMMAND"] == "docker compose up -d kafka"


def test_kafkas_start_scripts_start_the_node(container: Container, tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("num.partitions=4\n")
    flags, _ = container.started("kafka-server-start.sh", str(file), "--override", "broker.id=7")
    assert flags == ["--config", str(file), "--set", "broker.id=7"]
    _, environment = container.started("run", "KAFKA_NODE_ID=5")
    assert environment["KAFKA_NODE_ID"] == "5"
    missing = container.run("kafka-server-start.sh", f"{file}.old")
    assert (missing.returncode, missing.stderr) == (1, f"{file}.old does not exist\n")


def test_random_ids_begin_with_no_dash(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    made = iter([UUID(int=0xF8 << 120), UUID(int=7)])
    monkeypatch.setattr(uuid, "uuid4", lambda: next(made))
    with pytest.raises(SystemExit):
        runpy.run_path(str(ENTRYPOINT))["format_storage"](["random-uuid"])
    assert capsys.readouterr().out == f"{text_of(UUID(int=7))}\n"


def test_storage_is_formatted_with_kafkas_command(container: Container) -> None:
    first, second = (container.run("kafka-storage.sh", "random-uuid").stdout.strip() for _ in range(2))
    assert len(first) == len(second) == 22
    assert first != second
    users = "--add-scram SCRAM-SHA-256=[name=ada,password=one] -S SCRAM-SHA-512=[name=bob,iterations=4096,password=two]"
    levels = ["-r", "3.9", "-f", "group.version=1", "--feature", "share.version=1"]
    done = container.run("kafka-storage.sh", "format", "-t", first, *levels, *users.split())
    assert done.returncode == 0
    wanted = ["--feature=group.version=1", "--feature=share.version=1", "--release-version=3.9"]
    assert json.loads(done.stdout)[0] == ["--cluster-id", first, *wanted]
    _, environment = container.started("kafka-server-start.sh")
    assert Path(environment["SPRAWL_INITIAL_USERS_FILE"]).read_text() == "ada:one\nbob:two\n"
    refused = container.run("kafka-storage.sh", "format", "-t", first, "--add-scram", "SCRAM-SHA-256=[name=ada]")
    assert "--add-scram needs a name and a password" in refused.stderr


def test_plain_users_come_from_the_jaas_file_that_kafka_opts_names(container: Container, tmp_path: Path) -> None:
    file = tmp_path / "broker_jaas.conf"
    file.write_text(
        "KafkaServer {\n  org.apache.kafka.common.security.plain.PlainLoginModule required\n"
        '  username="admin"\n  user_admin="a\\\\b";\n};\nClient { x.Y required; };\n'
    )
    _, environment = container.started("entrypoint.py", KAFKA_OPTS=f"-Xmx1G -Djava.security.auth.login.config={file}")
    given = load(environment={"KAFKA_SASL_JAAS_CONFIG": environment["KAFKA_SASL_JAAS_CONFIG"]}).config.sasl_jaas_config
    [entry] = parse_jaas(given or "")
    assert entry.options == {"username": "admin", "user_admin": "a\\b"}
    file.write_text("Client { x.Y required; };\n")
    refused = container.run("entrypoint.py", KAFKA_OPTS=f"-Djava.security.auth.login.config={file}")
    assert "has no section KafkaServer" in refused.stderr


def test_a_listener_gets_only_the_users_of_its_jaas_section(container: Container, tmp_path: Path) -> None:
    file = tmp_path / "jaas.conf"
    file.write_text(
        '/* KafkaServer { PlainLoginModule required user_shop="retired"; }; */\n'
        'in_side.KafkaServer { PlainLoginModule required "user_a@b"="${secret}"; };\n'
        'OUT.KafkaServer { PlainLoginModule required user_ignored="a"; };\n'
        'own.KafkaServer { PlainLoginModule required user_overridden="a"; };\n'
        'KafkaServer { // users\n PlainLoginModule required user_shop="};";\n'
        ' PlainLoginModule required user_shop="second"; };\n'
    )
    _, environment = container.started(
        "entrypoint.py",
        KAFKA_OPTS=f"-Dsecret=hush -Djava.security.auth.login.config=={file.as_uri()}",
        KAFKA_LISTENERS="IN_SIDE://127.0.0.1:1,OUT://127.0.0.1:2,OWN://127.0.0.1:3",
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="IN_SIDE:SASL_PLAINTEXT,OUT:SASL_PLAINTEXT,OWN:SASL_PLAINTEXT",
        KAFKA_SASL_ENABLED_MECHANISMS="PLAIN",
        KAFKA_LISTENER_NAME_OWN_PLAIN_SASL_JAAS_CONFIG='PlainLoginModule required user_own="a";',
    )
    users = {name: logins.users for name, logins in load(environment=environment).config.logins.items()}
    assert users == {"IN_SIDE": {"a@b": "hush"}, "OUT": {"shop": "};"}, "OWN": {"own": "a"}}


def test_an_invalid_jaas_file_stops_the_start_with_its_line(container: Container, tmp_path: Path) -> None:
    file = tmp_path / "jaas.conf"
    file.write_text("/* two\r\nlines */ KafkaServer {\n PlainLoginModule required user_a=hush hush;\n};\n")
    done = container.run("entrypoint.py", KAFKA_OPTS=f"-Djava.security.auth.login.config={file}")
    assert (done.returncode, done.stdout) == (1, "")
    assert "line 3:" in done.stderr
    assert "hush" not in done.stderr


def test_users_come_from_bitnamis_variables(container: Container) -> None:
    variables = {
        "KAFKA_CLIENT_USERS": "ada,bob",
        "KAFKA_CLIENT_PASSWORDS": 'one,t"w\\o',
        "KAFKA_INTER_BROKER_USER": "node",
        "KAFKA_INTER_BROKER_PASSWORD": "three",
    }
    _, environment = container.started("entrypoint.py", **variables)
    assert not set(variables) & set(environment), "they are no settings"
    given = load(environment={"KAFKA_SASL_JAAS_CONFIG": environment["KAFKA_SASL_JAAS_CONFIG"]}).config.sasl_jaas_config
    [entry] = parse_jaas(given or "")
    assert entry.options == {"user_ada": "one", "user_bob": 't"w\\o', "user_node": "three"}
    assert environment["KAFKA_SASL_ENABLED_MECHANISMS"] == "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", "Bitnami's default"
    _, environment = container.started("entrypoint.py", **variables, KAFKA_CFG_SASL_ENABLED_MECHANISMS="SCRAM-SHA-512")
    assert "KAFKA_SASL_JAAS_CONFIG" not in environment
    first = Path(environment["SPRAWL_INITIAL_USERS_FILE"])
    assert (first.read_text(), first.stat().st_mode & 0o77) == ('ada:one\nbob:t"w\\o\nnode:three\n', 0)
    refused = container.run("entrypoint.py", KAFKA_CLIENT_USERS="ada,bob", KAFKA_CLIENT_PASSWORDS="one")
    assert refused.stderr == "KAFKA_CLIENT_USERS has 2 names, KAFKA_CLIENT_PASSWORDS 1 passwords\n"


def test_the_line_that_testcontainers_waits_for_follows_the_start(container: Container) -> None:
    (container.directory / "sprawl").write_text(
        f"#!{sys.executable}\n"
        "import os, socket, sys\n"
        "to = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)\n"
        'where = "\\0" + os.environ["NOTIFY_SOCKET"][1:]\n'
        'to.sendto(b"WATCHDOG=1", where)\n'
        'print("starting", flush=True)\n'
        'to.sendto(b"READY=1", where)\n'
    )
    done = container.run("entrypoint.py", NOTIFY_SOCKET="")
    assert done.stdout == "starting\nTransitioning from RECOVERY to RUNNING\n"


ALONE = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093"}
SEVERAL = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@a:9093,2@b:9093,3@c:9093"}
LOGINS = {"KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN"}
SECRET = base64.b64encode(bytes(range(32))).decode()
PUBLIC_SECRET = entrypoint().public_secret({})


def prepared_secret(data: Path, *flags: str, **variables: str) -> str | None:
    """Prepares a volume with the real `sprawl format`, and returns the stored secret, if any."""
    module = entrypoint()
    module.TEMPORARY = str(data.parent)
    module.prepare(module.settings({"PATH": f"{sys.prefix}/bin", "KAFKA_LOG_DIRS": str(data), **variables}), flags)
    return next((file.read_text().strip() for file in data.rglob("cluster.secret")), None)


@pytest.mark.long
def test_a_lone_broker_gets_a_random_secret_and_keeps_it(tmp_path: Path) -> None:
    first, second = (prepared_secret(tmp_path / name, **ALONE, **LOGINS) for name in ("first", "second"))
    assert first != second
    assert prepared_secret(tmp_path / "first", **ALONE, **LOGINS) == first


@pytest.mark.parametrize(
    ("flags", "variables"),
    [
        ([], LOGINS),
        ([], {"KAFKA_LISTENER_NAME_OUT_SASL_ENABLED_MECHANISMS": "PLAIN"}),
        ([], {"KAFKA_CFG_LISTENER_NAME_OUT_SSL_CLIENT_AUTH": "required"}),
        ([], {"KAFKA_AUTHORIZER_CLASS_NAME": "StandardAuthorizer"}),
        ([], {"SPRAWL_OPENID_ISSUER": "https://id.example.com"}),
        (["--set", "sasl.enabled.mechanisms=PLAIN"], {}),
    ],
)
def test_several_brokers_with_any_authentication_need_a_secret(
    tmp_path: Path, flags: list[str], variables: dict[str, str]
) -> None:
    with pytest.raises(SystemExit, match="SPRAWL_CLUSTER_SECRET"):
        prepared_secret(tmp_path / "data", *flags, **SEVERAL, **variables)
    assert not (tmp_path / "data").exists()


@pytest.mark.long
def test_several_brokers_without_authentication_share_a_secret(tmp_path: Path) -> None:
    controller = {**ALONE, "KAFKA_PROCESS_ROLES": "controller"}
    assert prepared_secret(tmp_path / "a", **SEVERAL, KAFKA_SSL_CLIENT_AUTH="none") == PUBLIC_SECRET
    assert prepared_secret(tmp_path / "b", **controller) == PUBLIC_SECRET


@pytest.mark.long
@pytest.mark.parametrize(("flags", "voters"), [([], ALONE), ([], SEVERAL), (["--nodes=2"], ALONE)])
def test_a_derived_secret_must_be_rotated_once_there_is_authentication(
    tmp_path: Path, flags: list[str], voters: dict[str, str]
) -> None:
    data = tmp_path / "data"
    assert prepared_secret(data, *flags, **SEVERAL) == PUBLIC_SECRET
    with pytest.raises(SystemExit) as stop:
        prepared_secret(data, *flags, **voters, **LOGINS)

    (both,) = re.findall('SPRAWL_CLUSTER_SECRET="(.*?)"', str(stop.value).replace("NEW", SECRET))
    assert prepared_secret(data, *flags, **voters, **LOGINS, SPRAWL_CLUSTER_SECRET=both) == both
    assert prepared_secret(data, *flags, **voters, **LOGINS, SPRAWL_CLUSTER_SECRET=SECRET) == SECRET


def test_an_empty_volume_with_a_secret_but_no_seeds_is_not_formatted(container: Container, tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match="SPRAWL_SEEDS"):
        prepared_secret(tmp_path / "data", **ALONE, SPRAWL_CLUSTER_SECRET=SECRET)
    (tmp_path / "secret").write_text(SECRET)
    assert prepared_secret(tmp_path / "data", **ALONE, SPRAWL_CLUSTER_SECRET_FILE=str(tmp_path / "secret")) is None
    assert not (tmp_path / "data").exists()

    done = container.run("kafka-storage.sh", "format", "-t", "x" * 22, SPRAWL_CLUSTER_SECRET=SECRET)
    assert Path(json.loads(done.stdout)[0][-1].removeprefix("--secret-file=")).read_text().strip() == SECRET


@pytest.mark.long
def test_a_lone_secured_broker_is_formatted_for_its_first_start(tmp_path: Path) -> None:
    secured = {"KAFKA_ADVERTISED_LISTENERS": "SASL_SSL://kafka:9092", "SPRAWL_HTTP_LISTENER": "", **LOGINS}
    users = {"KAFKA_SASL_JAAS_CONFIG": 'PlainLoginModule required user_ada="one";'}
    assert prepared_secret(tmp_path / "data", **secured, **users, SPRAWL_INSECURE="false") not in (None, PUBLIC_SECRET)


def test_the_zone_of_a_pod_is_its_rack_unless_one_is_set(container: Container) -> None:
    assert container.started("entrypoint.py", POD_ZONE="west-b")[1]["KAFKA_BROKER_RACK"] == "west-b"
    own = container.started("entrypoint.py", POD_ZONE="west-b", KAFKA_CFG_BROKER_RACK="room-1")
    assert own[1]["KAFKA_BROKER_RACK"] == "room-1"
    without = container.run("entrypoint.py", POD_ZONE="")
    assert "KAFKA_BROKER_RACK" not in without.stdout
    assert "zones.readNodes=true" in without.stderr


@pytest.mark.long
def test_several_nodes_get_the_clusters_id_and_a_single_node_keeps_its_files(tmp_path: Path) -> None:
    def prepared(name: str, *flags: str) -> list[str]:
        data = tmp_path / name
        variables = {**os.environ, "PATH": f"{sys.prefix}/bin", "KAFKA_LOG_DIRS": str(data), "KAFKA_NODE_ID": "2"}
        entrypoint().prepare({**variables, "CLUSTER_ID": "x" * 22}, flags)
        return [str(file.parent.relative_to(data)) for file in data.rglob("node.sqlite")]

    assert prepared("several", "--nodes", "auto") == ["node-2"]
    assert prepared("single") == prepared("single", "--nodes=2") == ["."]
    (tmp_path / "interrupted/node-2.moving").mkdir(parents=True)
    assert prepared("interrupted", "--nodes=2") == []
