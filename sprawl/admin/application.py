"""Assembles the commands of `sprawl-admin` from `sprawl.admin.commands` and the optional features.

A command's module is imported only when the command is used (`command_tree.py`).
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

from sprawl import __version__
from sprawl.admin.command_tree import SCREENS, Root
from sprawl.admin.declarations import Option, parameters_of
from sprawl.admin.which_cluster import remember
from sprawl.base.contract.manifests import CommandEntry, HelpSection
from sprawl.server.features import INSTALLED_FEATURES


def _core(name: str, section: HelpSection, summary: str, *, has_verbs: bool = True) -> CommandEntry:
    return CommandEntry(name, f"sprawl.admin.commands.{name.replace('-', '_')}", section, summary, has_verbs)


COMMANDS: Final = (
    _core("topic", HelpSection.EVERYDAY, "Manage topics, and produce or consume records."),
    _core("group", HelpSection.EVERYDAY, "Show consumer groups and their lag, and reset offsets."),
    _core("cluster", HelpSection.EVERYDAY, "Check the cluster's health, or restore it from a backup."),
    _core("config", HelpSection.EVERYDAY, "Show and change settings of topics, brokers and groups."),
    _core(SCREENS, HelpSection.EVERYDAY, "Open the terminal UI. This is the default command.", has_verbs=False),
    _core("alert", HelpSection.MONITORING, "List and silence alerts."),
    _core("event", HelpSection.MONITORING, "List the cluster's automatic actions and their reasons."),
    _core("txn", HelpSection.MONITORING, "Inspect transactions, and abort hanging ones."),
    _core("client-metrics", HelpSection.MONITORING, "Subscribe to the metrics that clients push to brokers."),
    _core("debug", HelpSection.MONITORING, "Collect diagnostics for a bug report."),
    _core("broker", HelpSection.CLUSTER, "List, drain and unregister brokers."),
    _core("partition", HelpSection.CLUSTER, "Inspect and reassign replicas, and elect leaders."),
    _core("tier", HelpSection.CLUSTER, "Inspect and verify the cloud tier and the backup."),
    _core("quorum", HelpSection.CLUSTER, "Show the metadata quorum and its voters."),
    _core("feature", HelpSection.CLUSTER, "Show and raise feature levels after an upgrade."),
    _core("apply", HelpSection.CLUSTER, "Apply topics, ACLs and quotas from YAML files.", has_verbs=False),
    CommandEntry(
        "export",
        "sprawl.admin.commands.apply",
        HelpSection.CLUSTER,
        "Print the cluster's state as a file for `apply`.",
        has_verbs=False,
    ),
    _core("schema", HelpSection.DATA, "Manage schemas in the built-in or an external registry."),
    _core("queue", HelpSection.DATA, "Create and purge job queues."),
    _core("share", HelpSection.DATA, "Manage share groups (Kafka queues)."),
    _core("acl", HelpSection.SECURITY, "Manage permissions (ACLs)."),
    _core("user", HelpSection.SECURITY, "Manage SCRAM users and their passwords."),
    _core("quota", HelpSection.SECURITY, "Manage quotas of users, clients and IP addresses."),
    _core("profile", HelpSection.SETUP, "Save a cluster's connection settings as a named profile."),
    _core("shims", HelpSection.SETUP, "Install Kafka's command names for existing scripts."),
    *(command for manifest in INSTALLED_FEATURES for command in manifest.commands),
)
_EPILOG: Final = """\b
Examples:
  sprawl-admin cluster doctor -b localhost:9092
  sprawl-admin topic create orders --partitions 6
  sprawl-admin group describe billing
  sprawl-admin topic --help

Exit codes: 0 success, 1 rejected, 2 invalid usage, 3 not found, 4 denied, 5 no response, 6 conflict, 7 problems found,
8 partly done.
"""


def _select_cluster(
    profile: Annotated[
        str | None, Option("--profile", help="A saved cluster; see `profile list`.", show_default="SPRAWL_PROFILE")
    ] = None,
    command_config: Annotated[
        Path | None,
        Option("--command-config", help="Settings of a Java client: `bootstrap.servers`, `sasl.*`, `ssl.*`."),
    ] = None,
) -> None:
    remember(profile, command_config)


app = Root(
    "sprawl-admin",
    COMMANDS,
    added_verbs=[verbs for manifest in INSTALLED_FEATURES for verbs in manifest.verbs.items()],
    version=f"sprawl-admin {__version__}",
    help="Manage a Sprawl cluster. Most commands also work with Apache Kafka.",
    epilog=_EPILOG,
    callback=_select_cluster,
    params=parameters_of(_select_cluster),
)
