"""The registry of several nodes: each answers for all, and no id is given twice while the leader changes."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from sprawl.testing import Cluster

SCHEMAS = 60


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(3, in_memory=True) as running:
        yield running


def ask(url: str, method: str, path: str, body: Any = None) -> tuple[int, Any]:
    data = None if body is None else json.dumps(body).encode()
    try:
        with urlopen(
            Request(url + path, data, {"Content-Type": "application/json"}, method=method), timeout=30
        ) as answer:
            return answer.status, json.loads(answer.read())
    except HTTPError as refusal:
        return refusal.code, json.loads(refusal.read())


def enum(number: int) -> dict[str, str]:
    return {"schema": json.dumps({"type": "enum", "name": f"E{number}", "symbols": ["a"]})}


@pytest.mark.long
def test_each_node_answers_while_the_leader_moves(cluster: Cluster) -> None:
    """A change that was in doubt is sent again, as clients do: equal schemas have one id."""
    urls = [node.schema_registry_url for node in cluster.nodes]
    assert ask(urls[0], "GET", "/subjects") == (200, [])
    assert ask(urls[0], "POST", "/subjects/first/versions", enum(0))[0] == 200
    begun = threading.Semaphore(0)

    def register(number: int) -> int:
        for attempt in range(10):
            begun.release()
            url = urls[(number + attempt) % 3]
            status, answer = ask(url, "POST", f"/subjects/s{number}/versions", enum(number))
            if status == 200:
                return int(answer["id"])
        raise AssertionError(answer)

    with ThreadPoolExecutor(6) as pool:
        ids = [pool.submit(register, number) for number in range(1, SCHEMAS)]
        for _ in range(3):
            for _ in range(SCHEMAS // 5):
                begun.acquire()
            cluster.move_leader("_schemas")
        given = {number: each.result() for number, each in enumerate(ids, start=1)}
    assert len(set(given.values())) == len(given)
    for number, each in given.items():
        assert f"E{number}" in ask(urls[number % 3], "GET", f"/schemas/ids/{each}")[1]["schema"]


def test_requests_wait_for_the_next_leader_when_one_dies(cluster: Cluster) -> None:
    assert ask(cluster.schema_registry_url, "POST", "/subjects/first/versions", enum(0))[0] == 200
    leader = cluster.leader("_schemas")
    urls = [each.schema_registry_url for each in cluster.nodes if each is not leader]
    leader.kill()
    with ThreadPoolExecutor(2) as pool:
        registered = pool.submit(ask, urls[0], "POST", "/subjects/waited/versions", enum(1000))
        found = pool.submit(ask, urls[1], "GET", "/schemas/ids/1")
        assert (registered.result()[0], found.result()[0]) == (200, 200)
    leader.restart()
    cluster.wait_until_ready()


@pytest.mark.long
def test_schemas_are_there_after_a_restart(cluster: Cluster) -> None:
    url = cluster.schema_registry_url
    assert ask(url, "POST", "/subjects/first/versions", enum(0))[0] == 200
    before = ask(url, "GET", "/schemas/ids/1")
    assert before[0] == 200
    for node in cluster.nodes:
        node.restart()
        cluster.wait_until_ready()
    assert cluster.schema_registry_url == url
    assert ask(url, "GET", "/schemas/ids/1") == before
