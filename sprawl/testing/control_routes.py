"""Exposes a temporary `Cluster`'s fault injection over HTTP, for tests in other languages.

All paths start with a random token that is printed only to the cluster's standard output. Browser requests are
rejected, even with the token. `docs/testing.md` lists the routes.
"""

from __future__ import annotations

import asyncio
import hmac
import json
import os
from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import Annotated, Any, Final
from urllib.parse import unquote

import msgspec

from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.base.runtime.tasks import shielded
from sprawl.operations.http.problems import Problem
from sprawl.testing.cluster import Cluster
from sprawl.testing.control import ClusterError, RefusedError
from sprawl.testing.faults import Fault
from sprawl.testing.member import ClusterNode

_NODE_ACTIONS: Final[Mapping[str, Callable[[ClusterNode], object]]] = {
    "kill": ClusterNode.kill,
    "stop": ClusterNode.stop,
    "start": ClusterNode.start,
    "restart": ClusterNode.restart,
    "wipe": ClusterNode.wipe,
    "pause": ClusterNode.pause,
    "resume": ClusterNode.resume,
    "cut-off": ClusterNode.cut_off,
    "reconnect": ClusterNode.reconnect,
    "drop-connections": ClusterNode.drop_connections,
}
_ROUTES: Final = (
    "GET /nodes, /faults, /topics/TOPIC/PARTITION; POST /nodes/ID/ACTION, /topics/TOPIC, "
    "/topics/TOPIC/PARTITION/leader/ACTION, /faults/fail, /faults/delay, /faults/drop, /heal, /reset; DELETE /faults"
)
_BROWSER_HEADERS: Final = frozenset({"origin", "sec-fetch-site"})
"""Browsers send one of them with each request that can change something. Node's `fetch` sends neither."""


class _NewTopicBody(msgspec.Struct, forbid_unknown_fields=True):
    partitions: Annotated[int, msgspec.Meta(ge=-1, lt=2**31)] = -1
    replication_factor: Annotated[int, msgspec.Meta(ge=-1, lt=2**15)] = -1
    config: dict[str, str | int | float | bool] = {}


class _FaultFilters(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    times: int | None = 1
    topic: str | None = None
    node: int | None = None
    client_id: str | None = None


class _FailBody(_FaultFilters):
    api: str
    code: str


class _DelayBody(_FaultFilters, kw_only=True):
    seconds: float
    api: str | None = None
    times: int | None = None


class _DropBody(_FaultFilters):
    api: str | None = None
    answer_only: bool = False


def described(cluster: Cluster) -> dict[str, object]:
    """Returns the addresses of a cluster and the state of its nodes."""
    return {
        "bootstrap_servers": cluster.bootstrap_servers,
        "http_url": cluster.nodes[0].http_url,
        "nodes": [_described_node(node) for node in cluster.nodes],
        "cluster_id": cluster.id,
        "directory": cluster.directory,
        "pid": os.getpid(),
    }


class ControlRoutes:
    """Executes one request at a time, and responds when the action is complete."""

    changes = "a test cluster"

    def __init__(self, cluster: Cluster, token: str) -> None:
        self._cluster = cluster
        self._token = token
        self._turn = asyncio.Lock()
        self._faults: list[tuple[dict[str, Any], Fault]] = []
        """Faults since the last clearing, with their requests. Ended faults stay, so that a test can read the hits."""

    def serves(self, path: str) -> bool:
        return True

    def refusal(self, problem: Problem, path: str) -> HttpPage:
        return problem.page(path)

    async def respond(self, request: HttpRequest) -> HttpPage:
        token, _, path = request.path.strip("/").partition("/")
        if not _BROWSER_HEADERS.isdisjoint(request.headers):
            raise Problem(403, "browsers may not control a test cluster: send the request from the test's process")
        if not hmac.compare_digest(token.encode(), self._token.encode()):
            raise Problem(403, "the path lacks this cluster's token: append the route to the whole control_url")
        if request.query:
            raise Problem(400, "these routes take no query: send the arguments as a JSON body")
        route = [request.method, *map(unquote, path.split("/"))]
        async with self._turn:
            # The server cancels a request whose client has disconnected. Its thread continues, and must keep the lock.
            action = asyncio.ensure_future(asyncio.to_thread(self._page, route, request.body, request.path))
            try:
                return await shielded(action)
            finally:
                await asyncio.wait([action])

    def _page(self, route: list[str], body: bytes, path: str) -> HttpPage:
        try:
            return HttpPage(200, "application/json", json.dumps(self._carry_out(route, body)).encode() + b"\n")
        except Problem as problem:
            return problem.page(path)
        except (ValueError, msgspec.DecodeError) as problem:
            return Problem(400, str(problem)).page(path)
        except RefusedError as refusal:
            return Problem(409, str(refusal), refusal.code).page(path)
        except ClusterError as problem:
            return Problem(503, str(problem)).page(path)

    def _carry_out(self, route: list[str], body: bytes) -> object:
        cluster = self._cluster
        match route:
            case ["GET", "nodes"]:
                return [_described_node(node) for node in cluster.nodes]
            case ["POST", "nodes", number, action]:
                return _act(cluster.node(_number(number)), action)
            case ["POST", "topics", topic]:
                cluster.create_topic(topic, **msgspec.structs.asdict(_parsed(body, _NewTopicBody)))
                return {}
            case ["GET", "topics", topic, partition]:
                return asdict(cluster.partition(topic, _number(partition)))
            case ["POST", "topics", topic, partition, "leader", action]:
                leader = cluster.leader(topic, _number(partition))
                if leader is None:
                    raise Problem(409, f"partition {partition} of topic {topic!r} has no leader")
                return _act(leader, action)
            case ["POST", "faults", "fail"]:
                return self._inject("fail", cluster.faults.fail, _parsed(body, _FailBody))
            case ["POST", "faults", "delay"]:
                return self._inject("delay", cluster.faults.delay, _parsed(body, _DelayBody))
            case ["POST", "faults", "drop"]:
                return self._inject("drop", cluster.faults.drop, _parsed(body, _DropBody))
            case ["GET", "faults"]:
                return [{**arguments, "hits": fault.hits} for arguments, fault in self._faults]
            case ["DELETE", "faults"]:
                return self._clear(cluster.faults.clear)
            case ["POST", "heal"]:
                return self._clear(cluster.heal)
            case ["POST", "reset"]:
                return self._clear(cluster.reset)
        raise Problem(404, f"{route[0]} /{'/'.join(route[1:])} is not a route. Routes: {_ROUTES}")

    def _inject(self, kind: str, inject: Callable[..., Fault], body: _FaultFilters) -> object:
        if body.node is not None:
            self._cluster.node(body.node)  # rejects a node that does not exist
        arguments = msgspec.structs.asdict(body)
        description = {"kind": kind, **arguments}
        self._faults.append((description, inject(**arguments)))
        return description

    def _clear(self, clear: Callable[[], None]) -> object:
        self._faults.clear()
        clear()
        return {}


def _act(node: ClusterNode, action: str) -> object:
    if action not in _NODE_ACTIONS:
        raise Problem(404, f"{action!r} is not a broker action. Actions: {', '.join(_NODE_ACTIONS)}")
    _NODE_ACTIONS[action](node)
    return _described_node(node)


def _described_node(node: ClusterNode) -> dict[str, object]:
    if not node.serving:
        state = "paused" if node.running else "stopped"
    else:
        state = "cut off" if node.is_cut_off else "running"
    return {"id": node.id, "address": node.address, "http_url": node.http_url, "state": state}


def _parsed[B: msgspec.Struct](body: bytes, kind: type[B]) -> B:
    return msgspec.json.decode(body or b"{}", type=kind)


def _number(text: str) -> int:
    if not text.isdecimal():
        raise ValueError(f"{text!r} is not a valid broker ID or partition number")
    return int(text)
