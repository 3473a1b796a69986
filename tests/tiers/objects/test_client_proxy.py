"""The client of S3 in its own process: what a node has of it, and what becomes of calls when it dies."""

from __future__ import annotations

import asyncio
import os
import signal

import pytest
from crc32c import crc32c

from sprawl.base.runtime import Runtime
from sprawl.tiers.objects import client_proxy, errors
from sprawl.tiers.objects.client_proxy import ClientProxy
from sprawl.tiers.objects.client_rpc import pack, unpack
from sprawl.tiers.objects.contract import Condition, ListedObject, ObjectInfo, Page, Upload, UploadedPart
from sprawl.tiers.objects.errors import StoreError, StoreUnavailable
from sprawl.tiers.objects.s3 import S3
from sprawl.tiers.objects.store import ObjectStore, Policy
from sprawl.tiers.objects.urls import BucketAt
from tests.base.runtime.conftest import RealPlace
from tests.tiers.objects.conftest import aws_environment, new_bucket
from tools.minio import make_bucket


@pytest.mark.parametrize(
    "told",
    [
        None,
        ("key", 3, None, True),
        Condition(if_match='"e"'),
        Page((ListedObject("a", 1, 2), ListedObject("b", 3, 4)), "b"),
        (Upload("k", "id", 5), (UploadedPart(1, 8, "x", 7), UploadedPart(2, 1, "y", 8)), 9),
        (bytearray(b"bytes"), ObjectInfo("k", 5, "e", 6, None, "mark")),
    ],
    ids=repr,
)
def test_client_proxy_message_is_unpacked_unchanged(told: object) -> None:
    packed, body = pack(told)
    assert unpack(packed, bytearray(body)) == told


@pytest.mark.parametrize("kind", [kind for kind in vars(errors).values() if isinstance(kind, type)])
def test_client_proxy_forwards_errors_with_their_type(kind: type[StoreError]) -> None:
    error = kind("here") if kind is errors.NotFound else kind("what", "do")
    heard = unpack(*[pack(error)[0], bytearray()])
    assert type(heard) is kind
    assert (str(heard), heard.what, heard.do) == (str(error), error.what, error.do)


def test_client_proxy_forwards_unknown_outcome() -> None:
    for unknown in (True, False):
        heard = unpack(pack(StoreUnavailable("what", outcome_unknown=unknown))[0], bytearray())
        assert heard.outcome_unknown is unknown


class Watched(ClientProxy):
    @property
    def pid(self) -> int:
        assert self._companion is not None
        return self._companion.pid


@pytest.mark.long
def test_a_process_that_dies_is_replaced(real: RealPlace, moto_endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    aws_environment(monkeypatch, moto_endpoint)
    bucket = new_bucket()

    async def scenario(runtime: Runtime) -> None:
        await make_bucket(bucket)
        backend = Watched(BucketAt(bucket, "", ""))
        store = ObjectStore(backend, runtime)
        await store.put("a", b"before")
        first = backend.pid
        putting = asyncio.create_task(store.put("b", bytes(5_000_000)))
        os.kill(first, signal.SIGKILL)
        assert (await putting).size == 5_000_000
        assert backend.pid != first
        assert await store.get("a") == b"before"
        await store.close()

    real.run(scenario)


@pytest.mark.long
def test_a_process_that_dies_at_the_start_keeps_no_node_from_starting(
    real: RealPlace, moto_endpoint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    aws_environment(monkeypatch, moto_endpoint)
    bucket = new_bucket()

    async def scenario(runtime: Runtime) -> None:
        await make_bucket(bucket)
        backend = ClientProxy(BucketAt(bucket, "", ""))
        with monkeypatch.context() as broken:
            broken.setattr(client_proxy, "_MODULE", "sprawl.no_such_module")
            await backend.open()
        store = ObjectStore(backend, runtime)
        await store.put("a", b"x")
        await store.close()

    real.run(scenario)


@pytest.mark.parametrize(
    "answer", [b"", b"HTTP/1.1 200 OK\r\nContent-Le", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\nabc"]
)
def test_a_broken_connection_is_tried_again(real: RealPlace, monkeypatch: pytest.MonkeyPatch, answer: bytes) -> None:
    async def scenario(runtime: Runtime) -> None:
        async def break_off(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(answer)
            writer.close()

        server = await asyncio.start_server(break_off, "127.0.0.1", 0)
        aws_environment(monkeypatch, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        backend = await runtime.in_thread(lambda: S3("bucket", "", runtime))
        requests = (
            backend.get("a", 0, None, None),
            backend.get("a", 5, 5, "etag"),
            backend.list("", None, 10),
            backend.put("a", b"x", crc32c(b"x"), Condition(if_absent=True), "mark"),
            backend.delete_many(["a"]),
            backend.begin_upload("a", "mark"),
        )
        for request in requests:
            with pytest.raises(StoreUnavailable) as caught:
                await request
            assert caught.value.outcome_unknown
        await backend.close()
        server.close()

    real.run(scenario)


@pytest.mark.long
def test_cancelled_s3_request_closes_its_connection(real: RealPlace, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise it would hold a connection to the store for minutes."""

    async def scenario(runtime: Runtime) -> None:
        asked, gone = asyncio.Event(), asyncio.Event()

        async def never_answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            asked.set()
            await reader.read()
            gone.set()
            writer.close()

        server = await asyncio.start_server(never_answer, "127.0.0.1", 0)
        aws_environment(monkeypatch, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        store = ObjectStore(ClientProxy(BucketAt("bucket", "", "")), runtime, Policy(deadline=600.0, attempt=600.0))
        waiting = asyncio.create_task(store.get("a"))
        await asked.wait()
        assert not gone.is_set()
        waiting.cancel()
        await gone.wait()
        await store.close()
        server.close()

    real.run(scenario)
