"""docs/protocol.md: every API of Kafka's protocol, and in which versions a node serves it.

The APIs are those that `sprawl_protocol` declares; what is served, a node that is started for it says itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import KafkaClient, VersionRange
from sprawl.broker.handlers.api import Callers
from sprawl.node.services import APIS
from sprawl.testing import Cluster
from sprawl_protocol.api import ApiKey
from sprawl_protocol.message import Request
from sprawl_protocol.messages import REQUESTS

_INTRODUCTION: Final = """\
# The protocol

<!-- Written by `make docs` from the declarations in protocol/sprawl_protocol/messages/, and from what a node answers to
ApiVersions. Do not edit. -->

Sprawl implements the protocol of Apache Kafka 4.4. Clients discover the supported APIs and versions with ApiVersions,
so they can report an unsupported API without sending the request. As with Kafka 4, the Java client and librdkafka must
be version 2.1 or later. See the [tested clients](compatibility.md).

By default, clients can use **{served} of {all}** APIs. This count excludes GetTelemetrySubscriptions and PushTelemetry,
which are supported, but advertised only when the broker can export [client telemetry](monitoring.md#client-telemetry).

The table lists the versions that a broker accepts, followed by Kafka's where they differ. *Between nodes* marks APIs
that are restricted to the cluster's own brokers, and a dash marks those that are not advertised.

**Produce requires version 3 or later**, as in Kafka 4. ApiVersions also advertises versions 0 to 2, because librdkafka
requires the range to start at 0 (KAFKA-18659), but the broker rejects them.

"""


def page() -> str:
    served = announced()
    for_clients = [key for key in served if not _between_nodes(key)]
    parts = [_INTRODUCTION.format(served=len(for_clients), all=len(REQUESTS))]
    parts.append("| Key | API | Versions |\n| --- | --- | --- |\n")
    parts += [f"| {key} | {_name(api)} | {_served(key, served)} |\n" for key, api in sorted(REQUESTS.items())]
    return "".join(parts).rstrip() + "\n"


def announced() -> Mapping[int, VersionRange]:
    """Returns the versions that a node announces."""

    async def ask(host: str, port: int) -> Mapping[int, VersionRange]:
        client = KafkaClient(RealRuntime())
        await client.connect(host, port)
        await client.close()
        return client.versions

    with Cluster() as cluster:
        host, _, port = cluster.bootstrap_servers.partition(":")
        return asyncio.run(ask(host, int(port)))


def _name(api: type[Request]) -> str:
    return api.__name__.removesuffix("Request")


def _served(key: int, served: Mapping[int, VersionRange]) -> str:
    if _between_nodes(key):
        return "between nodes"
    if key not in served:
        return "-"
    api = REQUESTS[ApiKey(key)]
    lowest_accepted = max(served[key].lowest, api.MIN_VERSION)  # Produce advertises versions that it rejects
    versions, of_kafka = _range(lowest_accepted, served[key].highest), _declared(api)
    return versions if versions == of_kafka else f"{versions} (Kafka: {of_kafka})"


def _between_nodes(key: int) -> bool:
    declared = APIS.get(ApiKey(key))
    return declared is not None and declared.callers is Callers.NODES


def _declared(api: type[Request]) -> str:
    return _range(api.MIN_VERSION, api.MAX_VERSION)


def _range(lowest: int, highest: int) -> str:
    return f"{lowest}" if lowest == highest else f"{lowest} to {highest}"
