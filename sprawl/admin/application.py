"""The command tree of `sprawl-admin`: noun, verb, `-o table|json`, exit codes of `sprawl.admin.errors`.

Each noun has a module in `sprawl.admin.commands`, which is imported when it is needed (`command_line.py`). So have the
screens, which are a command without a verb.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

from sprawl import __version__
from sprawl.admin.command_line import Noun
from sprawl.admin.declarations import Option, parameters_of
from sprawl.admin.which_cluster import SCREENS, Root, remember

NOUNS: Final = {
    "cluster": "The cluster as a whole.",
    "alert": "Alerts of all nodes.",
    "balancer": "Moves leaders and replicas before nodes are overloaded.",
    "broker": "Brokers.",
    "topic": "Topics and their records.",
    "config": "Settings of topics, brokers and groups.",
    "debug": "Find out what went wrong.",
    "feature": "Features that need all brokers to be upgraded.",
    "group": "Consumer groups.",
    "share": "Share groups, whose members share the records of a partition.",
    "link": "Topics that follow another Kafka cluster.",
    "partition": "Replicas and leaders of partitions.",
    "txn": "Transactions.",
    "acl": "Permissions of users (access control lists).",
    "user": "Users with passwords (SCRAM).",
    "quota": "Limits for users, clients and addresses.",
    "client-metrics": "Subscriptions to the metrics that clients push to brokers.",
    "event": "Automatic actions of the cluster, with reasons.",
    "profile": "Names and settings of clusters.",
    "quorum": "The metadata quorum and its voters.",
    "schema": "Schemas of records, in the cluster's registry or another one.",
    "shims": "Kafka's command names, for existing scripts.",
    "table": "Topics as Apache Iceberg tables, for SQL.",
    "tier": "The cloud tier.",
}


def _select_cluster(
    profile: Annotated[
        str | None, Option("--profile", help="A cluster by name: `profile list`.", show_default="SPRAWL_PROFILE")
    ] = None,
    command_config: Annotated[
        Path | None,
        Option("--command-config", help="Settings of a Java client: `bootstrap.servers`, `sasl.*`, `ssl.*`."),
    ] = None,
) -> None:
    remember(profile, command_config)


app = Root(
    "sprawl-admin",
    SCREENS,
    version=f"sprawl-admin {__version__}",
    help="Manage a cluster. Works with any Kafka cluster. Exit codes: 0 done, 1 rejected, 2 wrong usage, 3 not found, "
    "4 denied, 5 no answer, 6 conflict, 7 problems found, 8 partly done.",
    callback=_select_cluster,
    params=parameters_of(_select_cluster),
    commands=[Noun(noun, description) for noun, description in NOUNS.items()],
)
