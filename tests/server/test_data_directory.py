"""Checks of a data directory before a start, and before commands that change a stopped broker's files."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import STATE_FILE
from sprawl.server.data_directory import check_may_create_cluster, check_startable, directories_of_machine
from tools.harness.cluster import RealCluster, sprawl
from tools.harness.server import UnavailableError


@pytest.mark.needs("root")
def test_the_owner_of_the_files_counts_not_that_of_the_volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config = BrokerConfig.of({"log.dirs": str(tmp_path)})
    (tmp_path / STATE_FILE).touch()
    os.chown(tmp_path / STATE_FILE, 1000, 1000)
    with pytest.raises(ConfigError, match="belongs to user 1000"):
        directories_of_machine(config)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert directories_of_machine(config) == [str(tmp_path)]


def test_advice_for_a_damaged_secret_lets_a_single_broker_start(tmp_path: Path) -> None:
    config = BrokerConfig.of({"log.dirs": str(tmp_path)})
    Path(config.secret_file).write_bytes(bytes(45))
    with pytest.raises(ConfigError, match="delete"):
        check_startable(config)
    Path(config.secret_file).unlink()
    check_startable(config)


SECURED = {"listeners": "SASL_SSL://192.0.2.1:9092", "sasl.enabled.mechanisms": "SCRAM-SHA-512"}


@pytest.mark.parametrize("nodes", [None, 2, "auto"])
@pytest.mark.parametrize("has_secret", [False, True])
def test_a_host_of_a_larger_cluster_creates_one_only_after_the_advised_format(
    tmp_path: Path, nodes: int | str | None, has_secret: bool
) -> None:
    secret, data = tmp_path / "my secret", tmp_path / "data"
    secret.write_text("a" * 32)
    settings = {"sprawl.cluster.secret.file": str(secret)} if has_secret else SECURED
    config = BrokerConfig.of({"log.dirs": str(data), "node.id": "7", **settings})
    with pytest.raises(ConfigError) as error:
        check_may_create_cluster(config, nodes)
    assert not data.exists()

    assert ", node 7," in sprawl(*shlex.split(error.value.problem.partition("run: sprawl ")[2]))
    check_may_create_cluster(config, nodes)


@pytest.mark.parametrize("settings", [{}, {**SECURED, "sprawl.insecure": "true"}])
def test_a_broker_for_development_creates_its_cluster(tmp_path: Path, settings: dict[str, str]) -> None:
    check_startable(BrokerConfig.of({"log.dirs": str(tmp_path), **settings}))


@pytest.mark.long
@pytest.mark.parametrize("brokers", [1, 2])
def test_the_first_host_does_not_start_with_an_empty_disk(tmp_path: Path, brokers: int) -> None:
    cluster = RealCluster(tmp_path, nodes=0)
    try:
        first = cluster.join("first", brokers=brokers)
        first.wait_ready()
        first.kill()
        first.wipe()
        with pytest.raises(UnavailableError, match="sprawl format"):
            first.start()
    finally:
        cluster.kill()
