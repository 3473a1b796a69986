"""Reads the files that cannot be built here: container file, compose files, systemd unit."""

from __future__ import annotations

import configparser
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml  # type: ignore[import-untyped]

from sprawl.base.config.loading import load
from tests.deploy.files import DEPLOY, TOP, entrypoint

HADOLINT = shutil.which("hadolint", path=f"{sys.prefix}/bin:{os.environ['PATH']}")
INSTRUCTIONS = {
    *("FROM", "ARG", "COPY", "RUN", "ENV", "USER", "WORKDIR", "VOLUME", "EXPOSE"),
    *("STOPSIGNAL", "HEALTHCHECK", "ENTRYPOINT"),
}


def dockerfile() -> list[tuple[str, str]]:
    text = (DEPLOY / "docker/Dockerfile").read_text()
    lines = "\n".join(line for line in text.splitlines() if not line.startswith("#")).replace("\\\n", " ").splitlines()
    return [(line.split()[0], line.partition(" ")[2].strip()) for line in lines if line.strip()]


def test_the_container_file_is_what_a_linter_wants() -> None:
    steps = dockerfile()
    assert {name for name, _ in steps} <= INSTRUCTIONS
    assert all(re.search(r":\d", rest) for name, rest in steps if name == "FROM"), "images are pinned"
    final = steps[[at for at, (name, _) in enumerate(steps) if name == "FROM"][-1] :]
    told = dict(final)
    assert told["USER"] == "1000:1000"
    assert told["ENTRYPOINT"].startswith("["), "signals reach the node"
    assert "sprawl" in told["HEALTHCHECK"]
    names = [name for name, _ in final]
    assert names.index("USER") > max(at for at, name in enumerate(names) if name in ("RUN", "COPY"))
    for rest in (rest for name, rest in final if name == "RUN" and "apt-get install" in rest):
        assert "--no-install-recommends" in rest
        assert "rm -rf /var/lib/apt/lists" in rest


@pytest.mark.needs("hadolint")
def test_hadolint_has_nothing_against_the_container_file() -> None:
    command = [str(HADOLINT), "--no-color", str(DEPLOY / "docker/Dockerfile")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert (done.returncode, done.stdout) == (0, "")


def test_files_copied_by_dockerfile_exist_and_are_not_ignored() -> None:
    ignored = (TOP / ".dockerignore").read_text().splitlines()
    for name, rest in dockerfile():
        if name == "COPY" and not rest.startswith("--from"):
            for source in rest.split()[:-1]:
                assert any(TOP.glob(source)), source
                kept = {line.removeprefix("!") for line in ignored if line.startswith("!")}
                assert any(source.removeprefix("./").startswith(each) for each in kept), source


@pytest.mark.parametrize("file", ["one.yaml", "three.yaml"])
def test_compose_files_start_nodes_with_settings_that_stand(file: str) -> None:
    services = yaml.safe_load((DEPLOY / "compose" / file).read_text())["services"]
    ids = set()
    for service in services.values():
        given = {name: str(value) for name, value in service["environment"].items()}
        config = _config(entrypoint().settings(given))
        ids.add(config.id)
        assert config.sprawl_insecure
        assert all(each.advertised_host not in ("", "0.0.0.0") for each in config.endpoints)
    assert len(ids) == len(services)


def _config(settings: dict[str, str]) -> Any:
    return load(environment={k: v for k, v in settings.items() if k.startswith(("KAFKA_", "SPRAWL_"))}).config


def test_an_empty_environment_gives_what_kafkas_image_gives() -> None:
    config = _config(entrypoint().settings({}))
    [endpoint] = config.endpoints
    assert (endpoint.host, endpoint.port, endpoint.advertised_host) == ("0.0.0.0", 9092, "localhost")
    assert config.auto_create_topics_enable
    assert (config.id, config.data_dir) == (1, "/var/lib/sprawl")


def test_listeners_follow_from_the_advertised_ones_as_in_kafkas_image() -> None:
    given = {
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
        "KAFKA_LISTENERS": "",
    }
    inside, outside = _config(entrypoint().settings(given)).endpoints
    assert (inside.name, inside.host, inside.port, inside.advertised_host) == ("PLAINTEXT", "0.0.0.0", 19092, "broker")
    assert (outside.port, outside.advertised_host) == (9092, "localhost")


def test_variables_of_bitnamis_image_are_understood() -> None:
    given = {
        "KAFKA_CFG_NODE_ID": "2",
        "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
        "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
        "KAFKA_CFG_ADVERTISED_LISTENERS": "PLAINTEXT://kafka-2:9092",
        "KAFKA_CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "1@kafka-1:9093,2@kafka-2:9093",
        "KAFKA_KRAFT_CLUSTER_ID": "abcdefghijklmnopqrstuv",
    }
    settings = entrypoint().settings(given)
    config = _config(settings)
    assert (config.id, settings["CLUSTER_ID"]) == (2, "abcdefghijklmnopqrstuv")
    assert [(each.name, each.advertised_host) for each in config.endpoints] == [("PLAINTEXT", "kafka-2")]
    assert [str(each) for each in config.seeds] == ["kafka-1:9092", "kafka-2:9092"]


def test_other_nodes_are_found_where_kafkas_variables_say() -> None:
    given = {
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@a:29093,2@b:29093",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
        "KAFKA_LISTENERS": "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
    }
    settings = entrypoint().settings(given)
    assert settings["SPRAWL_SEEDS"] == "a:19092,b:19092"
    assert settings["KAFKA_LISTENERS"].startswith("PLAINTEXT://:19092")
    alone = {**given, "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@a:29093"}
    assert "SPRAWL_SEEDS" not in entrypoint().settings(alone)
    beside = entrypoint().settings({**alone, "KAFKA_PROCESS_ROLES": "broker"})
    assert beside["SPRAWL_SEEDS"] == "a:29093,a:19092", "the other one may be a broker, too, or not"


def test_a_controller_of_its_own_is_a_node_without_partitions_where_brokers_look_for_it() -> None:
    """Kafka's example docker-compose-files/cluster/isolated/plaintext."""
    shared = {
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@controller-1:9093,2@controller-2:9093,3@controller-3:9093",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    }
    its_own = {"KAFKA_NODE_ID": "2", "KAFKA_PROCESS_ROLES": "controller", "KAFKA_LISTENERS": "CONTROLLER://:9093"}
    broker = {
        "KAFKA_NODE_ID": "4",
        "KAFKA_PROCESS_ROLES": "broker",
        "KAFKA_LISTENERS": "PLAINTEXT://:19092,PLAINTEXT_HOST://:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka-1:19092,PLAINTEXT_HOST://localhost:29092",
    }
    controller = _config(entrypoint().settings({**shared, **its_own}))
    (endpoint,) = controller.endpoints
    assert (endpoint.advertised_host, endpoint.advertised_port) == ("controller-2", 9093)
    assert controller.sprawl_weight == 0
    addresses = ["controller-1:9093", "controller-2:9093", "controller-3:9093"]
    assert [str(each) for each in controller.seeds] == addresses
    config = _config(entrypoint().settings({**shared, **broker}))
    assert set(addresses) <= {str(each) for each in config.seeds}
    assert (config.sprawl_weight, len(config.endpoints)) == (1, 2)


def test_settings_that_are_mounted_count_unless_a_variable_replaces_them(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text(
        "node.id=7\nlisteners=PLAINTEXT://:9192\nadvertised.listeners=PLAINTEXT://h:9192\nsprawl.weight=2\n"
        "broker.rack=a\\\\\\\\b\n"
    )
    mounted = entrypoint().from_file(str(file))
    config = _config(entrypoint().settings({**mounted, "KAFKA_NODE_ID": "8"}))
    assert (config.id, config.endpoints[0].advertised_port, config.sprawl_weight) == (8, 9192, 2)
    assert config.broker_rack == r"a\\b", "decoded once"


def test_examples_publish_ports_only_on_loopback() -> None:
    files = [TOP / "README.md", *(TOP / "docs").rglob("*.md"), *(DEPLOY / "compose").iterdir()]
    lines = [line for file in files for line in file.read_text().splitlines() if re.search("docker run|ports:", line)]
    hosts = [host for line in lines for host in re.findall(r'(?:-p |")(\S*?)\d+:\d+(?:"| |$)', line)]
    assert set(hosts) == {"127.0.0.1:"}


def test_the_unit_notifies_is_watched_and_has_time_to_stop() -> None:
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.optionxform = str  # type: ignore[assignment,method-assign]
    unit.read(DEPLOY / "systemd/sprawl.service")
    service = unit["Service"]
    assert (service["Type"], service["WatchdogSec"], service["User"]) == ("notify", "30s", "sprawl")
    settings = load(file=("sprawl.toml", (DEPLOY / "systemd/sprawl.toml").read_text())).config
    assert settings.sprawl_cluster_secret_file, "so that an empty disk creates no cluster"
    assert int(service["TimeoutStopSec"].removesuffix("s")) * 1000 > settings.sprawl_shutdown_timeout_ms + 5000


@pytest.mark.needs("systemd-analyze")
@pytest.mark.parametrize("name", ["sprawl.service", "sprawl@.service"])
def test_systemd_has_nothing_against_the_unit(tmp_path: Path, name: str) -> None:
    unit = tmp_path / name
    text = (DEPLOY / "systemd" / name).read_text()
    unit.write_text(text.replace("/opt/sprawl/bin/sprawl", shutil.which("true") or "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", str(unit)], capture_output=True, text=True, timeout=100)
    assert (done.returncode, done.stderr) == (0, "")


def test_key_stores_and_passwords_are_named_as_in_kafkas_image() -> None:
    given = {
        "KAFKA_ADVERTISED_LISTENERS": "SSL://localhost:9093",
        "KAFKA_SSL_KEYSTORE_FILENAME": "kafka.p12",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS": "keystore_creds",
        "KAFKA_SSL_KEY_CREDENTIALS": "key_creds",
    }
    found = entrypoint().settings(given)
    assert found["KAFKA_SSL_KEYSTORE_LOCATION"] == "/etc/kafka/secrets/kafka.p12"
    assert found["KAFKA_SSL_KEYSTORE_PASSWORD"] == "${directory:/etc/kafka/secrets:keystore_creds}"
    assert not [name for name in found if name.endswith(("_FILENAME", "_CREDENTIALS"))]


def test_the_secure_compose_file_leaves_nothing_open() -> None:
    plain, secure = (
        yaml.safe_load((DEPLOY / "compose" / file).read_text())["services"] for file in ("three.yaml", "secure.yaml")
    )
    for name, service in plain.items():
        together = service["environment"] | secure[name]["environment"]
        config = _config(entrypoint().settings({key: str(value) for key, value in together.items()}))
        assert config.exposed == () and not config.sprawl_insecure and config.http_needs_login
        assert {each.protocol for each in config.endpoints} == {"SASL_SSL"}
        assert config.has_authorizer and config.super_principals == {"User:admin"}
        assert config.seeds[0].port == config.endpoints[0].port
