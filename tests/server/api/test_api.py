"""The HTTP API of a real node."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Any

import pytest
from openapi_spec_validator import validate

from sprawl import __version__
from sprawl.admin.session import Session, Target
from sprawl.base.contract.diagnosis import (
    WHOLE_CLUSTER,
)
from sprawl.base.reporting.http import HttpRequest
from sprawl.base.security.access import Principal
from sprawl.operations.doctor.checks import CHECKS, NOT_QUICK
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.groups.groups import list_members
from sprawl.operations.records import record_writing
from sprawl.server.api.front import HttpFront
from sprawl.server.api.service import ApiService
from sprawl_protocol.keys import murmur2
from sprawl_protocol.messages import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    ShareFetchRequest,
    ShareFetchResponse,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    SyncGroupRequest,
    SyncGroupResponse,
)
from sprawl_protocol.messages.share_groups import ShareFetchRequestFetchPartition, ShareFetchRequestFetchTopic
from sprawl_protocol.messages.streams_groups import Subtopology, Topology
from tests.node.alerts.staged import alert_of
from tests.server.api.asked import asked


@pytest.mark.long
async def test_the_document_is_openapi_and_names_every_operation(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        told = await api.get("/v1/openapi.json")
        validate(told)
        ids = [each["operationId"] for path in told["paths"].values() for each in path.values()]
        assert len(ids) == len(set(ids)) == len(api.operations)


async def test_keys_of_new_records_are_hashed_in_a_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hashing = []

    def partition_of(key: bytes, count: int) -> int:
        hashing.append(threading.current_thread())
        return len(key) % count

    monkeypatch.setattr(record_writing, "partition_of", partition_of)
    async with asked(tmp_path) as api:
        await api.ask("POST", "/v1/topics", {"name": "orders"})
        path, record = "/v1/topics/orders/records", {"key": "k", "value": "v"}
        assert await api.ask("POST", path, {"records": [record]}) == (200, [{"partition": 0, "offset": 0}])
        assert hashing
        assert threading.current_thread() not in hashing
        status, problem = await api.ask("POST", path, {"records": [{**record, "partition": 9}]})
        assert (status, problem["error"]) == (404, "UNKNOWN_TOPIC_OR_PARTITION")
        assert problem["detail"] == "orders has no partition 9; the last one is 0"


async def test_before_its_first_group_a_cluster_says_that_there_is_none(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        for path in ("", "/lag", "/deliveries", "/rebalances"):
            assert (await api.ask("GET", f"/v1/groups/mails{path}"))[0] == 404, path
        assert (await api.ask("DELETE", "/v1/groups/mails"))[0] == 404


async def test_a_topic_from_its_making_to_its_end(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        wanted = {"name": "orders", "partitions": 2, "configs": {"retention.ms": "1000"}}
        status, made = await api.ask("POST", "/v1/topics", wanted)
        assert (status, made["partitions"], made["replicas"]) == (201, 2, 1)
        assert await api.ask("POST", "/v1/topics", {"name": "orders"}) == (
            409,
            {
                "type": "urn:kafka:error:TOPIC_ALREADY_EXISTS",
                "title": "Conflict",
                "status": 409,
                "detail": "Topic 'orders' already exists.",
                "instance": "/v1/topics",
                "error": "TOPIC_ALREADY_EXISTS",
            },
        )
        assert [each["name"] for each in await api.get("/v1/topics")] == ["orders"]
        assert (await api.ask("POST", "/v1/topics/orders/partitions", {"count": 1_000_000}))[0] == 422
        status, grown = await api.ask("POST", "/v1/topics/orders/partitions", {"count": 3})
        assert (status, grown["partitions"]) == (200, 3)
        await api.world.produce("orders", 5, partition=1)
        partitions = await api.get("/v1/topics/orders/partitions")
        assert [each["next_offset"] for each in partitions] == [0, 5, 0]
        assert partitions[0]["leader"] == 1
        configs = {each["name"]: each for each in await api.get("/v1/topics/orders/configs")}
        assert configs["retention.ms"] | {"read_only": None} == {
            "name": "retention.ms",
            "value": "1000",
            "source": "topic",
            "read_only": None,
            "sensitive": False,
        }
        changes = {"retention.ms": None, "segment.bytes": "2000000"}
        assert await api.ask("PATCH", "/v1/topics/orders/configs", changes) == (204, None)
        configs = {each["name"]: each for each in await api.get("/v1/topics/orders/configs")}
        assert (configs["retention.ms"]["source"], configs["segment.bytes"]["value"]) == ("default", "2000000")
        assert await api.ask("DELETE", "/v1/topics/orders") == (204, None)
        for path in ("/v1/topics/orders", "/v1/topics/orders/partitions", "/v1/topics/orders/configs"):
            status, problem = await api.ask("GET", path)
            assert (status, problem["error"]) == (404, "UNKNOWN_TOPIC_OR_PARTITION")


async def test_records_are_read_as_they_were_given(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        given: list[dict[str, Any]] = [
            {"key": "a", "value": "text", "headers": [{"name": "h", "value": None}], "timestamp": 5},
            {"key": None, "value": {"base64": "/+8="}, "headers": [], "timestamp": 6},
            {"key": None, "value": None, "headers": [], "timestamp": 7},
        ]
        status, placed = await api.ask("POST", "/v1/topics/orders/records", {"records": given})
        assert (status, placed) == (200, [{"partition": 0, "offset": at} for at in range(3)])
        read = await api.get("/v1/topics/orders/partitions/0/records")
        assert read["records"] == [{"offset": at, **record} for at, record in enumerate(given)]
        assert (read["next_offset"], read["end_offset"]) == (3, 3)
        some = await api.get("/v1/topics/orders/partitions/0/records?offset=1&limit=1")
        assert ([each["offset"] for each in some["records"]], some["next_offset"]) == ([1], 2)
        await api.ask("POST", "/v1/topics/orders/records", {"records": [{"value": {"json": {"n": "ö\ud83d"}}}]})
        last = await api.get("/v1/topics/orders/partitions/0/records?offset=3")
        assert last["records"][0]["value"] == '{"n":"ö\\ud83d"}'
        for value in (float("nan"), float("inf")):
            status, problem = await api.ask(
                "POST", "/v1/topics/orders/records", {"records": [{"value": {"json": value}}]}
            )
            assert (status, "NaN or infinity" in problem["detail"]) == (400, True)
        late = {"records": [{"value": "x", "timestamp": 2**63}]}
        assert (await api.ask("POST", "/v1/topics/orders/records", late))[0] == 400
        assert not (await api.get("/v1/topics/orders/partitions/0/records?offset=latest"))["records"]


async def test_records_go_where_their_keys_belong(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=4)
        records = [{"key": "a", "value": "1"}, {"value": "2", "partition": 3}, {"key": "a", "value": "3"}]
        _, placed = await api.ask("POST", "/v1/topics/orders/records", {"records": records})
        home = (murmur2(b"a") & 0x7FFFFFFF) % 4
        offsets = (1, 0, 2) if home == 3 else (0, 0, 1)
        assert [(each["partition"], each["offset"]) for each in placed][1] == (3, 1 if home == 3 else 0)
        assert [each["partition"] for each in placed] == [home, 3, home]
        assert len({(each["partition"], each["offset"]) for each in placed}) == len(offsets)


@pytest.mark.parametrize(
    ("key", "hashed"), [(b"21", -973932308), (b"foobar", -790332482), (b"a-little-bit-long-string", -985981536)]
)
def test_keys_are_hashed_as_kafka_does(key: bytes, hashed: int) -> None:
    """The values are those of Kafka's own test, UtilsTest.testMurmur2."""
    assert murmur2(key) == hashed % 2**32


async def test_a_reader_waits_for_a_record(tmp_path: Path) -> None:
    import asyncio

    async with asked(tmp_path) as api:
        await api.world.create("orders")
        reading = asyncio.create_task(api.get("/v1/topics/orders/partitions/0/records?wait_ms=30000"))
        while not any(each.watchers for each in api.world.built[0].records.partitions):
            await asyncio.sleep(0.01)
        await api.world.produce("orders", 1)
        async with asyncio.timeout(20):
            assert len((await reading)["records"]) == 1


async def test_groups_and_their_lag(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await api.world.produce("orders", 7)
        await api.world.coordinated("billing")
        await api.world.commit("billing", "orders", 3)
        [group] = await api.get("/v1/groups")
        assert (group["id"], group["state"]) == ("billing", "Empty")
        assert (await api.get("/v1/groups/billing"))["members"] == []
        [lag] = await api.get("/v1/groups/billing/lag")
        assert (lag["committed_offset"], lag["next_offset"], lag["lag"], lag["lag_seconds"]) == (3, 7, 4, None)
        await api.world.watch.measure()
        [lag] = await api.get("/v1/groups/billing/lag")
        assert lag["lag_seconds"] >= 0

        async def sought(**given: Any) -> tuple[int, Any]:
            status, answer = await api.ask("POST", "/v1/groups/billing/seek", given)
            return status, [each["new_offset"] for each in answer] if status == 200 else answer["error"]

        assert await sought(to="earliest", plan=True) == (200, [0])
        assert (await api.get("/v1/groups/billing/lag"))[0]["committed_offset"] == 3
        assert await sought(to="time", time=1, topic="orders") == (200, [0])
        assert (await api.get("/v1/groups/billing/lag"))[0]["committed_offset"] == 0
        assert await sought(to="time", time=2_000_000_000_000) == (200, [7])
        assert (await api.get("/v1/groups/billing/lag"))[0]["lag"] == 0
        assert await sought(to="latest", time=5) == (400, "INVALID_REQUEST")
        assert (await api.ask("POST", "/v1/groups/billing/seek", {"to": "latest", "topic": "mails"}))[0] == 404
        assert await api.ask("DELETE", "/v1/groups/billing") == (204, None)
        for method, path in (
            ("GET", "/v1/groups/billing"),
            ("GET", "/v1/groups/billing/lag"),
            ("DELETE", "/v1/groups/billing"),
        ):
            status, problem = await api.ask(method, path)
            assert (status, problem["error"]) == (404, "GROUP_ID_NOT_FOUND"), path
        join = ConsumerGroupHeartbeatRequest(
            group_id="billing",
            member_id="m",
            rebalance_timeout_ms=10_000,
            subscribed_topic_names=["orders"],
            topic_partitions=[],
        )
        assert not (await api.world.client.request(join, expect=ConsumerGroupHeartbeatResponse)).error_code
        described = await api.get("/v1/groups/billing")
        assert (described["state"], described["assignor"]) == ("Stable", "uniform")
        assert [each["assigned"] for each in described["members"]] == [[{"topic": "orders", "partitions": [0]}]]
        assert (await api.ask("POST", "/v1/groups/billing/seek", {"to": "earliest"}))[0] == 404, "nothing committed"


async def test_share_groups_and_their_lag(tmp_path: Path) -> None:
    async with asked(tmp_path, share_coordinator_state_topic_num_partitions="1") as api:
        await api.world.create("orders")
        await api.world.produce("orders", 7)
        await api.world.coordinated("mails")
        place = AlterShareGroupOffsetsRequestPartition(partition_index=0, start_offset=3)
        topic = AlterShareGroupOffsetsRequestTopic(topic_name="orders", partitions=[place])
        set_offsets = AlterShareGroupOffsetsRequest(group_id="mails", topics=[topic])
        answer = await api.world.client.request(set_offsets, expect=AlterShareGroupOffsetsResponse)
        assert answer.responses[0].partitions[0].error_code == 0, answer
        await api.world.watch.measure()
        [lag] = await api.get("/v1/groups/mails/lag")
        assert (lag["committed_offset"], lag["next_offset"], lag["lag"]) == (3, 7, 4)
        assert lag["lag_seconds"] >= 0
        measured = api.world.values()
        assert measured['kafka_consumergroup_lag{consumergroup="mails",topic="orders",partition="0"}'] == 4
        status, moved = await api.ask("POST", "/v1/groups/mails/seek", {"to": "latest"})
        assert (status, moved[0]["committed_offset"], moved[0]["new_offset"]) == (200, 3, 7)
        assert (await api.get("/v1/groups/mails/lag"))[0]["lag"] == 0
        assert (await api.ask("POST", "/v1/groups/mails/seek", {"to": "earliest"}))[0] == 200
        described = await api.get("/v1/groups/mails")
        assert (described["state"], described["protocol_type"], described["members"]) == ("Empty", "share", [])

        assert await api.get("/v1/groups/mails/deliveries") == []
        topic_id = api.world.built[0].image().topics["orders"].id
        asked_for = ShareFetchRequestFetchTopic(topic_id=topic_id, partitions=[ShareFetchRequestFetchPartition()])
        fetch = ShareFetchRequest(group_id="mails", member_id="m", max_bytes=1 << 20, max_records=9, topics=[asked_for])
        assert (await api.world.client.request(fetch, expect=ShareFetchResponse)).error_code == 0
        [delivered] = await api.get("/v1/groups/mails/deliveries")
        assert (delivered["topic"], delivered["locked"]) == ("orders", 7)
        assert delivered["deliveries"] == [{"count": 1, "records": 7}]
        assert delivered["oldest_lock_seconds"] >= 0
        assert api.world.values()['sprawl_sharegroup_records{consumergroup="mails",deliveries="1"}'] == 7
        assert await api.get("/v1/groups/mails/waiting?limit=5") == [], "the group has no order by key"


async def test_streams_groups_name_the_partitions_of_their_tasks(tmp_path: Path) -> None:
    async with asked(tmp_path, group_streams_initial_rebalance_delay_ms="0") as api:
        await api.world.create("orders", 2)
        await api.world.create("rates", 1)
        await api.world.coordinated("app")
        joining = StreamsGroupHeartbeatRequest(
            group_id="app",
            member_id="m",
            rebalance_timeout_ms=10_000,
            topology=Topology(subtopologies=[Subtopology(subtopology_id="0", source_topics=["orders", "rates"])]),
            active_tasks=[],
            standby_tasks=[],
            warmup_tasks=[],
        )
        assert not (await api.world.client.request(joining, expect=StreamsGroupHeartbeatResponse)).error_code
        described = await api.get("/v1/groups/app")
        assert (described["type"], described["state"], described["assignor"]) == ("streams", "Stable", "sticky")
        [member] = described["members"]
        read = [{"topic": "orders", "partitions": [0, 1]}, {"topic": "rates", "partitions": [0]}]
        assert member["assigned"] == read
        session = Session(api.world.client, Target((), 60.0), api.world.runtime)
        assert (await list_members(session, "app"))[0].partitions == ["orders-0", "orders-1", "rates-0"]
        with pytest.raises(ClusterRefusedError, match="no share group app: it is a streams group"):
            await list_members(session, "app", share=True)
        await session.close()


async def test_the_last_rebalances_of_a_group(tmp_path: Path) -> None:
    async with asked(tmp_path, group_initial_rebalance_delay_ms="0") as api:
        await api.world.coordinated("billing")
        ranges = JoinGroupRequestProtocol(name="range", metadata=b"")
        join = JoinGroupRequest(
            group_id="billing",
            session_timeout_ms=10_000,
            rebalance_timeout_ms=10_000,
            protocol_type="consumer",
            protocols=[ranges],
        )
        joined = await api.world.client.request(join, expect=JoinGroupResponse, version=3)
        [rebalance] = await api.get("/v1/groups/billing/rebalances")
        assert (rebalance["id"], rebalance["outcome"], rebalance["took_ms"]) == (1, "under way", None)
        assert [who["id"] for who in rebalance["who_joined"]] == [joined.member_id]
        sync = SyncGroupRequest(group_id="billing", generation_id=1, member_id=joined.member_id)
        await api.world.client.request(sync, expect=SyncGroupResponse, version=3)
        [rebalance] = await api.get("/v1/groups/billing/rebalances")
        assert (rebalance["outcome"], rebalance["members"], rebalance["joined"]) == ("done", 1, 1)
        assert rebalance["took_ms"] >= 0
        status, problem = await api.ask("GET", "/v1/groups/nobody/rebalances")
        assert (status, problem["error"]) == (404, "GROUP_ID_NOT_FOUND")


async def test_the_cluster_and_its_brokers(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=2)
        cluster = await api.get("/v1/cluster")
        assert (cluster["controller"], cluster["brokers"], cluster["leaderless_partitions"]) == (1, 1, 0)
        assert cluster["topics"] - cluster["internal_topics"] == 1
        assert cluster["partitions"] - cluster["internal_partitions"] == 2
        [broker] = await api.get("/v1/brokers")
        assert (broker["id"], broker["controller"], broker["state"]) == (1, True, "active")
        assert broker["leaders"] >= 2
        assert broker["version"] == __version__
        assert await api.get("/v1/brokers/1") == broker
        assert (await api.ask("GET", "/v1/brokers/9"))[0] == 404
        assert (await api.ask("GET", "/v1/brokers/9/configs"))[0] == 404
        assert any(each["name"] == "num.partitions" for each in await api.get("/v1/brokers/1/configs"))
        assert isinstance(await api.get("/v1/events"), list)


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "target", "body", "status", "detail"),
    [
        ("GET", "/v1/nothing", None, 404, "no such path"),
        ("GET", "/v1/topics//configs", None, 404, "no such path"),
        ("GET", "/v1/topics/orders/configs/more", None, 404, "no such path"),
        ("PUT", "/v1/topics", None, 405, "use GET, POST"),
        ("POST", "/v1/topics", {"name": "x", "colour": "red"}, 400, "unknown field 'colour'"),
        ("POST", "/v1/topics", {}, 400, "must have 'name'"),
        ("POST", "/v1/topics", {"name": "x", "partitions": True}, 400, "partitions must be an integer"),
        ("POST", "/v1/topics", {"name": "no spaces"}, 400, ""),
        ("POST", "/v1/topics", {"name": "x", "replicas": 7}, 400, ""),
        ("POST", "/v1/topics", {"name": "x", "replication_factor": 1}, 400, "replication_factor"),
        ("POST", "/v1/topics", {"name": "x", "configs": {"retention.ms": "soon"}}, 400, "retention.ms"),
        ("POST", "/v1/topics/orders/records", {"records": []}, 400, "at least 1 items"),
        ("POST", "/v1/topics/orders/records", {"records": [{"value": {"base64": "!"}}]}, 400, "no base64"),
        ("POST", "/v1/topics/orders/records", {"records": [{"value": 5}]}, 400, "must be a string or"),
        ("POST", "/v1/topics/orders/records", {"records": [{"value": "\ud800"}]}, 400, "surrogate"),
        ("POST", "/v1/topics/gone/records", {"records": [{"value": "x"}]}, 404, "gone"),
        ("GET", "/v1/topics/orders/partitions/7/records", None, 404, "no partition 7"),
        ("GET", "/v1/topics/orders/partitions/x/records", None, 400, "whole number"),
        ("GET", "/v1/topics/orders/partitions/0/records?offset=soon", None, 400, "offset"),
        ("GET", "/v1/topics/orders/partitions/0/records?offset=99", None, 416, "offset 99"),
        ("GET", "/v1/topics/orders/partitions/0/records?limit=0", None, 400, "at least 1"),
        ("GET", "/v1/topics?colour=red", None, 400, "unknown parameter 'colour'"),
    ],
)
async def test_http_api_answers_bad_request_with_status_and_detail(
    tmp_path: Path, method: str, target: str, body: Any, status: int, detail: str
) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        told, problem = await api.ask(method, target, body)
        assert (told, problem["status"]) == (status, status), problem
        assert detail in problem["detail"]


async def test_pages_of_other_sites_cannot_ask(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        form = await api.ask("POST", "/v1/topics", raw=b'{"name": "x"}', content_type="text/plain")
        assert form[0] == 415
        evil = {"host": "evil.example:9644", "connection": "keep-alive"}
        assert (await api.ask("GET", "/v1/topics", **evil))[0] == 421
        assert (await api.ask("GET", "/v1/topics", host="[::1]:9644"))[0] == 200
        assert (await api.ask("POST", "/v1/topics", raw=b"[" * 100_000, content_type="application/json"))[0] == 400


async def test_a_node_that_starts_says_so() -> None:
    page = await HttpFront(ApiService(__version__), local=False).answer(HttpRequest("GET", "/v1/topics"))
    assert (page.status, dict(page.headers)["Retry-After"]) == (503, "1")


async def test_alerts_are_listed(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        assert await api.get("/v1/alerts") == []
        await api.world.watch.measure()
        api.world.watch.alerts.evaluate(0.0, [(alert_of("SprawlPartitionsLeaderless", WHOLE_CLUSTER, value=2), 0)])
        api.world.built[0].diagnosis.alerts = api.world.watch.alerts.firing
        for of in ("node", "cluster"):
            [alert] = await api.get(f"/v1/alerts?of={of}")
            assert (alert["name"], alert["severity"], alert["value"]) == ("SprawlPartitionsLeaderless", "critical", 2)
            assert alert["node"] == 1
        found = api.world.values()
        assert found['sprawl_alerts_firing{alertname="SprawlPartitionsLeaderless",severity="critical"}'] == 1


async def test_the_doctor_examines_the_cluster_as_its_caller(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        unclean = {"unclean.leader.election.enable": "true"}
        assert (await api.ask("POST", "/v1/topics", {"name": "risky", "configs": unclean}))[0] == 201
        findings = await api.get("/v1/doctor")
        [advice] = [each for each in findings if each["subject"] == "risky"]
        assert advice["message"].startswith("unclean.leader.election.enable=true")
        assert {each["check"] for each in findings} == {*CHECKS} - {"backup"}
        assert not [each for each in findings if each["level"] == "unknown"], "everything is served"
        quick = await api.get("/v1/doctor?checks=quick")
        assert quick == [each for each in findings if each["check"] not in NOT_QUICK]
        status, _ = await api.ask("GET", "/v1/doctor?max_lag=-1")
        assert status == 400


async def test_the_doctor_names_no_topic_that_its_caller_may_not_describe(tmp_path: Path) -> None:
    async def identify(_: HttpRequest) -> Principal:
        return Principal("User", "ann")

    own = {"authorizer_class_name": "StandardAuthorizer", "super_users": "User:ANONYMOUS"}
    rule = {"pattern": "literal", "principal": "User:ann", "host": "*", "permission": "allow"}
    async with asked(tmp_path, **own) as api:
        for name in ("seen", "hidden"):
            unclean = {"unclean.leader.election.enable": "true"}
            assert (await api.ask("POST", "/v1/topics", {"name": name, "configs": unclean}))[0] == 201
        for kind, resource, operation in (
            ("cluster", "kafka-cluster", "describe"),
            ("topic", "seen", "describe"),
            ("topic", "*", "describe-configs"),
        ):
            entry = {**rule, "resource_type": kind, "resource": resource, "operation": operation}
            assert (await api.ask("POST", "/v1/acls", entry))[0] == 201
        service = ApiService(__version__, identify=identify)
        service.set_operations(api.operations)
        api.service = HttpFront(service, local=True)
        subjects = {each["subject"] for each in await api.get("/v1/doctor?checks=quick")}
        assert "seen" in subjects
        assert "hidden" not in subjects


async def test_a_node_describes_itself_and_its_log(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        node = await api.get("/v1/node")
        assert (node["id"], node["version"]) == (1, __version__)
        assert isinstance(await api.get("/v1/node/log"), list)
