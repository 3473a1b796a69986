"""Answers of Google and Azure that their emulators never give, as their documents describe them."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from unittest import mock

import pytest
from crc32c import crc32c

from sprawl.base.runtime import Runtime
from sprawl.features.tables.iceberg.table_store import location
from sprawl.tiers.objects import azure_blobs, errors, gcs, urls
from sprawl.tiers.objects.contract import Condition, Policy
from sprawl.tiers.objects.opening import new_client
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.urls import BadUrl, BucketAt, parse_url
from tests.base.runtime.conftest import RealPlace
from tests.tiers.objects.conftest import cloud_environment

REFUSALS = [
    ("gs", 401, "Invalid Credentials", errors.WrongCredentials),
    ("gs", 403, "does not have storage.objects.create access", errors.AccessDenied),
    ("gs", 404, "The specified bucket does not exist.", errors.NoSuchBucket),
    ("gs", 412, "At least one of the pre-conditions you specified did not hold.", errors.PreconditionFailed),
    ("gs", 429, "exceeded the rate limit for object mutation operations", errors.StoreUnavailable),
    ("gs", 503, "Backend Error", errors.StoreUnavailable),
    ("gs", 400, "Provided CRC32C does not match calculated CRC32C", errors.StoreUnavailable),
    ("gs", 400, "Bucket is a requester pays bucket but no user project provided.", errors.Unsupported),
    ("gs", 0, "", errors.StoreUnavailable),
    ("az", 401, "InvalidAuthenticationInfo", errors.WrongCredentials),
    ("az", 403, "AuthenticationFailed", errors.WrongCredentials),
    ("az", 403, "AuthorizationPermissionMismatch", errors.AccessDenied),
    ("az", 404, "ContainerNotFound", errors.NoSuchBucket),
    ("az", 409, "BlobAlreadyExists", errors.PreconditionFailed),
    ("az", 412, "ConditionNotMet", errors.PreconditionFailed),
    ("az", 412, "LeaseIdMissing", errors.Unsupported),
    ("az", 409, "BlobImmutableDueToPolicy", errors.Unsupported),
    ("az", 400, "Md5Mismatch", errors.StoreUnavailable),
    ("az", 500, "OperationTimedOut", errors.StoreUnavailable),
    ("az", 503, "ServerBusy", errors.StoreUnavailable),
    ("az", 0, "", errors.StoreUnavailable),
]
"""Status 0: the connection breaks."""


def answer_of(scheme: str, status: int, reason: str) -> bytes:
    if scheme == "gs":
        headers, body = "Content-Type: application/json", json.dumps({"error": {"code": status, "message": reason}})
    else:
        headers = f"Content-Type: application/xml\r\nx-ms-error-code: {reason}"
        body = f"<Error><Code>{reason}</Code><Message>Refused.</Message></Error>"
    return (
        f"HTTP/1.1 {status} No\r\n{headers}\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    )


@pytest.mark.parametrize(("scheme", "status", "reason", "expected"), REFUSALS)
def test_a_refused_put_has_its_kind_and_is_not_repeated_by_the_library(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, scheme: str, status: int, reason: str, expected
) -> None:
    requests = []

    async def reject(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        requests.append(head)
        await reader.readexactly(int(head.partition(b"content-length: ")[2].split()[0]))
        writer.write(answer_of(scheme, status, reason) if status else b"")
        writer.close()

    async def scenario(runtime: Runtime) -> None:
        async with await asyncio.start_server(reject, "127.0.0.1", 0) as server:
            cloud_environment(monkeypatch, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", tmp_path)
            backend = new_client(BucketAt("bucket", "", scheme=scheme), runtime)
            try:
                with pytest.raises(expected, match=f"{scheme}://bucket"):
                    await backend.put("a", b"x", crc32c(b"x"), Condition(if_absent=True), "mark")
            finally:
                await backend.close()

    real.run(scenario, seconds=60)
    assert len(requests) == 1 or not status, "only aiohttp repeats a request, once, on a broken connection"


@pytest.mark.parametrize("scheme", ["gs", "az"])
def test_missing_credentials_are_named(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, scheme: str
) -> None:
    """Both libraries fail before they send anything: the file is named and missing, and there is no account."""
    cloud_environment(monkeypatch, "http://127.0.0.1:9", tmp_path)
    monkeypatch.delenv("STORAGE_EMULATOR_HOST")
    monkeypatch.setenv("API_ENDPOINT_OVERRIDE", "http://127.0.0.1:9")
    (tmp_path / "google.json").unlink()
    monkeypatch.delenv("AZURE_STORAGE_ACCOUNT")

    async def scenario(runtime: Runtime) -> None:
        backend = new_client(BucketAt("bucket", "", scheme=scheme), runtime)
        with pytest.raises(errors.WrongCredentials, match="GOOGLE_APPLICATION_CREDENTIALS|AZURE_STORAGE_ACCOUNT"):
            await backend.head("a")
        await backend.close()

    real.run(scenario, seconds=60)


def test_another_account_of_azure_does_not_get_the_key_of_the_first(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The library is a mock here, so nothing is sent."""
    cloud_environment(monkeypatch, "http://127.0.0.1:9", tmp_path)
    identity, client = mock.AsyncMock(), mock.Mock()
    monkeypatch.setattr(azure_blobs, "DefaultAzureCredential", lambda: identity)
    monkeypatch.setattr(azure_blobs, "BlobServiceClient", client)

    async def scenario(runtime: Runtime) -> None:
        new_client(BucketAt("kafka", "", scheme="az", account="second"), runtime)._connected()

    real.run(scenario)
    assert client.call_args.args == ("https://second.blob.core.windows.net", identity)


def test_urls_name_the_cloud_and_tables_have_the_location_that_readers_know(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(
        "AZURE_STORAGE_CONNECTION_STRING", "DefaultEndpointsProtocol=https;AccountName=main;AccountKey=x"
    )
    assert parse_url("gs://my_bucket/a/") == BucketAt("my_bucket", "a/", scheme="gs")
    assert parse_url("az://kafka/a?account=second").url == "az://kafka/a?account=second"
    assert location("gs://lake/prod") == "gs://lake/prod"
    assert location("az://lake/prod") == "abfss://lake@main.dfs.core.windows.net/prod"
    assert location("az://lake?account=second") == "abfss://lake@second.dfs.core.windows.net"


@pytest.mark.parametrize(("url", "extra"), [("gs://bucket", "gcs"), ("az://container", "azure")])
def test_a_missing_extra_is_named(url: str, extra: str) -> None:
    with (
        mock.patch.object(urls.metadata, "distribution", side_effect=urls.metadata.PackageNotFoundError),
        pytest.raises(BadUrl, match=rf"\./sprawl\[{extra}\]"),
    ):
        parse_url(url)


@pytest.mark.parametrize(
    ("connection", "host"),
    [
        (
            "BlobEndpoint=https://main.blob.core.windows.net/;SharedAccessSignature=sv=1&sig=x",
            "main.dfs.core.windows.net",
        ),
        ("BlobEndpoint=https://main.privatelink.blob.core.windows.net", "main.dfs.core.windows.net"),
        ("BlobEndpoint=https://main.z12.blob.storage.azure.net", "main.z12.dfs.storage.azure.net"),
        ("BlobEndpoint=http://127.0.0.1:9/main;SharedAccessSignature=sig=x", "main.dfs.core.windows.net"),
        ("AccountName=main;AccountKey=x;EndpointSuffix=core.usgovcloudapi.net", "main.dfs.core.usgovcloudapi.net"),
        ("BlobEndpoint=https://files.example.com;SharedAccessSignature=sig=x", None),
    ],
)
def test_paths_of_tables_name_account_and_cloud(monkeypatch: pytest.MonkeyPatch, connection: str, host) -> None:
    """Nothing is sent."""
    monkeypatch.delenv("AZURE_STORAGE_ACCOUNT", raising=False)
    monkeypatch.setenv("AZURE_STORAGE_CONNECTION_STRING", connection)
    if host is None:
        with pytest.raises(errors.WrongCredentials, match="Set AZURE_STORAGE_ACCOUNT"):
            location("az://lake")
    else:
        assert location("az://lake") == location("az://lake?account=main") == f"abfss://lake@{host}"


@pytest.mark.parametrize("scheme", ["gs", "az"])
def test_a_large_deletion_repeats_only_the_failed_requests(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, scheme: str
) -> None:
    requests = []

    async def refuse_some(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        is_refused = len(requests) in (20, 35)
        writer.write(answer_of(scheme, 503, "ServerBusy") if is_refused else answer_of(scheme, 404, "BlobNotFound"))
        writer.close()

    async def scenario(runtime: Runtime) -> None:
        async with await asyncio.start_server(refuse_some, "127.0.0.1", 0) as server:
            cloud_environment(monkeypatch, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", tmp_path)
            store = ObjectStore(new_client(BucketAt("bucket", "", scheme=scheme), runtime), runtime, Policy())
            await store.delete_many([f"file-{number}" for number in range(40)])
            await store.close()

    real.run(scenario, seconds=60)
    assert len(requests) == 42
    assert len({request.split()[1].partition(b"?")[0] for request in requests}) == 40


def test_a_cancelled_request_to_google_frees_its_thread(
    real: RealPlace, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(gcs, "_THREADS", 1)
    monkeypatch.setitem(gcs._ONCE, "timeout", (5.0, 90.0))

    async def scenario(runtime: Runtime) -> None:
        stalled = asyncio.Event()

        async def stall_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            if stalled.is_set():
                writer.write(answer_of("gs", 404, "No such object"))
            else:
                stalled.set()
                await reader.read()
            writer.close()

        async with await asyncio.start_server(stall_once, "127.0.0.1", 0) as server:
            cloud_environment(monkeypatch, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", tmp_path)
            backend = new_client(BucketAt("bucket", "", scheme="gs"), runtime)
            abandoned = asyncio.create_task(backend.head("a"))
            await stalled.wait()
            abandoned.cancel()
            with pytest.raises(errors.NotFound):
                await backend.head("b")
            await backend.close()

    real.run(scenario, seconds=60)
