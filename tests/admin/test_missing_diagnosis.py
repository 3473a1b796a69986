"""The reason that `group describe` gives for a group without a lag diagnosis."""

from __future__ import annotations

import json
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.session import Session
from sprawl.testing import Cluster


def test_wording_for_a_new_group_with_visible_topics(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Session, "verdicts", AsyncMock(return_value=[]))
    with Cluster(1, in_memory=True) as cluster:

        def group(*words: str) -> str:
            result = CliRunner().invoke(cli.app, ["group", *words, "-b", cluster.bootstrap_servers])
            assert result.exit_code == 0, result.output
            return result.stdout

        cluster.create_topic("orders", partitions=1)
        group("seek", "billing", "--topic", "orders", "--to-earliest", "--yes")
        reason = json.loads(group("describe", "billing", "-o", "json"))["unjudged"]
        assert reason == "the group has not been measured yet, which is normal for a new group"
