"""`gs://` and `az://`, with fake-gcs-server and Azurite in place of the clouds."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from azure.storage.blob import BlobServiceClient, ContainerClient, RetentionPolicy
from click.testing import CliRunner
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from compat_tests import brokers
from compat_tests.conftest import create_topic
from sprawl.admin import cli
from sprawl.base.runtime import Runtime
from sprawl.tiers.objects.errors import AccessDenied, Archived, NoSuchBucket, WrongCredentials
from sprawl.tiers.objects.opening import open_store, open_store_here
from sprawl.tiers.objects.probe import probe
from sprawl.tiers.objects.store import ObjectStore, Policy
from tests.base.runtime.conftest import RealPlace
from tests.tiers.objects.conftest import cloud_environment
from tests.tiers.objects.contract import PART, judge, judge_versions, pattern, pieces
from tools import emulators
from tools.harness.waiting import until

pytestmark = [
    pytest.mark.needs("go", "npm"),
    pytest.mark.skipif(brokers.is_kafka(), reason="Apache Kafka brings no object store"),
]

POLICY = Policy(part_bytes=PART, deadline=30.0)
EMULATORS = {"gs": emulators.fake_gcs, "az": emulators.azurite}


@pytest.fixture(scope="module", params=EMULATORS)
def emulator(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, str]]:
    """Yields the scheme and the endpoint."""
    try:
        with EMULATORS[request.param](tmp_path_factory.mktemp(request.param) / "emulator.log") as endpoint:
            yield request.param, endpoint
    except emulators.NoEmulatorError as problem:
        pytest.skip(str(problem))


@pytest.fixture
def url(emulator: tuple[str, str], bucket: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    """Creates a bucket, and sets the variables that lead to it."""
    scheme, endpoint = emulator
    cloud_environment(monkeypatch, endpoint, tmp_path)
    if scheme == "gs":
        body, headers = json.dumps({"name": bucket}).encode(), {"Content-Type": "application/json"}
        urlopen(Request(f"{endpoint}/storage/v1/b", body, headers)).close()
    else:
        with ContainerClient(
            endpoint, bucket, {"account_name": emulators.ACCOUNT, "account_key": emulators.KEY}
        ) as own:
            own.create_container()
    return f"{scheme}://{bucket}/some/prefix"


def test_the_contract_holds_and_the_probe_passes(url: str, real: RealPlace) -> None:
    async def run(runtime: Runtime) -> None:
        store = await open_store(url, runtime, POLICY)
        try:
            await judge(store)
            whole_parts = pattern(2 * PART)
            await store.put_stream("whole-parts", pieces(whole_parts))
            assert await store.get("whole-parts") == whole_parts
            await probe(store, "trial")
        finally:
            await store.close()

    real.run(run, seconds=110)


def first_list(url: str, real: RealPlace) -> None:
    async def run(runtime: Runtime) -> None:
        store = await open_store_here(url, runtime, Policy(deadline=5.0))
        try:
            await store.list(limit=1)
        finally:
            await store.close()

    real.run(run, seconds=60)


def test_missing_bucket_error_includes_the_bucket_name(url: str, bucket: str, real: RealPlace) -> None:
    with pytest.raises(NoSuchBucket, match=r"missing-bucket.*Create it"):
        first_list(url.replace(bucket, "missing-bucket"), real)


@pytest.mark.parametrize("emulator", ["az"], indirect=True)
def test_azure_accepts_a_connection_string_and_rejects_a_wrong_key(
    url: str, emulator: tuple[str, str], real: RealPlace, monkeypatch: pytest.MonkeyPatch
) -> None:
    connection = f"AccountName={emulators.ACCOUNT};BlobEndpoint={emulator[1]};AccountKey="
    monkeypatch.setenv("AZURE_STORAGE_KEY", "d3Jvbmc=")
    monkeypatch.setenv("AZURE_STORAGE_CONNECTION_STRING", connection + emulators.KEY)
    first_list(url, real)
    monkeypatch.delenv("AZURE_STORAGE_CONNECTION_STRING")
    with pytest.raises((WrongCredentials, AccessDenied), match="403"):
        first_list(url, real)


def write(bootstrap: str, topic: str, numbers: range) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    errors = []
    for number in numbers:
        producer.produce(topic, b'{"n": %d}' % number, partition=0, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0
    assert set(errors) == {None}


def read(bootstrap: str, topic: str, count: int) -> list[int]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "reader", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    try:
        return [json.loads(record.value())["n"] for record in consumer.consume(count, 60)]
    finally:
        consumer.close()


def admin(*words: str):
    done = CliRunner().invoke(cli.app, [*words, "-o", "json"])
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout)


def test_a_broker_without_a_volume_is_killed_and_starts_again_with_all_records(url: str, tmp_path: Path) -> None:
    """Its first records are in segments and in a table by then, and the last ones in the journal."""
    settings = {"sprawl.diskless.node": "true", "sprawl.tier.url": url, "sprawl.tier.backup.interval.ms": "500"}
    topic = {"diskless.segment.ms": "1000", "sprawl.table.mode": "json", "sprawl.table.target.lag.ms": "1000"}
    with brokers.server(tmp_path / "first", settings) as first:
        create_topic(AdminClient({"bootstrap.servers": first.bootstrap}), "orders", 1, topic)
        write(first.bootstrap, "orders", range(500))
        until(
            "a segment is uploaded", lambda: admin("tier", "verify", "--from", url, "--deep")["segments"], 60, pause=1
        )
        until("the table has the records", lambda: rows_in(table_of(first)) >= 500, 60, pause=0.2)
        write(first.bootstrap, "orders", range(500, 1000))
        first.kill()
    with brokers.server(tmp_path / "second", settings) as second:
        assert read(second.bootstrap, "orders", 1000) == list(range(1000))
        metadata = table_of(second)
        second.kill()
    assert metadata["location"].startswith(("gs://bucket-", "abfss://bucket-"))
    assert rows_in(metadata) >= 500
    plan = admin("cluster", "restore", "--from", url, "--data-dir", str(tmp_path / "restored"))
    assert [(row["next_offset"], row["missing"]) for row in plan["partitions"] if row["topic"] == "orders"] == [
        (1000, [])
    ]


def table_of(server) -> dict:
    """Returns the metadata of the table `orders`; nothing until the table exists."""
    try:
        with urlopen(f"http://127.0.0.1:{server.http_port}/iceberg/v1/namespaces/topics/tables/orders") as answer:
            return json.load(answer)["metadata"]
    except HTTPError as refusal:
        refusal.close()
        if refusal.code != 404:
            raise
        return {}


def rows_in(metadata: dict) -> int:
    return int(metadata["snapshots"][-1]["summary"]["total-records"]) if metadata.get("snapshots") else 0


def test_gcs_versioning_and_azure_soft_delete_and_archive_tier_are_detected(
    emulator: tuple[str, str], url: str, bucket: str, real: RealPlace
) -> None:
    """Each emulator implements only some of these features."""
    scheme, endpoint = emulator

    async def run(runtime: Runtime) -> None:
        store = await open_store(url.replace(bucket, f"{bucket}-v") if scheme == "gs" else url, runtime, POLICY)
        try:
            await (judge_versions(store) if scheme == "gs" else check_azure(store))
        finally:
            await store.close()

    async def check_azure(store: ObjectStore) -> None:
        await store.put("cold", b"records")
        credential = {"account_name": emulators.ACCOUNT, "account_key": emulators.KEY}
        with BlobServiceClient(endpoint, credential) as service:
            service.get_blob_client(bucket, "some/prefix/cold").set_standard_blob_tier("Archive")
            service.set_service_properties(delete_retention_policy=RetentionPolicy(enabled=True, days=1))
            try:
                assert (await store.describe()).soft_delete is True
            finally:
                service.set_service_properties(delete_retention_policy=RetentionPolicy(enabled=False))
        assert [(row.storage_class, row.is_archived) for row in (await store.list()).objects] == [("Archive", True)]
        with pytest.raises(Archived):
            await store.get("cold", 0, 1)

    if scheme == "gs":
        body = json.dumps({"name": f"{bucket}-v", "versioning": {"enabled": True}}).encode()
        urlopen(Request(f"{endpoint}/storage/v1/b", body, {"Content-Type": "application/json"})).close()
    real.run(run, seconds=60)
