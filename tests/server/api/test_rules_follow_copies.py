"""The ACLs, masks and purges of a topic also cover the copies that Sprawl makes of its records."""

import json

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.contract.stored_keys import CopyKind
from sprawl.base.security.access import ANONYMOUS, Operation, Principal, topic
from sprawl.base.security.acl import AccessQuestion
from sprawl.cluster.metadata.own_settings import OwnTopicSettings
from sprawl.cluster.metadata.topic_copies import copies_of
from sprawl.operations.access.acl_reasons import explain
from sprawl.operations.errors import CONFLICT
from sprawl.operations.http.asking import ClusterClient
from sprawl.operations.http.declarations import Caller
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.records.reading.producing import command, command_with_http, send
from tests.server.api.asked import RESTRICTED, asked

DELAYED = {"sprawl.deliver.to": "orders", "sprawl.deliver.after.ms": "3600000"}
QUEUE = {"errors.deadletterqueue.group.enable": "true"}
ADMIN = Caller(Principal("User", "admin"), "127.0.0.1")


async def create(api, name, configs):
    assert (await api.ask("POST", "/v1/topics", {"name": name, "configs": configs}))[0] == 201


async def post(api, name, value, **options):
    body = {"records": [{"value": {"json": value}}], **options}
    return (await api.ask("POST", f"/v1/topics/{name}/records", body))[0]


def test_copies_include_the_target_of_a_delayed_dead_letter_topic():
    settings = {"later": DELAYED, "dlq.a": QUEUE, "dlq.b": QUEUE | {"sprawl.deliver.to": "retries"}, "other": {}}
    copies = copies_of("orders", {name: OwnTopicSettings.parse(texts) for name, texts in settings.items()})
    assert {copy.kind for copy in copies} == set(CopyKind)
    assert [copy.topic for copy in copies if copy.topic != "orders"] == ["later", "dlq.a", "dlq.b", "retries"]


async def test_delay_topic_obeys_the_acls_of_its_target(tmp_path):
    async with asked(tmp_path, **RESTRICTED) as api:
        await create(api, "orders", {})
        await create(api, "dlq.later", DELAYED | QUEUE)
        assert await post(api, "dlq.later", 1) == 200
        assert (await api.ask("GET", "/v1/topics/dlq.later/partitions/0/records"))[0] == 200
        await api.allow("User:bo", "orders", "all")

        assert await post(api, "dlq.later", 2) == 403
        assert await post(api, "dlq.later", 2, validate_only=True) == 403
        data = PartitionProduceData(index=0, records=build_batch([Record(0, 1, None, b"v")]))
        request = ProduceRequest(acks=-1, topic_data=[TopicProduceData(name="dlq.later", partition_data=[data])])
        response = await api.world.client.request(request, version=9, expect=ProduceResponse)
        assert response.responses[0].partition_responses[0].error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        as_queue = {"errors.deadletterqueue.topic.name": "dlq.later"}
        assert (await api.ask("PATCH", "/v1/groups/g/configs", as_queue))[0] == 403
        assert (await api.ask("GET", "/v1/topics/dlq.later/partitions/0/records"))[0] == 403

        services, routes, listeners = api.world.built
        cluster = ClusterClient(services, routes, api.world.runtime, listeners.name).of(ADMIN)
        questions = [AccessQuestion(user, Operation.WRITE, topic("dlq.later")) for user in (str(ANONYMOUS), "User:bo")]
        denied, allowed = await explain(cluster, questions)
        assert (denied.allowed, allowed.allowed) == (False, True)
        assert denied.commands == ("acl create User:ANONYMOUS write --topic orders",)


async def test_mask_covers_the_delay_topic_and_both_rows_of_a_change_event(tmp_path):
    async with asked(tmp_path, **RESTRICTED, sprawl_masked_fields="orders:value.after.email") as api:
        await create(api, "orders", {})
        await create(api, "later", DELAYED)
        for name in ("orders", "later"):
            assert await post(api, name, {"op": "u", "before": {"email": "old"}, "after": {"email": "new"}}) == 200

        async def emails(name):
            [record] = (await api.get(f"/v1/topics/{name}/partitions/0/records"))["records"]
            return [json.loads(record["value"])[row]["email"] for row in ("before", "after")]

        assert await emails("later") == ["old", "new"], "this caller may alter the target"
        await api.allow("User:ANONYMOUS", "orders", "read")
        assert await emails("orders") == ["•••", "•••"]
        assert await emails("later") == ["•••", "•••"]
        _, answer = await api.ask("POST", "/v1/sql", {"query": "SELECT before.email, after.email FROM later"})
        assert answer["rows"] == [["•••", "•••"]]


async def test_mask_without_an_authorizer_is_rejected(tmp_path):
    mask = {"sprawl.masked.fields": "orders:key"}
    with pytest.raises(ConfigError, match="authorizer"):
        BrokerConfig.of(mask)
    async with asked(tmp_path) as api:
        status, problem = await api.ask("PATCH", "/v1/brokers/1/configs", mask)
        assert (status, "authorizer" in problem["detail"]) == (400, True)


async def test_purge_is_rejected_without_the_delay_topic_and_lists_dead_letter_topics(tmp_path):
    async with asked(tmp_path) as api:
        for name, configs in (("orders", {}), ("later", DELAYED), ("dlq.orders", QUEUE)):
            await create(api, name, configs)
        rejected = await command_with_http(api, "delete", "orders", "--purge", "--yes")
        assert (rejected.exit_code, "topic delete orders later --purge" in rejected.stderr) == (CONFLICT, True)
        await api.get("/v1/topics/orders")
        purged = await command_with_http(api, "delete", "orders", "later", "--purge", "--yes")
        assert (purged.exit_code, "dlq.orders" in purged.stderr) == (0, True)


async def test_adding_partitions_to_a_compacted_topic_with_records_requires_yes(tmp_path):
    async with asked(tmp_path) as api:
        await create(api, "t", {"cleanup.policy": "compact"})
        assert (await command(api, "alter", "t", "--partitions", "2")).exit_code == 0
        await send(api, "t", (b"k", b"v"))
        assert (await command(api, "alter", "t", "--partitions", "3")).exit_code == CONFLICT
        assert (await api.get("/v1/topics/t"))["partitions"] == 2
        assert (await command(api, "alter", "t", "--partitions", "3", "--yes")).exit_code == 0
