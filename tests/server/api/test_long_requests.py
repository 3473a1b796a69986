"""Long requests with real sockets and threads. `test_long_requests_simulated.py` covers several brokers."""

from __future__ import annotations

import asyncio
import ssl
import threading
from base64 import b64encode
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import pytest

from sprawl.base.contract.stored_keys import MAX_SEARCHED_KEYS, KeyInFiles, StoredKeyQuery, StoredValues
from sprawl.base.reporting.http import MAX_ANSWERS, HttpRequest
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real.runtime import RealRuntime
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.broker.quotas.long_requests import LongRequestBudget
from sprawl.features.erasure.operations import _search_files
from sprawl.operations.http.declarations import ApiCall, HttpOperation, LongRunning
from sprawl.records.reading import batches
from sprawl.server.api.front import HttpFront
from sprawl.server.api.service import ApiService
from tests.server.api.asked import asked
from tools.harness.certificates import Authority, trusting
from tools.simulate.planting import Mutant, planted

LONG = b"GET /v1/long HTTP/1.1\r\nHost: x\r\n\r\n"
SHORT = b"GET /v1/short HTTP/1.1\r\nHost: x\r\n\r\n"


class Endless:
    def __init__(self) -> None:
        self.events: asyncio.Queue[str] = asyncio.Queue()
        self.login_hangs = False

    async def identify(self, request: HttpRequest) -> Principal:
        if self.login_hangs and request.path == "/v1/long":
            self.events.put_nowait("logging in")
            await asyncio.Event().wait()
        return ANONYMOUS

    async def long(self, call: ApiCall) -> None:
        self.events.put_nowait("started")
        try:
            await asyncio.Event().wait()
        finally:
            self.events.put_nowait("cancelled")

    async def short(self, call: ApiCall) -> None: ...


@asynccontextmanager
async def serving(routes: Endless, tls: ssl.SSLContext | None = None) -> AsyncIterator[int]:
    with closing(RealRuntime()) as runtime:
        budget = LongRequestBudget(1, runtime)
        service = ApiService("1", identify=routes.identify)
        long = HttpOperation("GET", "/v1/long", "long", "", routes.long, long=LongRunning(slot=None), budget=budget)
        service.set_operations([long, HttpOperation("GET", "/v1/short", "short", "", routes.short)])
        front = HttpFront(service, local=False)
        server = StatusServer(runtime, {}, front, tls, is_long=front.is_long)
        try:
            async with asyncio.timeout(30):
                yield await server.start("127.0.0.1", 0)
        finally:
            await server.stop()


@pytest.mark.parametrize("pipelined", [b"", SHORT], ids=["alone", "pipelined"])
@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_a_disconnect_cancels_the_request(tmp_path: Path, scheme: str, pipelined: bytes) -> None:
    server_tls = client_tls = None
    if scheme == "https":
        authority = Authority()
        server_tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        server_tls.load_cert_chain(authority.sign("node", "127.0.0.1").pem(tmp_path / "n.pem", "word"), password="word")
        client_tls = trusting(authority)
    routes = Endless()
    async with serving(routes, server_tls) as port:
        _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client_tls)
        writer.write(LONG)
        assert await routes.events.get() == "started"
        writer.write(pipelined)
        writer.close()
        assert await routes.events.get() == "cancelled"


async def test_long_requests_take_no_ordinary_slot_during_their_login() -> None:
    routes = Endless()
    routes.login_hangs = True
    async with serving(routes) as port:
        writers = []

        async def send(request: bytes) -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writers.append(writer)
            writer.write(request)
            return reader

        for _ in range(MAX_ANSWERS):
            await send(LONG)
            await routes.events.get()
        assert b" 503" in await (await send(LONG)).readline()
        assert b" 204" in await (await send(SHORT)).readline()
        for writer in writers:
            writer.close()


async def check_threads_of_reads(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    threads = set()
    content_of = batches.content_of

    def recording(*arguments: Any) -> Any:
        threads.add(threading.current_thread().name.partition("_")[0])
        return content_of(*arguments)

    monkeypatch.setattr(batches, "content_of", recording)
    async with asked(directory) as api:
        await api.world.create("t")
        await api.ask("POST", "/v1/topics/t/records", {"records": [{"key": "k", "value": "v" * 50_000}]})
        for method, path, body in (
            ("GET", "partitions/0/records", None),
            ("GET", "keys/k", None),
            ("GET", "stored-key?keys=aw==", None),
            ("POST", "search", {"contains": "v"}),
        ):
            threads.clear()
            assert (await api.ask(method, f"/v1/topics/t/{path}", body))[0] == 200
            assert threads == {"sprawl-long"}, f"{path} runs on the wrong threads"


async def test_records_are_read_on_the_threads_for_long_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await check_threads_of_reads(tmp_path, monkeypatch)


async def test_planted_search_on_the_producers_threads_is_caught(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    where = "sprawl.features.erasure.feature:ErasureFeature._take_step"
    bug = Mutant("producers' threads", where, "partial(budget.in_thread, user)", "node.runtime.in_thread")
    with planted(bug), pytest.raises(AssertionError, match="stored-key.* wrong threads"):
        await check_threads_of_reads(tmp_path, monkeypatch)


def numbered_keys(count: int) -> Iterator[bytes]:
    return (b"key-%05d" % number for number in range(count))


async def test_a_search_takes_keys_up_to_its_limit(tmp_path: Path) -> None:
    def target(count: int) -> str:
        return f"/v1/topics/t/stored-key?keys={b','.join(map(b64encode, numbered_keys(count))).decode()}"

    async with asked(tmp_path) as api:
        await api.world.create("t")
        await api.ask("POST", "/v1/topics/t/records", {"records": [{"key": "key-00999", "value": "v"}, {"value": "v"}]})
        assert [row["records"] for row in (await api.get(target(MAX_SEARCHED_KEYS)))["values"]] == [1]
        status, problem = await api.ask("GET", target(MAX_SEARCHED_KEYS + 1))
        assert status == 400
        assert "1,001 entries, but the limit is 1,000. Split" in problem["detail"]


async def test_the_erase_command_splits_more_keys_into_several_searches() -> None:
    async def stored_key(query: StoredKeyQuery) -> KeyInFiles:
        keys = [query.key, *query.forms]
        assert len(keys) <= MAX_SEARCHED_KEYS
        return KeyInFiles(
            [StoredValues("disk", 0, 1, key.decode(), None, "file", 1) for key in keys],
            ["a gap"],
            covers_other_topics=True,
        )

    result = await _search_files(stored_key, StoredKeyQuery("t", b"typed", list(numbered_keys(2500)), 1))
    assert (len(result.values), result.unsearched) == (2501, ["a gap"])
