"""The state of a rotation of the cluster secret. Secrets appear only as fingerprints."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall, NoQuery


class NodeSecrets(Struct):
    node: int
    file: Annotated[str, "Path of the broker's file."]
    in_file: Annotated[list[str], "Fingerprints of the secrets in the broker's secret file, oldest first."]
    accepted: Annotated[
        list[str], "Fingerprints of the file's secrets, plus removed secrets that the cluster still needs."
    ]
    signing: Annotated[str, "The secret that the broker uses to authenticate, sign and encrypt."]
    sealing_links: Annotated[list[str], "The secrets that passwords of links are encrypted with."]
    problem: Annotated[str, "Reason why the broker currently cannot use its secret file; empty if it can."] = ""


class SecretRotation(Struct):
    nodes: list[NodeSecrets]
    silent: Annotated[list[int], "Registered brokers that are down or do not respond."]
    is_recent: Annotated[bool, "True if the cluster had several secrets within the last day."]


NODE_SECRETS: Final = NodeCall[NoQuery, NodeSecrets]("node-secrets", channel="secrets", needs_metadata=False)
SESSION_VOUCHERS: Final = NodeCall[NoQuery, list[str]]("session-vouchers", channel="secrets", needs_metadata=False)
"""Proves the signing secret for each connection with the calling broker."""
