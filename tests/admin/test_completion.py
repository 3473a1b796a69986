"""Completion in the shell: names from the running cluster, and no output if no node answers."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from sprawl.admin import cli, completion
from sprawl.testing import Cluster

CONTEXT = click.Context(cli.app)


@pytest.fixture(autouse=True)
def no_profiles(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.admin.client_settings.profiles_path", lambda: str(tmp_path / "profiles.toml"))


def test_names_of_the_running_cluster_are_completed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(completion, "_REQUEST_TIMEOUT", 60.0)
    with Cluster(1, in_memory=True) as cluster:
        for name in ("orders", "orders-copy", "people"):
            cluster.create_topic(name)
        monkeypatch.setenv("SPRAWL_BOOTSTRAP", cluster.bootstrap_servers)
        assert completion.topics(CONTEXT, "ord") == ["orders", "orders-copy"]
        assert len(completion.brokers(CONTEXT, "")) == 1
        assert completion.groups(CONTEXT, "nobody") == []
        asked = {
            "_SPRAWL_ADMIN_COMPLETE": "bash_complete",
            "COMP_WORDS": "sprawl-admin topic trim peo",
            "COMP_CWORD": "3",
        }
        done = CliRunner().invoke(cli.app, [], env=asked, prog_name="sprawl-admin")
        assert done.stdout.split() == ["plain,people"]
        asked |= {"COMP_WORDS": "sprawl-admin config describe topic orders-", "COMP_CWORD": "4"}
        done = CliRunner().invoke(cli.app, [], env=asked, prog_name="sprawl-admin")
        assert done.stdout.split() == ["plain,orders-copy"], "names of the kind in front"


def test_a_cluster_that_does_not_answer_completes_to_nothing(
    refused_address: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SPRAWL_BOOTSTRAP", refused_address)
    assert completion.topics(CONTEXT, "") == completion.groups(CONTEXT, "") == completion.brokers(CONTEXT, "") == []
    said = capsys.readouterr()
    assert (said.out, said.err) == ("", "")
