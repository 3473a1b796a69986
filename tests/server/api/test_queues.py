"""Workers receive the records of a share group over HTTP, and acknowledge them by receipts."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.broker.share.receipts import Receipt, ReceiptSigner
from sprawl_protocol.primitives import NO_ID
from tests.server.api.asked import RESTRICTED
from tests.server.api.queues import ACKNOWLEDGE, LONG_MS, RECEIVE, acknowledge, produce, queue, receive


async def test_keys_keep_their_order_and_a_waiting_worker_gets_the_next_record(tmp_path: Path) -> None:
    async with queue(tmp_path) as api:
        await produce(api, "abac", headers=[{"name": "trace", "value": "7"}])
        first = await receive(api, max=2)
        assert list(first) == ["a0", "b1"]
        expected = {"topic": "orders", "partition": 0, "offset": 1, "key": "b", "delivery_count": 1}
        assert first["b1"].items() >= {**expected, "headers": [{"name": "trace", "value": "7"}]}.items()
        assert list(await receive(api)) == ["c3"]
        waiting = asyncio.create_task(receive(api, wait_ms=LONG_MS))
        assert await acknowledge(api, accept=[first["a0"]], renew=[first["b1"]]) == (200, {"acknowledged": 2})
        assert list(await waiting) == ["a2"]
        assert (await acknowledge(api, release=[first["b1"]]))[0] == 200
        assert (await receive(api))["b1"]["delivery_count"] == 2


@pytest.mark.parametrize("order", ["off", "strict"])
async def test_a_late_receipt_is_refused_and_the_others_count(tmp_path: Path, order: str) -> None:
    async with queue(tmp_path, {"share.record.lock.duration.ms": "1000", "share.key.order.mode": order}) as api:
        await produce(api, "a")
        late = await receive(api)
        await api.ask("PATCH", "/v1/groups/invoices/configs", {"share.record.lock.duration.ms": "60000"})
        again = await receive(api, wait_ms=LONG_MS)
        await produce(api, "bc")
        others = await receive(api)
        assert (await acknowledge(api, accept=[others["b0"]]))[0] == 200
        status, problem = await acknowledge(api, accept=[late["a0"], *others.values()])
        assert (status, problem["error"]) == (409, "INVALID_RECORD_STATE")
        assert [row["receipt"] for row in problem["refused"]] == [late["a0"]["receipt"], others["b0"]["receipt"]]
        assert "offset 0 is acquired by another member" in problem["refused"][0]["detail"]
        assert (await acknowledge(api, accept=[again["a0"]]))[0] == 200
        assert api.world.built[0].shares.partitions.of_group("invoices")[0].records.start_offset == 3


async def test_in_batches_only_the_records_behind_a_released_one_are_refused(tmp_path: Path) -> None:
    async with queue(tmp_path, {"share.key.order.mode": "batch"}) as api:
        await produce(api, "aab")
        records = await receive(api)
        _, problem = await acknowledge(api, release=[records["a0"]], accept=[records["a1"], records["b2"]])
        assert [row["receipt"] for row in problem["refused"]] == [records["a1"]["receipt"]]
        assert list(await receive(api)) == ["a0"]


def test_a_receipt_fits_only_its_cluster_and_group_and_cannot_be_changed() -> None:
    signer = ReceiptSigner(ClusterSecrets(b"secret"), "invoices")
    receipt = Receipt(NO_ID, 3, 2**40, b"m" * 12)
    text = signer.sign(receipt)
    assert signer.read(text) == receipt
    assert (
        ReceiptSigner(ClusterSecrets(b"secret"), "mails").read(text)
        is ReceiptSigner(ClusterSecrets(b"other"), "invoices").read(text)
        is None
    )
    changed = [text[:at] + ("B" if sign == "A" else "A") + text[at + 1 :] for at, sign in enumerate(text)]
    assert not any(map(signer.read, [*changed, "", text[:-1], f"{text}\n", "ü" * len(text)]))


async def test_wrong_requests_say_what_is_wrong(tmp_path: Path) -> None:
    async with queue(tmp_path) as api:
        status, problem = await api.ask("POST", ACKNOWLEDGE, {"accept": ["made up"]})
        assert (status, "the receipt was not issued by this cluster" in problem["detail"]) == (400, True)
        assert (await api.ask("POST", ACKNOWLEDGE, {"accept": ["x"], "reject": ["x"]}))[0] == 400
        assert (await api.ask("POST", RECEIVE, {"topics": ["nowhere"]}))[0] == 404
        assert (await api.ask("POST", "/v1/groups/sprawl-delays-x/receive", {"topics": ["orders"]}))[0] in (400, 403)
        await api.world.coordinated("billing")
        await api.world.commit("billing", "orders", 0)
        status, problem = await api.ask("POST", "/v1/groups/billing/receive", {"topics": ["orders"]})
        assert (status, "share group" in problem["detail"]) == (404, True)


async def test_curl_needs_no_content_type_but_a_browser_does(tmp_path: Path) -> None:
    async with queue(tmp_path) as api:
        form = {"raw": b'{"topics": ["orders"]}', "content_type": "application/x-www-form-urlencoded"}
        assert (await api.ask("POST", RECEIVE, **form))[0] == 200
        assert (await api.ask("POST", RECEIVE, **form, origin="http://localhost:9644"))[0] == 415


async def test_rights_are_checked_for_each_request(tmp_path: Path) -> None:
    async with queue(tmp_path, **RESTRICTED) as api:
        await produce(api, "ab")
        records = await receive(api, max=1)
        await api.allow("User:ANONYMOUS", "orders", "describe")
        assert (await api.ask("POST", RECEIVE, {"topics": ["orders"]}))[0] == 403
        assert (await acknowledge(api, accept=[records["a0"]]))[0] == 403
        await api.allow("User:ANONYMOUS", "orders", "read")
        assert (await acknowledge(api, accept=[records["a0"]]))[0] == 200


async def test_masks_hide_fields_and_schemas_decode_values(tmp_path: Path) -> None:
    async with queue(tmp_path, **RESTRICTED, sprawl_masked_fields="orders:value.card") as api:
        fields = [{"name": "card", "type": "string"}, {"name": "books", "type": "int"}]
        schema = await api.register("orders-value", {"type": "record", "name": "Order", "fields": fields})
        await produce(api, "a", value={"schema": str(schema), "text": '{"card": "4111", "books": 2}'})
        await produce(api, "b", value={"schema": str(schema), "text": '{"card": "4111", "books": 3}'})
        _, answer = await api.ask("POST", RECEIVE, {"topics": ["orders"], "max": 1})
        assert json.loads(answer["records"][0]["decoded"]["value"]["json"]) == {"card": "4111", "books": 2}
        await api.allow("User:ANONYMOUS", "orders", "read")
        _, answer = await api.ask("POST", RECEIVE, {"topics": ["orders"]})
        (masked,) = answer["records"]
        assert (masked["masked"], json.loads(masked["value"])["books"]) == (True, 3)
        assert "4111" not in masked["value"]


async def test_the_quota_of_consumers_applies(tmp_path: Path) -> None:
    async with queue(tmp_path) as api:
        quota = {"entity": {"client-id": "http"}, "limits": {"consumer_byte_rate": 100}}
        status, answer = await api.ask("POST", "/v1/quotas", quota)
        assert status < 300, answer
        await produce(api, "a", value="x" * 100_000)
        assert len(await receive(api)) == 1
        status, problem = await api.ask("POST", RECEIVE, {"topics": ["orders"]})
        assert (status, problem["error"]) == (429, "THROTTLING_QUOTA_EXCEEDED")


async def test_the_quota_of_request_time_refuses_to_receive_but_takes_acknowledgements(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sprawl.server.api.queues.MAX_REQUEST_TIME", 0.01)
    async with queue(tmp_path) as api:
        await produce(api, "a")
        records = await receive(api)
        quota = {"entity": {"client-id": "http"}, "limits": {"request_percentage": 0.000001}}
        status, answer = await api.ask("POST", "/v1/quotas", quota)
        assert status < 300, answer
        assert (await acknowledge(api, renew=list(records.values())))[0] == 200
        status, problem = await api.ask("POST", RECEIVE, {"topics": ["orders"]})
        assert (status, problem["error"]) == (429, "THROTTLING_QUOTA_EXCEEDED")
        assert "request_percentage" in problem["detail"]
        assert (await acknowledge(api, accept=list(records.values())))[0] == 200


async def test_markers_of_transactions_are_no_records(tmp_path: Path) -> None:
    async with queue(tmp_path, {"share.key.order.mode": "off"}) as api:
        await api.ask("POST", "/v1/topics", {"name": "later", "configs": {"sprawl.deliver.to": "orders"}})
        for key in "ab":
            await produce(api, key, "later", headers=[{"name": "deliverAfter", "value": "0"}])
            records = await receive(api, max=1, wait_ms=LONG_MS)
            assert list(records) == [f"{key}0"]
            assert (await acknowledge(api, accept=list(records.values())))[0] == 200
        assert api.world.built[0].shares.partitions.of_group("invoices")[0].records.start_offset >= 3


async def test_locks_outlast_the_member_and_a_reset_needs_its_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with queue(tmp_path) as api:
        await produce(api, "a")
        shares = api.world.built[0].shares
        monkeypatch.setattr("sprawl.server.api.queue_members.SESSIONLESS_SECONDS", 0.02)
        records = await receive(api)
        assert len((await api.get("/v1/groups/invoices"))["members"]) == 1
        monkeypatch.setattr("sprawl.server.api.queue_members._IDLE_SECONDS", 0)
        monkeypatch.setattr("sprawl.broker.share.share_partitions.SESSIONLESS_SECONDS", 0)
        while (await api.get("/v1/groups/invoices"))["members"]:
            await asyncio.sleep(0.02)
        shares.partitions.prepare_session("another group")
        assert await receive(api) == {}
        assert (await acknowledge(api, accept=[records["a0"]]))[0] == 200
        partition = (api.world.built[0].image().topics["orders"].id, 0)
        assert await shares.states.initialize("invoices", 1000, {partition: 0}) == {partition: None}
        assert list(await receive(api)) == ["a0"]


@pytest.mark.parametrize("copies", ["true", "false"])
async def test_a_rejected_record_goes_back_with_its_headers(tmp_path: Path, copies: str) -> None:
    letters = {"errors.deadletterqueue.topic.name": "dlq.orders", "errors.deadletterqueue.copy.record.enable": copies}
    async with queue(tmp_path, letters) as api:
        await api.ask(
            "POST", "/v1/topics", {"name": "dlq.orders", "configs": {"errors.deadletterqueue.group.enable": "true"}}
        )
        headers = [{"name": "trace", "value": "7"}]
        await produce(api, "a", headers=headers)
        assert (await acknowledge(api, reject=[(await receive(api))["a0"]]))[0] == 200
        assert (await api.get(f"/v1/topics/dlq.orders/partitions/0/records?wait_ms={LONG_MS}"))["records"]
        redrive = ("POST", "/v1/topics/dlq.orders/redrive", {"letters": [{"partition": 0, "offset": 0}]})
        row = {"id": "dlq.orders-0@0", "from": "orders-0@0", "into": "orders", "problem": None}
        progress = "/v1/topics/dlq.orders/redrive?group=invoices"
        assert await api.get(progress) == {"redriven": [], "pending": 1, "has_more": False}
        assert (await api.get("/v1/topics/dlq.orders/redrive?group=other"))["pending"] == 0
        assert await api.ask(*redrive) == (200, [row])
        sent = {"redriven": [{"partition": 0, "start": 0, "end": 1}], "pending": 0, "has_more": False}
        async with asyncio.timeout(60):
            while await api.get(progress) != sent:  # the transaction's marker follows its commit
                await asyncio.sleep(0.05)
        again = (await receive(api))["a0"]
        assert (again["offset"], again["headers"]) == (1, headers)

        assert await api.ask(*redrive) == (200, [row | {"problem": "it was already redriven"}])

        redrive[2]["again"] = True
        await api.world.delete("orders")
        await api.world.create("orders")
        if copies == "false":
            assert "no longer exists" in (await api.ask(*redrive))[1][0]["problem"]
            return
        await produce(api, "z")
        assert await api.ask(*redrive) == (200, [row])
        records = (await api.get("/v1/topics/orders/partitions/0/records"))["records"]
        assert [(record["value"], record["headers"]) for record in records] == [("z0", []), ("a0", headers)]


async def test_a_worker_chooses_the_retry_time_and_returns_a_record_without_an_attempt(tmp_path: Path) -> None:
    async with queue(tmp_path) as api:
        await produce(api, "abc")
        records = await receive(api)
        retries = [
            {"receipt": records["a0"]["receipt"], "delay_ms": 43_200_000},
            {"receipt": records["b1"]["receipt"], "count_attempt": False},
            {"receipt": records["c2"]["receipt"]},
        ]
        for wrong in ({"retry": retries * 2}, {"retry": [{**retries[0], "delay_ms": 43_200_001}]}):
            assert (await api.ask("POST", ACKNOWLEDGE, wrong))[0] == 400
        assert await api.ask("POST", ACKNOWLEDGE, {"retry": retries}) == (200, {"acknowledged": 3})
        assert {value: record["delivery_count"] for value, record in (await receive(api)).items()} == {"b1": 1, "c2": 2}


async def test_a_group_without_backoff_or_key_order_rejects_retries(tmp_path: Path) -> None:
    async with queue(tmp_path, {"share.key.order.mode": "off"}) as api:
        await produce(api, "a")
        (record,) = (await receive(api)).values()
        status, problem = await api.ask("POST", ACKNOWLEDGE, {"retry": [{"receipt": record["receipt"]}]})
        assert (status, problem["error"]) == (400, "INVALID_CONFIG")
        assert (await acknowledge(api, accept=[record]))[0] == 200
