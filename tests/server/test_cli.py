"""The `sprawl` command, up to the point where a node would start."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from sprawl import __version__
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import SECRET_FILE
from sprawl.base.config.loading import Loaded
from sprawl.server import process
from sprawl.server.commands import app
from sprawl.server.options import load_start
from tools.harness.certificates import Authority


@pytest.fixture(autouse=True)
def empty_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)  # `make start` leaves a data directory in the checkout
    for name in os.environ:
        if name.startswith(("KAFKA_", "SPRAWL_")):
            monkeypatch.delenv(name)


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Loaded]]:
    """Records the configurations that `sprawl start` would start."""
    found: list[Loaded] = []

    def run(loaded: Loaded) -> int:
        found.append(loaded)
        return 0

    monkeypatch.setattr(process, "run", run)
    yield found


def sprawl(*arguments: str) -> Result:
    return CliRunner().invoke(app, list(arguments))


def test_version() -> None:
    assert __version__ in sprawl("version").stdout
    assert sprawl("version").stdout.endswith(", not compiled\n")
    assert sprawl("--version").stdout == sprawl("version").stdout


@pytest.mark.parametrize(
    "command",
    [["start"], ["format"], ["status"], ["version"], ["config", "list"], ["config", "show"], ["config", "check"]],
)
def test_every_command_explains_itself_with_an_example(command: list[str]) -> None:
    result = sprawl(*command, "--help")
    assert result.exit_code == 0
    assert f"sprawl {' '.join(command)}" in result.stdout


def test_options_of_start_become_settings(started: list[Loaded], tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("num.partitions=3\nnode.id=5\n")
    arguments = [
        "--data-dir",
        "/d",
        "--listeners",
        "PLAINTEXT://127.0.0.1:1",
        "--http",
        "127.0.0.1:2",
        "--node-id",
        "6",
    ]
    result = sprawl(
        "start", *arguments, "--config", str(file), "--set", "log.retention.hours=1", "-s", "log.roll.hours=2"
    )
    assert result.exit_code == 0, result.output
    config = started[0].config
    assert (config.data_dir, config.endpoints[0].port, config.id) == ("/d", 1, 6)
    assert config.http is not None
    assert config.http.port == 2
    assert (config.num_partitions, config.log_retention_hours, config.log_roll_hours) == (3, 1, 2)


def test_variables_reach_a_start(started: list[Loaded], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KAFKA_NUM_PARTITIONS", "9")
    assert sprawl("start").exit_code == 0
    assert started[0].config.num_partitions == 9


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--listeners", "PLAINTEXT://0.0.0.0:9092"], "--insecure"),
        (["--listeners", "ODD://127.0.0.1:9092"], "listener.security.protocol.map"),
        (["--http", "0.0.0.0:9644"], "--insecure"),
        (["--set", "num.partitions"], "key=value"),
        (["--set", "num.partitions=0"], "must be at least 1"),
        (["--node-id", "-3"], "must be at least 0"),
        (["--config", "/no/such/file"], "/no/such/file"),
        (["--nonsense"], "--nonsense"),
        (["--seeds", "192.0.2.7"], "must be host:port"),
        (["--restart"], "--restart requires --nodes"),
        (["--nodes", "0"], "--nodes"),
        (["--nodes", "2", "--listeners", "PLAINTEXT://127.0.0.1:0"], "multiple brokers need fixed ports"),
    ],
)
def test_wrong_usage_is_told_in_one_message_and_code_2(started: list[Loaded], arguments: list[str], words: str) -> None:
    result = sprawl("start", *arguments)
    assert result.exit_code == 2
    assert words in result.stderr
    assert not started


def test_format_gives_a_directory_its_identity_once(tmp_path: Path) -> None:
    directory = tmp_path / "data"
    first = sprawl("format", "--data-dir", str(directory), "--node-id", "4")
    assert first.exit_code == 0, first.output
    assert "node 4" in first.stdout
    assert sprawl("format", "--data-dir", str(directory)).stdout == first.stdout
    secret = directory / SECRET_FILE
    assert stat.S_IMODE(secret.stat().st_mode) == 0o600
    assert len(secret.read_bytes()) > 40


def test_format_keeps_the_levels_that_a_new_cluster_begins_with(tmp_path: Path) -> None:
    assert sprawl("format", "--data-dir", str(tmp_path), "--release-version", "3.9").exit_code == 0
    for repeated in [[], ["--release-version", "3.9-IV0"]]:
        assert sprawl("format", "--data-dir", str(tmp_path), *repeated).exit_code == 0
    refused = sprawl("format", "--data-dir", str(tmp_path), "--release-version", "4.0")
    assert refused.exit_code == 1
    assert "formatted with different feature levels" in refused.stderr


@pytest.mark.parametrize("arguments", [["--node-id", "5"], ["--cluster-id", "AAAAAAAAAAAAAAAAAAAAAA"]])
def test_format_refuses_directory_of_another_node(tmp_path: Path, arguments: list[str]) -> None:
    assert sprawl("format", "--data-dir", str(tmp_path), "--node-id", "4").exit_code == 0
    result = sprawl("format", "--data-dir", str(tmp_path), *arguments)
    assert result.exit_code == 1
    assert "belongs to" in result.stderr


def test_format_refuses_a_directory_in_use(tmp_path: Path) -> None:
    release = process.RealRuntime().files.lock(str(tmp_path / ".lock"))
    try:
        result = sprawl("format", "--data-dir", str(tmp_path))
        assert result.exit_code == 1
        assert "running broker" in result.stderr
    finally:
        release()


def test_format_takes_a_cluster_id_and_checks_it(tmp_path: Path) -> None:
    wanted = "q1Sh-9_ISia_zwGINzRvyQ"
    assert wanted in sprawl("format", "--data-dir", str(tmp_path / "a"), "--cluster-id", wanted).stdout
    assert sprawl("format", "--data-dir", str(tmp_path / "b"), "--cluster-id", "short").exit_code == 1


def test_a_directory_gets_the_secret_that_is_given_and_keeps_it(tmp_path: Path) -> None:
    first, second = tmp_path / "a", tmp_path / "b"
    made = sprawl("format", "--data-dir", str(first)).stdout
    cluster_id = made.split("cluster ")[1].split(",")[0]
    secret = ["--secret-file", str(first / SECRET_FILE)]
    joined = sprawl("format", "--data-dir", str(second), "--node-id", "2", "--cluster-id", cluster_id, *secret)
    assert joined.exit_code == 0, joined.output
    assert (second / SECRET_FILE).read_bytes() == (first / SECRET_FILE).read_bytes()
    assert stat.S_IMODE((second / SECRET_FILE).stat().st_mode) == 0o600
    other = tmp_path / "other"
    other.write_bytes(b"A" * 44)
    refused = sprawl("format", "--data-dir", str(second), "--secret-file", str(other))
    assert refused.exit_code == 1
    assert "differs from the given secret" in refused.stderr
    assert (second / SECRET_FILE).read_bytes() == (first / SECRET_FILE).read_bytes()


@pytest.mark.parametrize(("text", "words"), [(b"", "base64"), (b"c2hvcnQ=", "16 bytes"), (None, "cannot be read")])
def test_a_file_that_is_no_secret_is_refused_before_anything_is_made(
    tmp_path: Path, text: bytes | None, words: str
) -> None:
    file, directory = tmp_path / "file", tmp_path / "data"
    if text is not None:
        file.write_bytes(text)
    result = sprawl("format", "--data-dir", str(directory), "--secret-file", str(file))
    assert result.exit_code == 1
    assert words in result.stderr
    assert not directory.exists()


def test_format_of_several_nodes_makes_one_cluster(tmp_path: Path) -> None:
    result = sprawl("format", "--nodes", "3", "--node-id", "4", "--data-dir", str(tmp_path))
    assert result.exit_code == 0, result.output
    lines = result.stdout.splitlines()
    assert [line.split(", ")[1] for line in lines] == ["node 4", "node 5", "node 6"]
    assert len({line.split("cluster ")[1].split(",")[0] for line in lines}) == 1
    assert len({(tmp_path / f"node-{n}" / SECRET_FILE).read_bytes() for n in (4, 5, 6)}) == 1


def test_a_lost_directory_of_several_is_made_for_the_same_cluster(tmp_path: Path) -> None:
    first = sprawl("format", "--nodes", "2", "--data-dir", str(tmp_path)).stdout
    secret = (tmp_path / "node-2" / SECRET_FILE).read_bytes()
    shutil.rmtree(tmp_path / "node-1")
    again = sprawl("format", "--nodes", "2", "--data-dir", str(tmp_path)).stdout
    assert again.split("cluster ")[1].split(",")[0] == first.split("cluster ")[1].split(",")[0]
    assert again.splitlines()[0] != first.splitlines()[0], "a new disk has a new directory id"
    assert (tmp_path / "node-1" / SECRET_FILE).read_bytes() == secret


def test_the_secret_may_be_kept_elsewhere(tmp_path: Path) -> None:
    assert sprawl("format", "--data-dir", str(tmp_path / "a")).exit_code == 0
    setting = ["--set", f"sprawl.cluster.secret.file={tmp_path / 'a' / SECRET_FILE}"]
    assert sprawl("format", "--data-dir", str(tmp_path / "b"), *setting).exit_code == 0
    assert not (tmp_path / "b" / SECRET_FILE).exists()
    missing = ["--set", "sprawl.cluster.secret.file=/no/such/secret"]
    refused = sprawl("format", "--data-dir", str(tmp_path / "c"), *missing)
    assert refused.exit_code == 1
    assert "/no/such/secret (from --set): there is no such file" in refused.stderr


@pytest.mark.parametrize("nodes", [[], ["--nodes", "2"]])
def test_seeds_without_the_clusters_secret_are_refused_with_the_way_out(tmp_path: Path, nodes: list[str]) -> None:
    arguments = [*nodes, "--data-dir", str(tmp_path / "d"), "--set", "sprawl.seeds=192.0.2.7:9092"]
    result = sprawl("format", *arguments)
    assert result.exit_code == 1
    assert "Copy cluster.secret" in result.stderr
    assert not list(tmp_path.glob("d/**/node.sqlite"))


def test_status_of_unreachable_broker_exits_with_code_5() -> None:
    result = sprawl("status", "--http", "127.0.0.1:1", "--timeout", "1")
    assert result.exit_code == 5
    assert "no response" in result.stderr


def test_status_of_a_wrong_address_is_wrong_usage() -> None:
    assert sprawl("status", "--http", "nonsense").exit_code == 2


def test_config_list_shows_keys_with_their_meaning() -> None:
    rows = json.loads(sprawl("config", "list", "log.retention.ms", "-o", "json").stdout)
    assert [row["key"] for row in rows] == ["log.retention.ms"]
    assert "log.retention.ms" in sprawl("config", "list", "retention").stdout
    assert "zzz" not in sprawl("config", "list", "zzz").stdout


def test_config_list_all_shows_what_does_not_act_and_why() -> None:
    (row,) = json.loads(sprawl("config", "list", "num.io.threads", "--all", "-o", "json").stdout)
    assert row["meaning"].startswith("No effect: each broker has one event loop")


def test_config_show_tells_where_a_value_comes_from(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SPRAWL_DURABILITY", "disk")
    result = sprawl("config", "show", "durability", "-s", "xyzzy=1", "-o", "json")
    assert json.loads(result.stdout) == [{"key": "sprawl.durability", "value": "disk", "from": "SPRAWL_DURABILITY"}]
    assert "xyzzy (--set): unknown" in result.stderr


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "latin-1"])
def test_a_settings_file_may_be_saved_in_any_encoding(tmp_path: Path, encoding: str) -> None:
    properties, toml = tmp_path / "server.properties", tmp_path / "SPRAWL.TOML"
    properties.write_bytes("node.id=3\nbroker.rack=Zürich\n".encode(encoding))
    toml.write_bytes('node.id = 3\nbroker.rack = "Zürich"\n'.encode(encoding))
    config = load_start(str(properties), [], {}).config
    assert (config.id, config.broker_rack) == (3, "Zürich")
    if encoding == "latin-1":
        with pytest.raises(ConfigError, match="SPRAWL.TOML: cannot be read: line 2 is not UTF-8"):
            load_start(str(toml), [], {})
    else:
        assert load_start(str(toml), [], {}).config == config


def test_config_check_names_what_has_no_effect(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("num.partitions=3\nnum.io.threads=8\n")
    result = sprawl("config", "check", str(file))
    assert result.exit_code == 0
    assert f"no effect: num.io.threads ({file}:2): each broker has one event loop" in result.stdout
    assert "1 settings are effective, 1 have no effect" in result.stdout
    file.write_text("num.partitions=many\nlisteners=PLAINTEXT://:9092\n")
    result = sprawl("config", "check", str(file))
    assert result.exit_code == 1
    assert result.stderr.count("Error: ") == 3
    assert f"{file} is not usable: 2 invalid, 0 settings are effective" in result.stderr
    file.write_text("listeners=PLAINTEXT://:9092\n")
    assert sprawl("config", "check", "--insecure", str(file)).exit_code == 0


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("num.partitions=8\nsprawl.topic.partitions.max=4", "num.partitions=8 is above"),
        ("sprawl.topic.replicas.min=3", "default.replication.factor=1 is below"),
        ("super.users=User:ann,User:bo", "separate principals with semicolons"),
        ("super.users=User:CN=ops,O=Example;User:bo\nsprawl.topic.replicas.min=3\ndefault.replication.factor=3", ""),
    ],
)
def test_config_check_warns_of_valid_settings_that_miss_their_aim(tmp_path: Path, text: str, warning: str) -> None:
    file = tmp_path / "server.properties"
    file.write_text(text)
    result = sprawl("config", "check", str(file))
    assert result.exit_code == 0
    assert warning in result.stderr if warning else not result.stderr


def test_config_check_reads_the_files_that_a_start_reads(tmp_path: Path) -> None:
    store, users, file = tmp_path / "store.jks", tmp_path / "users", tmp_path / "server.properties"
    store.write_bytes(b"\xfe\xed\xfe\xed\0\0")
    users.write_text("ann\n")
    file.write_text(
        f"listeners=SSL://127.0.0.1:9092\nssl.keystore.location={store}\nsprawl.initial.users.file={users}\n"
        "ssl.enabled.protocols=TLSv1.2,TLSv1.1\n"
    )
    result = sprawl("config", "check", str(file))
    assert result.exit_code == 1
    assert "keytool -importkeystore" in result.stderr
    assert "line 1 must be NAME:PASSWORD" in result.stderr
    assert "is not usable: 2 invalid" in result.stderr
    assert "TLSv1.1 are ignored" in result.stdout
    ca = Authority()
    ca.sign("broker").pem(tmp_path / "node.pem")
    file.write_text(f"listeners=SSL://127.0.0.1:9092\nssl.keystore.location={tmp_path}/node.pem\n")
    assert sprawl("config", "check", str(file)).exit_code == 0
    file.write_text(f"{file.read_text()}ssl.client.auth=required\n")
    assert "must specify the CAs" in sprawl("config", "check", str(file)).stderr


TIER = "remote.log.storage.system.enable=true\n"


@pytest.mark.parametrize(
    ("text", "key"),
    [
        (f"{TIER}sprawl.tier.url=ftp://bucket/prefix", "sprawl.tier.url"),
        (f"{TIER}sprawl.tier.url=s3://A/prefix", "sprawl.tier.url"),
        (f"{TIER}sprawl.seeds=127.0.0.1:1", "sprawl.tier.url"),
        (f"{TIER}sprawl.tier.url=file:///a\nsprawl.tier.replica.url=file:///a/", "sprawl.tier.replica.url"),
        (f"{TIER}sprawl.tier.replica.url=bucket", "sprawl.tier.replica.url"),
        ("sprawl.table.url=tables", "sprawl.table.url"),
        ("offsets.topic.segment.bytes=16384", "offsets.topic.segment.bytes"),
        ("transaction.state.log.segment.bytes=16384", "transaction.state.log.segment.bytes"),
        ("share.coordinator.state.topic.segment.bytes=16384", "share.coordinator.state.topic.segment.bytes"),
        ("sprawl.alerts.webhook.url=hush", "sprawl.alerts.webhook.url"),
        ("sprawl.schema.registry.url=ftp://ann:hush@127.0.0.1", "sprawl.schema.registry.url"),
        ("sprawl.connect.url=ftp://ann:hush@127.0.0.1", "sprawl.connect.url"),
        ("sprawl.openid.issuer=id.example.com", "sprawl.openid.issuer"),
        ("sprawl.cluster.secret.file={missing}", "cluster secret"),
        ("sprawl.follow.config={missing}", "sprawl.follow.config"),
        ("sprawl.http.listener=127.0.0.1:9092", "sprawl.http.listener"),
        ("sprawl.schema.registry.listener=https://127.0.0.1:8081", "ssl.keystore.location"),
    ],
)
def test_config_check_refuses_what_a_node_could_not_use(text: str, key: str, tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text(text.format(missing=tmp_path / "missing"))
    result = sprawl("config", "check", str(file))
    assert result.exit_code == 1
    assert key in result.stderr
    assert "hush" not in result.stderr


def test_a_listener_without_a_host_is_advertised_by_the_name_of_the_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "getfqdn", lambda: "broker.example")
    options = {"listeners": "PLAINTEXT://:9092", "insecure": "true"}
    config = load_start(None, [], options).config
    (endpoint,) = config.endpoints
    assert (endpoint.host, endpoint.advertised_host, endpoint.advertised_port) == ("", "broker.example", 9092)
    assert config.sources["advertised.listeners"] == "the name of this host"
    assert config.with_dynamic({}).endpoints == config.endpoints
    monkeypatch.setattr(socket, "getfqdn", lambda: "localhost.localdomain")
    assert load_start(None, [], options).config.endpoints[0].advertised_host == os.uname().nodename


def test_repeated_listeners_and_seeds_are_combined(started: list[Loaded]) -> None:
    listeners = ["--listeners=B://[::1]:1", "--listeners", "PLAINTEXT://[::1]:2"]
    seeds = ["--seeds", "a:1", "--seeds=b:2,c:3"]
    assert sprawl("start", *listeners, *seeds, "-s", "listener.security.protocol.map=B:PLAINTEXT").exit_code == 0
    assert [endpoint.port for endpoint in started[0].config.endpoints] == [1, 2]
    assert started[0].config.given["sprawl.seeds"] == "a:1,b:2,c:3"


def test_an_option_with_one_value_is_not_given_twice(started: list[Loaded]) -> None:
    twice = sprawl("start", "--data-dir", "/a", "--data-dir", "/b")
    assert (twice.exit_code, started) == (2, [])
    assert "--data-dir occurs 2 times, but accepts only one value" in " ".join(twice.output.replace("│", " ").split())


def test_sigterm_before_first_import_stops_the_start(tmp_path: Path) -> None:
    """In a container, the entry point blocks signals until the command handles them."""

    def told_to_stop() -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        os.kill(os.getpid(), signal.SIGTERM)

    command = [sys.executable, "-m", "sprawl.server.cli", "start", "--data-dir", str(tmp_path / "data")]
    assert subprocess.run(command, preexec_fn=told_to_stop, timeout=60).returncode == 0
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"follow": "127.0.0.1:1"}, "127.0.0.1:9644"),
        ({"follow_config": "client.properties", "listeners": "PLAINTEXT://127.0.0.1:9192"}, "127.0.0.1:9744"),
        ({"follow": "127.0.0.1:1", "http": "127.0.0.1:8080"}, "127.0.0.1:8080"),
        ({"follow": "127.0.0.1:1", "http": ""}, ""),
        ({}, "127.0.0.1:9644"),
        ({"listeners": "PLAINTEXT://127.0.0.1:0"}, ""),
        ({"listeners": "PLAINTEXT://127.0.0.1:65000"}, ""),
        ({"listeners": "PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9644"}, ""),
    ],
)
def test_a_node_serves_http_on_loopback_unless_told_otherwise(options, expected) -> None:
    assert load_start(None, [], options).config.sprawl_http_listener == expected
