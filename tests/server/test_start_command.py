"""The command that starts a stopped node again, as the doctor and the console show it."""

from __future__ import annotations

import subprocess

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.members import members_of
from sprawl.server.start_command import start_command


def test_a_single_node_starts_as_it_was_started() -> None:
    config = BrokerConfig.of({"node.id": "3", "log.dirs": "data dir"}, {"node.id": "KAFKA_NODE_ID"})
    line = ["/opt/sprawl", "start", "--data-dir", "data dir"]
    command = start_command(config, line, {"KAFKA_NODE_ID": "3", "HOME": "/root"}, "/srv/a b")
    assert command == "cd '/srv/a b' && KAFKA_NODE_ID=3 /opt/sprawl start --data-dir 'data dir'"


def test_one_of_several_nodes_starts_alone_with_its_own_settings() -> None:
    config = BrokerConfig.of({"log.dirs": "/data"})
    line = ["/opt/sprawl", "start", "--nodes", "3", "--restart", "--data-dir", "/data"]
    command = start_command(members_of(config, 3, "m1")[1], line, {}, "/")
    assert command.startswith("cd / && /opt/sprawl start --data-dir /data --set=")
    assert "--set=log.dirs=/data/node-2 --set=node.id=2 --set=listeners=PLAINTEXT://127.0.0.1:9093" in command


def test_secrets_come_from_variables_that_the_shell_asks_for() -> None:
    config = BrokerConfig.of({"ssl.key.password": "pw-1"}, {"ssl.key.password": "KAFKA_SSL_KEY_PASSWORD"})
    secrets = {
        "KAFKA_SSL_KEY_PASSWORD": "pw-1",
        "SECRET_SPRAWL_CONNECT_URL": "http://c/pw-2",
        "SECRET_SSL_KEYSTORE_PASSWORD": "pw-3 '$x",
        "SECRET_SPRAWL_TIER_URL": "s3://ann:pw-4@bucket",
        "SECRET_ARGUMENT_7": "https://ann:pw-5@host",
    }
    _, connect, store, tier, other = secrets.values()
    arguments = [
        f"--set=sprawl.connect.url={connect}",
        *("--set", f"ssl.keystore.password={store}"),
        *(f"--set=sprawl.tier.url={tier}", "--follow", other),
    ]
    command = start_command(config, ["printf", "%s\\n", *arguments], secrets, "/")
    assert "pw-" not in command

    def run(variables: dict[str, str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run(["/bin/sh", "-c", command], env=variables, capture_output=True, text=True, check=False)

    assert run(secrets).stdout.splitlines() == arguments
    for missing in secrets:
        refused = run({name: value for name, value in secrets.items() if name != missing})
        assert (refused.stdout, f"{missing}: set it to the value of" in refused.stderr) == ("", True)
