"""Commands for what a broker does not serve say so, and end with 2: not with an empty list, not with a traceback."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.base.wire.client import KafkaClient, VersionRange
from sprawl.operations.errors import USAGE
from sprawl.testing import Cluster
from sprawl_protocol.api import ApiKey

COMMANDS: Final = {
    "acl list": "DescribeAcls",
    "acl create User:alice read --topic orders": "CreateAcls",
    "acl delete --principal User:alice --yes": "DescribeAcls",
    "acl explain User:alice read --topic orders": "DescribeAcls",
    "user list": "DescribeUserScramCredentials",
    "user delete alice --yes": "DescribeUserScramCredentials",
    "quota list": "DescribeClientQuotas",
    "quota alter --user alice --set producer_byte_rate=1": "AlterClientQuotas",
    "txn list": "ListTransactions",
    "txn describe payments": "DescribeTransactions",
    "txn producers orders 0": "DescribeProducers",
    "share list": "ShareGroupDescribe",
    "share describe mails": "ShareGroupDescribe",
}
LATER: Final = {
    ApiKey.DESCRIBE_ACLS,
    ApiKey.CREATE_ACLS,
    ApiKey.DELETE_ACLS,
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS,
    ApiKey.DESCRIBE_CLIENT_QUOTAS,
    ApiKey.ALTER_CLIENT_QUOTAS,
    ApiKey.LIST_TRANSACTIONS,
    ApiKey.DESCRIBE_TRANSACTIONS,
    ApiKey.DESCRIBE_PRODUCERS,
    ApiKey.SHARE_GROUP_DESCRIBE,
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        running.create_topic("orders")
        yield running


@pytest.fixture(autouse=True)
def broker_without(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever Sprawl serves by now: it is told not to."""
    ask = KafkaClient._request_versions

    async def fewer(client: KafkaClient) -> dict[int, VersionRange]:
        return {key: versions for key, versions in (await ask(client)).items() if key not in LATER}

    monkeypatch.setattr(KafkaClient, "_request_versions", fewer)


@pytest.mark.parametrize("command", COMMANDS)
def test_command_names_api_that_broker_does_not_offer(cluster: Cluster, command: str) -> None:
    done = CliRunner().invoke(cli.app, [*command.split(), "-b", cluster.bootstrap_servers])
    assert done.exit_code == USAGE
    assert f"does not support {COMMANDS[command]}" in done.stderr
