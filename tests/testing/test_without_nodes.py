"""Parts of a test cluster that need no running node: directories, threads, and the requests that a fault hits."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.testing import Cluster, NotReadyError, member
from sprawl.testing.faults import Faults
from sprawl.testing.member import _NodeRun
from sprawl.testing.settings import members
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchRequest, FetchResponse, FetchTopic


def test_a_directory_that_is_kept_belongs_to_the_next_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    seen = []
    for _ in range(2):
        cluster = Cluster(2, directory="data")
        cluster._prepare()
        seen.append((cluster.id, [(node.directory, node.directory_id) for node in cluster.nodes]))
        cluster.stop()
    assert seen[0] == seen[1]
    assert seen[0][1][0][0] == str(tmp_path / "data" / "node-1")


def test_a_setting_that_the_cluster_makes_itself_is_warned_of() -> None:
    with pytest.warns(UserWarning, match="^listeners: no effect"):
        (config,) = members({"listeners": "PLAINTEXT://127.0.0.1:9092"}, "data", [9999])
    assert config.endpoints[0].port == 9999


def node_run(loop: asyncio.AbstractEventLoop) -> _NodeRun:
    run = object.__new__(_NodeRun)
    run._loop = loop
    run._config = SimpleNamespace(node_id=1)  # type: ignore[assignment]
    return run


async def forever() -> None:
    await asyncio.Event().wait()


def test_a_question_to_a_node_that_has_ended_is_no_error_of_the_loop() -> None:
    loop = asyncio.new_event_loop()
    loop.close()
    with pytest.raises(NotReadyError, match="broker 1 has exited"):
        node_run(loop)._wait_for(forever(), 60)


def test_a_question_ends_with_the_node_that_another_thread_kills() -> None:
    loop = asyncio.new_event_loop()
    asked: Future[None] = Future()

    async def question() -> None:
        asked.set_result(None)
        await forever()

    def kill() -> None:
        asked.result(60)
        loop.call_soon_threadsafe(lambda: [task.cancel() for task in asyncio.all_tasks(loop)])

    threads = [threading.Thread(target=loop.run_forever), threading.Thread(target=kill)]
    for each in threads:
        each.start()
    with pytest.raises(NotReadyError, match="broker 1 has exited"):
        node_run(loop)._wait_for(question(), 60)
    loop.call_soon_threadsafe(loop.stop)
    for each in threads:
        each.join()
    loop.close()


def test_a_node_that_could_not_be_paused_in_time_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member, "_STOP_GRACE", 0.01)
    loop = asyncio.new_event_loop()
    run = node_run(loop)
    run._resumed = None
    with pytest.raises(NotReadyError, match="could not be paused"):
        run.pause()
    loop.call_soon(loop.stop)
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    thread.join(60)
    assert not thread.is_alive()
    loop.close()


def test_another_node_answers_for_one_that_ends_meanwhile() -> None:
    def ended(*_: object) -> str:
        raise NotReadyError("broker 1 has exited")

    cluster = Cluster(2)
    nodes = {
        1: SimpleNamespace(serving=True, is_cut_off=False, ask=ended),
        2: SimpleNamespace(serving=True, is_cut_off=False, ask=lambda *_: "here"),
    }
    cluster._nodes = nodes  # type: ignore[assignment]
    answer: Any = cluster._ask(None)  # type: ignore[arg-type]
    assert answer == "here"


def test_a_fault_of_a_topic_hits_a_consumer_that_waits_for_records() -> None:
    """Its requests name no topics: the session that it fetches in has them."""
    faults = Faults()
    intercept = faults.standing_before(1)
    context: Any = SimpleNamespace(peer=None, client_id="reader", api_version=12)

    async def fetch(session: int, epoch: int, *topics: str) -> Any:
        request = FetchRequest(
            session_id=session, session_epoch=epoch, topics=[FetchTopic(topic=each) for each in topics]
        )
        answer: Any = intercept(context, request, lambda *_: FetchResponse(session_id=session or 7))
        return await answer if asyncio.iscoroutine(answer) else answer

    async def story() -> list[int]:
        await fetch(0, 0, "orders")
        faults.fail("Fetch", "NOT_LEADER_OR_FOLLOWER", topic="people")
        faults.fail("Fetch", "NOT_LEADER_OR_FOLLOWER", topic="orders")
        return [(await fetch(7, 1)).error_code, (await fetch(8, 1)).error_code]

    assert asyncio.run(story()) == [ErrorCode.FETCH_SESSION_ID_NOT_FOUND, ErrorCode.NONE]
