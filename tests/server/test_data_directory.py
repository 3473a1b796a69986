"""Commands that change a stopped node's files must run as their owner."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import STATE_FILE
from sprawl.server.data_directory import check_startable, directories_of_machine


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
