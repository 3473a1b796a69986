"""Changes the clusters of a link, and verifies the link."""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec

from sprawl.base.contract.link_findings import FindingKind, LinkVerification
from sprawl.base.security.access import Operation, ResourceType
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.features.links.feature import LinksFeature
from sprawl_protocol import messages
from sprawl_protocol.messages import AclCreation, CreateAclsRequest
from tests.features.links.pair import Pair
from tools.simulate.clients import TOPIC, ClientLinks

WITH_ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}


def services_of(pair: Pair) -> Any:
    return pair.copy.up[0].node.services


async def verify(pair: Pair, order: str = "verify", **fields: Any) -> LinkVerification:
    calls = services_of(pair).metadata.calls
    call = calls.served[f"link-verify {order}"]
    query = call.parse_query(msgspec.to_builtins({"link_name": "source", **fields}))
    return await pair.copy.up[0].machine.run(calls.ask_controller(call, query))


async def mattering(pair: Pair, **fields: Any) -> list[str]:
    findings = (await verify(pair, **fields)).findings
    return [f"{finding.kind} {finding}" for finding in findings if finding.weight.matters]


async def alerts(pair: Pair, seconds: float = 45) -> list[FindingKind]:
    await asyncio.sleep(seconds)
    return [finding.kind for finding in services_of(pair).feature(LinksFeature).verifier.alerts()["source"]]


async def send(links: ClientLinks, request: Any) -> Any:
    return await (await links.any()).request(request)


async def deny(pair: Pair, kind: ResourceType, name: str, operation: Operation) -> None:
    entry = {"resource_type": kind, "resource_name": name, "principal": "User:ANONYMOUS", "host": "*"}
    entries = [(Operation.ALL, 3), (operation, 2)]
    creations = [
        AclCreation(operation=operation, permission_type=permission, **entry) for operation, permission in entries
    ]
    await send(pair.at_source, CreateAclsRequest(creations=creations))


async def set_setting(links: ClientLinks, kind: ConfigKind, resource: str, name: str, value: str | None) -> None:
    change = messages.IncrementalAlterConfigsRequestAlterableConfig(
        name=name, config_operation=int(value is None), value=value
    )
    altered = messages.IncrementalAlterConfigsRequestAlterConfigsResource(
        resource_type=kind, resource_name=resource, configs=[change]
    )
    answer = await send(links, messages.IncrementalAlterConfigsRequest(resources=[altered]))
    assert not answer.responses[0].error_code


async def create_topic(links: ClientLinks, name: str) -> None:
    topic = messages.CreatableTopic(name=name, num_partitions=1, replication_factor=1)
    assert not (await send(links, messages.CreateTopicsRequest(topics=[topic], timeout_ms=999))).topics[0].error_code


async def followed(pair: Pair, **settings: str) -> None:
    await pair.write(pair.at_source, 100)
    await pair.follow(**settings)
    await pair.until((0, 100))


class ShareGroup:
    def __init__(self, links: ClientLinks) -> None:
        self._links = links

    async def ask(self, request: Any) -> Any:
        await send(self._links, messages.FindCoordinatorRequest(coordinator_keys=["workers"]))
        await asyncio.sleep(0.1)
        return await send(self._links, request)

    async def seek(self, offset: int) -> None:
        partition = messages.AlterShareGroupOffsetsRequestPartition(start_offset=offset)
        topic = messages.AlterShareGroupOffsetsRequestTopic(topic_name=TOPIC, partitions=[partition])
        while await self.start() != offset:
            await self.ask(messages.AlterShareGroupOffsetsRequest(group_id="workers", topics=[topic]))

    async def start(self) -> int | None:
        group = messages.DescribeShareGroupOffsetsRequestGroup(group_id="workers", topics=None)
        answer = await self.ask(messages.DescribeShareGroupOffsetsRequest(groups=[group]))
        return next((topic.partitions[0].start_offset for topic in answer.groups[0].topics), None)
