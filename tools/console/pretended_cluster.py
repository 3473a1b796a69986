"""Answers the console's requests like a cluster that has run for a while, with as many topics as wanted.

`compat_tests/console` holds the answers against the OpenAPI document of a real node.
"""

from __future__ import annotations

import asyncio
import json
import math
import re
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final
from urllib.parse import parse_qsl, unquote

import msgspec
from msgspec import structs, to_builtins

from sprawl import __version__
from sprawl.base.contract.balancer import BalancerState
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.gossip import PeerStatus
from sprawl.base.contract.hotspots import (
    ClusterHotspots,
    CourseOfPartition,
    ForecastStep,
    HotKey,
    Hotspot,
    HotspotReason,
    HotspotRecord,
    HotspotSource,
    LoadCourse,
    LoadMeasure,
    LoadRise,
    NodePeak,
    PartitionSample,
    SampledClient,
)
from sprawl.base.contract.link_calls import FollowedPartition, GroupSides, KnownLink, LinkProgress
from sprawl.base.contract.link_findings import FindingKind, LinkFinding
from sprawl.base.contract.loads import ClusterBackup, NodeLoad
from sprawl.base.contract.topics import TopicSummary
from sprawl.base.contract.verdicts import Verdict, VerdictKind
from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.base.reporting.node_load import costliest
from sprawl.base.reporting.producer_traffic import ProducerCounts
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.features.links.operations import summary, with_progress
from sprawl.intelligence.hotspots import hotspot_texts
from sprawl.intelligence.hotspots.hotspot_causes import explain
from sprawl.operations.cluster.loads import load_row
from sprawl.server.console.pages import console_pages

NOW: Final = 1_781_950_000_000
"""Times are counted back from here, unless the browser shows how old they are."""
_NAMES: Final = ("orders", "payments", "shipments", "invoices", "customers", "clicks", "searches", "stock", "prices")
_PARTS: Final = ("placed", "changed", "cancelled", "archived", "audit")
_MARKS: Final = (("protected", "validated"), (), ("tiered",), (), ("compacted",), ("diskless",), ())
Answer = Callable[..., Any]
ROWS: Final = {
    "columns": [{"name": "customer", "type": "VARCHAR"}, {"name": "total", "type": "DOUBLE"}],
    "rows": [["ada", 12.5], ["eve", 7]],
    "more_rows": False,
    "topics": [{"name": "orders.placed", "left_out": 0, "missing_partitions": [], "warnings": []}],
    "notes": ["orders.placed: all 981,442 records."],
    "milliseconds": 210,
}


def _found(answers: Mapping[str, Answer], path: str) -> tuple[Answer, dict[str, str]] | None:
    """Returns the answer to a path, and the parameters in it."""
    for pattern, answer in answers.items():
        found = re.fullmatch(re.sub(r"{(\w+)}", r"(?P<\1>[^/]+)", pattern), path)
        if found is not None:
            return answer, {name: unquote(value) for name, value in found.groupdict().items()}
    return None


def _plan(**request: Any) -> Any:
    """Returns a plan that repeats its request, so that a test can see what the console has asked for."""
    effects = [f"{name}={value}" for name, value in request.items()]
    return {"effects": effects, "warnings": [], "details": [], "blocked": False, "deletes_records": False}


def _json(answer: Any) -> HttpPage:
    return HttpPage(200, "application/json", json.dumps(answer).encode())


class PretendedCluster:
    """A `Service` of the status server."""

    def __init__(self, topics: int = 40, partitions: int = 12, now_ms: int = NOW) -> None:
        self.topics = [
            {
                "name": f"{_NAMES[at % 9]}.{_PARTS[at // 9 % 5]}{f'.{at // 45}' if at >= 45 else ''}",
                "id": f"00000000-0000-4000-8000-{at:012d}",
                "internal": False,
                "partitions": partitions,
                "replicas": 3,
                "leaderless_partitions": 0,
                "under_replicated_partitions": 0,
                "marks": list(_MARKS[at % len(_MARKS)]),
                "retention_ms": -1 if "compacted" in _MARKS[at % len(_MARKS)] else 259_200_000,
                "retention_bytes": -1,
            }
            for at in range(topics)
        ]
        self.now = now_ms
        self.changes: list[tuple[str, str, Any]] = []
        """Requests that would have changed something: method, path and body."""
        self.posts: dict[str, Answer] = {
            "/v1/sql": lambda query, **_: ROWS,
            "/v1/plans": _plan,
            "/v1/groups/{id}/seek-plan": _plan,
            "/v1/topics/{name}/redrive-plan": _plan,
        }
        """Answers to POST requests, by path. They get the body as arguments."""
        self.answers: dict[str, Answer] = {
            "/v1/session": self._session,
            "/v1/cluster": self._cluster,
            "/v1/brokers": self._brokers,
            "/v1/brokers/{id}": lambda id: self._brokers()[int(id) - 1],
            "/v1/brokers/{id}/configs": lambda id: CONFIGS,
            "/v1/features": lambda: [{"name": "metadata.version", "level": 30, "lowest": 7, "highest": 30}],
            "/v1/traffic": self._traffic,
            "/v1/load": self._loads,
            "/v1/disks": self._disks,
            "/v1/backup": lambda: BACKUP,
            "/v1/alerts": lambda of="node": [],
            "/v1/alerts/history": list,
            "/v1/alerts/silences": list,
            "/v1/events": self._events,
            "/v1/topics": lambda **query: [
                {name: topic[name] for name in TopicSummary.__struct_encode_fields__} for topic in self._topics(**query)
            ],
            "/v1/topic-activity": lambda search="", only="all", **page: self._topic_activity(search, only, **page),
            "/v1/topics/{name}": lambda name: next(each for each in self.topics if each["name"] == name),
            "/v1/topics/{name}/partitions": self._partitions,
            "/v1/topics/{name}/configs": lambda name: CONFIGS,
            "/v1/balancer/order-plan": _plan,
            "/v1/links/{name}/deletion-plan": _plan,
            "/v1/topics/{name}/schemas": lambda name: [],
            "/v1/topics/{name}/refusals": lambda name: {"validates": False, "refusals": []},
            "/v1/topics/{name}/clients": lambda name: {"groups": ["orders-reader"], "writers": [WRITER]},
            "/v1/topics/{name}/redrive": lambda name, group="": {"redriven": [], "pending": 0, "has_more": False},
            "/v1/topics/{name}/search": self._search,
            "/v1/schema-registry/schemas": lambda **_: [SCHEMA],
            "/v1/schema-registry/subjects/{name}/versions": lambda name: [1, 2],
            "/v1/schema-registry/subjects/{name}/versions/{version}": lambda name, version: {
                **SCHEMA,
                "version": int(version),
            },
            "/v1/schema-registry/subjects/{name}/versions/{version}/referencedby": lambda name, version: [],
            "/v1/schema-registry/config/{name}": lambda name, **_: {"compatibilityLevel": "BACKWARD"},
            "/v1/groups": self._groups,
            "/v1/lags": self._lags,
            "/v1/verdicts": self._verdicts,
            "/v1/groups/{id}": self._group,
            "/v1/groups/{id}/lag": self._lag,
            "/v1/groups/{id}/lag/history": self._lag_history,
            "/v1/groups/{id}/member-changes": lambda id: [],
            "/v1/groups/{id}/pause": lambda id: {
                "group": id,
                "pause": None,
                "members": 0,
                "holders": [],
                "open_offsets": 0,
                "uncommitted": {},
            },
            "/v1/groups/{id}/rebalances": self._rebalances,
            "/v1/groups/{id}/deliveries": self._deliveries,
            "/v1/doctor": lambda checks="all": [],
            "/v1/incidents": lambda checks="all": [],
            "/v1/groups/{id}/configs": lambda id: GROUP_CONFIGS,
            "/v1/balancer": self._balancer,
            "/v1/balancer/history": lambda limit=50: self._balancer()["plan"]["moves"],
            "/v1/forecast": self._forecast,
            "/v1/hotspots": self._hotspots,
            "/v1/gossip": lambda: [
                {"time": self.now - 7_200_000, "node": 5, "finding": "joined", "seen_by": [2, 1, 3, 4], "life": "1"}
            ],
            "/v1/network": lambda: {"node": 1, "links": [], "demoted": [], "unreported": [], "omitted": 0},
            "/v1/peers": self._peers,
            "/v1/topics/{name}/ranking": self._rankings,
            "/v1/links": lambda: [msgspec.to_builtins(summary(LINK))],
            "/v1/links/{name}": lambda name: json.loads(
                msgspec.json.encode(with_progress(LINK, LINKED, (), [LINK_FINDING]))
            ),
            "/v1/connectors": lambda: [CONNECTOR],
            "/v1/acls": lambda: ACLS,
            "/v1/rights": lambda **_: RIGHTS,
            "/v1/users": lambda: [{"name": "shop", "mechanisms": ["SCRAM-SHA-256"], "iterations": [4096]}],
            "/v1/quotas": lambda: [QUOTA],
            "/v1/quotas/use": self._quota_use,
        }

    def _disks(self) -> list[dict[str, Any]]:
        return [
            {
                "node": load["node"],
                "unknown": None,
                "stepped_aside": load["node"] == 3,
                "path": "/var/lib/sprawl",
                "used_bytes": 310_000_000_000,
                "log_bytes": 280_000_000_000,
                "free_bytes": 190_000_000_000,
                "fills": load["node"] != 2,
                "days_until_full": None if load["node"] == 2 else 41.0,
                "sync_ms": 412.0 if load["node"] == 3 else 2.4,
            }
            for load in self._loads()
        ]

    def _loads(self) -> list[dict[str, Any]]:
        producers = [
            ProducerCounts("checkout", "User:shop", "10.0.4.17", 9000, 61_000, 67_000, 72_000_000),
            ProducerCounts("clickstream", "User:web", "10.0.7.3", 2100, 4200, 310_000, 66_000_000),
        ]
        load = NodeLoad(
            batches_per_second=6520,
            records_per_second=37_700,
            bytes_per_second=13_800_000,
            produce_p50_ms=1.9,
            produce_p99_ms=7.4,
            commit_p99_ms=2.6,
            loop_lag_ms=3.0,
            wait_ms=0.8,
            within_ms=100,
            compiled=True,
            clients=costliest(producers, 10.0),
        )
        parts = (0.46, 0.24), (0.41, 0.21), (0.38, 0.2), (0.44, 0.23), (0.4, 0.21)
        return [
            to_builtins(load_row(node, structs.replace(load, busy=busy, cores=busy, full=full)))
            for node, (busy, full) in enumerate(parts, 1)
        ]

    def serves(self, path: str) -> bool:
        return path.startswith("/v1/")

    async def answer(self, request: HttpRequest) -> HttpPage:
        body = json.loads(request.body) if request.body else None
        if request.method == "POST" and (found := _found(self.posts, request.path)) is not None:
            return _json(found[0](**found[1], **body))
        if request.method != "GET" and not request.path.endswith("/search"):
            self.changes.append((request.method, unquote(request.path), body))
            return HttpPage(204, "application/json", b"")
        return _json(self.ask(request.path, dict(parse_qsl(request.query))))

    def ask(self, path: str, query: Mapping[str, str] | None = None) -> Any:
        found = _found(self.answers, path)
        assert found is not None, f"the console asks for {path}, which this cluster does not pretend"
        return found[0](**found[1], **(query or {}))

    def _session(self) -> Any:
        return {
            "principal": "User:ann",
            "groups": [],
            "logged_in": True,
            "has_users": True,
            "node": 1,
            "cluster": "kZ2mBqkVQ0aYp3G3s1dV7w",
        }

    def _cluster(self) -> Any:
        return {
            "id": "kZ2mBqkVQ0aYp3G3s1dV7w",
            "controller": 2,
            "brokers": 5,
            "internal_topics": 0,
            "internal_partitions": 0,
            "topics": len(self.topics),
            "partitions": sum(each["partitions"] for each in self.topics),
            "leaderless_partitions": 0,
            "under_replicated_partitions": 0,
        }

    def _brokers(self) -> Any:
        partitions = self._cluster()["partitions"]
        return [
            {
                "id": id_,
                "host": f"kafka-{id_}.example.com",
                "port": 9092,
                "http_url": f"https://kafka-{id_}.example.com:9644",
                "rack": "abc"[id_ % 3],
                "machine": f"kafka-{id_}",
                "state": "active",
                "version": __version__,
                "controller": id_ == 2,
                "leaders": partitions // 5 + id_ - 3,
                "replicas": partitions * 3 // 5 + 3 - id_,
            }
            for id_ in range(1, 6)
        ]

    def _traffic(self, topic: str = "", minutes: str = "60") -> Any:
        share = 0.11 if topic else 1.0
        points = []
        for ago in range(60, 0, -1):
            wave = 1 + 0.35 * math.sin(ago / 9) + 0.08 * math.sin(ago * 2.3)
            bytes_in = round(share * 41e6 * wave, 1)
            point = {"time": self.now - ago * 60_000, "bytes_in": bytes_in}
            points.append({**point, "bytes_out": round(bytes_in * 2.1, 1), "records_in": round(bytes_in / 700, 1)})
        return {"points": points, "missing": []}

    def _topics(self, search: str = "", only: str = "all", after: str = "", limit: str = "1000000") -> Any:
        found = sorted(self.topics, key=lambda each: str(each["name"]))
        rows = [each for each in found if search.lower() in each["name"].lower() and each["name"] > after]
        return [] if only == "unhealthy" else rows[: int(limit)]

    def _topic_activity(
        self, search: str = "", only: str = "all", first: str = "0", limit: str = "100", name: str = "", **_: str
    ) -> Any:
        return [
            {
                **each,
                "bytes": 38_000_000 * (at % 23 + 1),
                "memory_bytes": round(2e7 / (at + 1)),
                "bucket_bytes": 910_000_000 * (at % 23 + 1) * bool({"tiered", "diskless"} & set(each["marks"])),
                "records": 64_000 * (at % 23 + 1) * each["partitions"],
                "disk_records": (16_000 if "tiered" in each["marks"] else 64_000) * (at % 23 + 1) * each["partitions"],
                "memory_records": 30_000 // (at + 1) * each["partitions"],
                "newest": self.now - at * at * 1000,
                "bytes_in": round(2e6 / (at + 1), 1),
                "records_in": round(2900 / (at + 1), 1),
                "groups": ["billing", "orders-reader", "search"][: at % 4],
            }
            for at, each in enumerate(self._topics(search, only)[int(first) :][: int(limit)])
            if name in ("", each["name"])
        ]

    def _peers(self) -> Any:
        brokers = self._brokers()
        shares = (sum(broker[count] for broker in brokers) / len(brokers) for count in ("leaders", "replicas"))
        fair_leaders, fair_replicas = shares
        peers = []
        for broker in brokers:
            gossip = {"alive": [other["id"] for other in brokers if other is not broker]}
            place = broker["id"], broker["machine"], broker["rack"], broker["id"] <= 3, gossip
            peers.append(PeerStatus(*place, 1.0, broker["leaders"], broker["replicas"], fair_leaders, fair_replicas))
        return to_builtins(peers)

    def _rankings(self, name: str) -> Any:
        return [
            {"partition": row["id"], "brokers": [(row["id"] + step) % 5 + 1 for step in range(5)]}
            for row in self._partitions(name)
        ]

    def _partitions(self, name: str, first: str = "0", limit: str = "1000000") -> Any:
        total = self.ask(f"/v1/topics/{name}")["partitions"]
        return [
            {
                "id": at,
                "leader": at % 5 + 1,
                "leader_epoch": 4,
                "replicas": [(at + step) % 5 + 1 for step in range(3)],
                "in_sync": [(at + step) % 5 + 1 for step in range(3)],
                "oldest_offset": 120_000,
                "next_offset": 184_000 + at * 37 % 900,
            }
            for at in range(int(first), min(int(first) + int(limit), total))
        ]

    def _search(self, name: str) -> Any:
        records = [
            {
                "partition": at * 5 % 12,
                "offset": 184_200 - at // 3,
                "timestamp": self.now - at * 740,
                "key": f"customer-{1000 + at * 7919 % 9000}",
                "value": json.dumps(
                    {
                        "order": 981_442 - at,
                        "customer": 1000 + at * 7919 % 9000,
                        "items": [{"article": f"A-{at * 31 % 400:03d}", "count": 1 + at % 3}],
                        "total": round(12.5 + at * 17.35 % 180, 2),
                        "currency": "EUR",
                    }
                ),
                "headers": [{"name": "trace", "value": f"{at * 2654435761 % 2**32:08x}"}],
            }
            for at in range(50)
        ]
        positions = [{"partition": each, "offset": 184_100} for each in range(12)]
        return {
            "records": records,
            "positions": positions,
            "ends": positions,
            "left_out": [],
            "held_back": [],
            "scanned": 600,
            "left": 2_200_000,
            "finished": False,
            "unavailable": [],
        }

    def _events(self, limit: str = "100") -> Any:
        return [
            {
                "id": f"e{at}",
                "time": self.now - (9 - at) * 2_400_000,
                "node": 2,
                "kind": kind,
                "subject": subject,
                "reason": reason,
            }
            for at, (kind, subject, reason) in enumerate(
                (
                    ("broker-fenced", "broker 4", "its session expired after 9 s"),
                    ("leaders-moved", "broker 4", "24 partitions got new leaders"),
                    ("broker-back", "broker 4", "it has registered again"),
                    ("replicas-moved", "clicks.placed-7", "broker 1 was expected to reach 91% of its network"),
                )
            )
        ]

    def _groups(self) -> Any:
        kinds = ("consumer", "classic", "share")
        return [
            {
                "id": f"{_NAMES[at]}-{('reader', 'export', 'mailer')[at % 3]}",
                "state": "Stable" if at % 4 else "Empty",
                "type": kinds[at % 3],
                "protocol_type": "share" if at % 3 == 2 else "consumer",
            }
            for at in range(9)
        ]

    def _verdicts(self, group: str = "") -> Any:
        names = [group] if group else [lag["group"] for lag in self._lags()]
        well = [
            Verdict(
                group=name,
                topic="orders.placed",
                kind=VerdictKind.WELL,
                level=Level.OK,
                cause=f"group {name} is keeping up with orders.placed",
                members=3,
            )
            for name in names
        ]
        return msgspec.json.decode(msgspec.json.encode(well))

    def _lags(self) -> Any:
        return [
            {
                "group": each["id"],
                "records": 17 * at * at * at,
                "seconds": round(0.4 * at * at, 3),
                "unknown_partitions": 0,
            }
            for at, each in enumerate(self._groups())
        ]

    def _group(self, id: str) -> Any:
        share = id.endswith("mailer")
        return {
            "id": id,
            "type": "share" if share else "consumer",
            "state": "Stable",
            "protocol_type": "share" if share else "consumer",
            "assignor": "simple" if share else "uniform",
            "members": [
                {
                    "id": f"3f0c8a1{at}-77aa-4b1c",
                    "instance_id": None,
                    "client_id": f"billing-{at}",
                    "host": f"10.0.3.{10 + at}",
                    "assigned": [{"topic": "orders.placed", "partitions": list(range(at * 4, at * 4 + 4))}],
                }
                for at in range(3)
            ],
        }

    def _lag(self, id: str) -> Any:
        return [
            {
                "topic": "orders.placed",
                "partition": at,
                "committed_offset": 184_000,
                "next_offset": 184_000 + at * 211 % 700,
                "lag": at * 211 % 700,
                "lag_seconds": round(at * 0.7, 1),
                "committed_at": self.now - 4000,
            }
            for at in range(12)
        ]

    def _lag_history(self, id: str) -> Any:
        return [
            {
                "time": self.now - ago * 30_000,
                "records": round(3000 + 2600 * math.sin(ago / 14) + 300 * math.sin(ago)),
                "seconds": round(4 + 3 * math.sin(ago / 14), 2),
            }
            for ago in range(100, 0, -1)
        ]

    def _deliveries(self, id: str) -> Any:
        return [
            {
                "topic": "orders.placed",
                "partition": at,
                "locked": 3 + at,
                "oldest_lock_seconds": 1.5,
                "deliveries": [{"count": 1, "records": 9}],
            }
            for at in range(3)
        ]

    def _rebalances(self, id: str) -> Any:
        who = [{"id": "3f0c8a12-77aa-4b1c", "client_id": "billing-2", "host": "10.0.3.12"}]
        return [
            {
                "id": 7,
                "began": self.now - 5_000_000,
                "took_ms": 412,
                "outcome": "done",
                "reason": "a member joined",
                "members": 3,
                "joined": 1,
                "left": 0,
                "who_joined": who,
                "who_left": [],
            }
        ]

    def _balancer(self) -> Any:
        moves = [
            {
                "id": f"m{at}",
                "time": self.now - 60_000,
                "topic": "clicks.placed",
                "partition": partition,
                "what": what,
                "from": 1,
                "to": to,
                "goal": "network",
                "reason": "broker 1 is expected to reach 91% of its network in 15 minutes",
                "minutes": 15,
                "foreseen": [0.91, 0.44],
                "predicted": [0.82, 0.4],
                "came": None,
                "undoes": None,
            }
            for at, (partition, what, to) in enumerate(((3, "leader", 4), (7, "replica", 5)))
        ]
        return {
            "mode": "advise",
            "paused": False,
            "controller": 2,
            "looked_at": self.now - 20_000,
            "foreseen_by": "model",
            "held": "",
            "worst": 0.91,
            "pinned": [],
            "nodes": [
                {"id": id_, "cpu": 0.2 + 0.07 * id_ % 0.3, "network": (0.82, 0.41, 0.52, 0.38, 0.44)[id_ - 1]}
                for id_ in range(1, 6)
            ],
            "plan": {"id": "p1", "moves": moves},
            "size": {
                "nodes": 5,
                "advised": 5,
                "reason": "the expected peak fits",
                "hours": [{"in": hour, "nodes": 4 + (4 < hour < 11)} for hour in range(1, 25)],
            },
        }

    def _quota_use(self) -> Any:
        return [
            {
                "node": 2,
                "quota": "producer_byte_rate",
                "user": user,
                "client_id": None,
                "limit": 1e6,
                "used": used,
                "throttle_seconds": waited,
                "throttled_for": waited,
            }
            for user, used, waited in (("loader", 1.3e6, 340.0), ("shop", 4.1e5, 0.0))
        ]

    def _hotspots(self) -> Any:
        at = self.now // 300_000 * 300_000
        course = _course(at, 2e6, [2.3e6, 2.4e6, 8.4e6, 9.1e6, 8.8e6, 8.1e6])
        rise = LoadRise(at=self.now + 600_000, chance=0.85, reason=HotspotReason.YESTERDAY, usual=2e6, peak=9.1e6)
        balancer = msgspec.convert(self._balancer(), BalancerState)
        sale = Hotspot("clicks.placed", 3, course, rise, 1, NodePeak(0.91), "", "", peak_at=at + 900_000)
        steady = LoadRise(at=at, chance=None, reason=None, usual=4e6, peak=4e6)
        keyed = Hotspot("orders.placed", 1, _course(at, 4e6, [4e6] * 6), steady, 2, NodePeak(0.88), "", "")
        keyed.topic_share = 0.71
        shop = SampledClient("shop-7", "User:shop", "10.0.4.7", True, 2_880_000, 96)
        written, read = (SampledClient("", "", "", writes, 3_000_000, 100) for writes in (True, False))
        keyed.cause = explain(
            keyed,
            PartitionSample(3.0, [shop], written, read, []),
            [HotKey("tenant-42", 0.9)],
            (),
            6,
            is_compacted=False,
        )
        sale.no_cause = "not hot yet"
        for hotspot in (sale, keyed):
            hotspot.traffic = hotspot.rise.usual
            hotspot.proposal = hotspot_texts.proposal(hotspot, balancer, [], self.now)
            hotspot.text = f"{hotspot_texts.hotspot_line(hotspot, self.now)}; {hotspot.proposal}"
            hotspot.diagnosis = hotspot_texts.diagnosis_of(hotspot, self.now)
        heat = [CourseOfPartition(row.topic, row.partition, row.course) for row in (sale, keyed)]
        heat += [CourseOfPartition("clicks.placed", index, _course(at, 8e5, [8e5] * 6)) for index in range(3)]
        record = HotspotRecord(at - 86_400_000, 7, 5, 4, 1)
        return json.loads(msgspec.json.encode(ClusterHotspots(sale.text, at, [sale, keyed], None, record, heat=heat)))

    def _forecast(self, limit: str = "20") -> Any:
        return {
            "at": self.now,
            "why": None,
            "foreseen_by": "model",
            "minutes": [5, 15, 30],
            "errors": {"followed": 0.11, "model": 0.11, "baseline": 0.19},
            "partitions": [
                {
                    "topic": "clicks.placed",
                    "partition": at,
                    "now": (now := round(9e6 / (1 + at * 0.4))),
                    "bytes_in": now / 3,
                    "bytes_out": now / 1.5,
                    "requests_in": 310.0,
                    "requests_out": 290.0,
                    "lag": 40 * at,
                    "cpu": 0.04,
                    "median": [round(now * part) for part in (1.05, 1.2, 1.3)],
                    "upper": [round(now * part) for part in (1.2, 1.5, 1.8)],
                }
                for at in range(min(int(limit), 10))
            ],
        }


def _course(at: int, usual: float, medians: list[float]) -> LoadCourse:
    actual = [round(usual * (1 + 0.12 * math.sin(step / 4) + 0.05 * math.sin(step * 2.1))) for step in range(36)]
    said = [round(usual * (1 + 0.11 * math.sin(step / 4))) for step in range(36)]
    source, main = HotspotSource.TRAINED, (0, 2, 5)
    return LoadCourse(
        LoadMeasure.BYTES,
        source,
        [at + step * 300_000 for step in (*range(-36, 0), *main)],
        [*actual, None, None, None],
        [*said, None, None, None],
        [*[None] * 35, actual[-1], *(medians[step] for step in main)],
        [*[None] * 35, actual[-1], *(1.2 * medians[step] for step in main)],
        [ForecastStep(at + step * 300_000, median, 1.2 * median, source) for step, median in enumerate(medians)],
    )


def _config(name: str, value: str | None, source: str = "default", *, sensitive: bool = False) -> dict[str, Any]:
    return {"name": name, "value": value, "source": source, "read_only": False, "sensitive": sensitive}


BACKUP: Final = json.loads(
    msgspec.json.encode(
        ClusterBackup(
            enabled=True,
            age_seconds=412.0,
            oldest="orders.placed-3",
            target_seconds=900.0,
            topics_without_backup=("clicks",),
            rehearsed_seconds=1260.0,
            trash_bytes={"orders.placed": 48_000_000},
            cache_bytes={"orders.placed": 12_000_000},
        )
    )
)
CONFIGS: Final = [
    _config("cleanup.policy", "delete"),
    _config("compression.type", "producer"),
    _config("max.message.bytes", "1048588"),
    _config("min.insync.replicas", "2", "topic"),
    _config("retention.ms", "259200000", "topic"),
    _config("segment.bytes", "1073741824"),
]
GROUP_CONFIGS: Final = [
    _config("errors.deadletterqueue.topic.name", "dlq.mails", "group"),
    _config("share.auto.offset.reset", "latest"),
]
SCHEMA: Final = {
    "subject": "orders.placed-value",
    "version": 2,
    "id": 7,
    "schema": '{"type":"record","name":"Order","fields":[{"name":"total","type":"double"}]}',
}
LINK: Final = KnownLink(
    name="old",
    settings={"bootstrap.servers": "kafka-1:9092"},
    source_id="MkU3OEVBNTcwNTJENDM2Qg",
    looked_at=None,
    problem="",
    topics={"orders.placed": "", "gone": "the topic was deleted at the source"},
    stale={},
    refusals={},
    promoted=[],
    left_out={"payments": "a topic with this name exists here"},
)
LINK_FINDING: Final = LinkFinding.of(
    FindingKind.NOTE, "quotas", "the 2 of the source are not copied", "use `quota alter`"
)
LINKED: Final = [
    LinkProgress(
        [FollowedPartition("orders.placed", 0, 7, 4321, "", 2.5, 120)],
        groups=[GroupSides("orders-reader", True, False)],
    )
]
CONNECTOR: Final = {
    "name": "orders-to-search",
    "type": "sink",
    "state": "RUNNING",
    "worker": "connect-1:8083",
    "trace": None,
    "tasks": [
        {"id": 0, "state": "RUNNING", "worker": "connect-1:8083", "trace": None},
        {"id": 1, "state": "FAILED", "worker": "connect-2:8083", "trace": "ConnectException: search:9200 refused"},
    ],
    "config": {"connector.class": "io.example.SearchSink", "connection.password": "(hidden)", "tasks.max": "2"},
}
WRITER: Final = {"client_id": "shop-7", "principal": "User:shop", "host": "10.0.3.7", "latest": 1_769_860_800_000}
QUOTA: Final = {
    "name": "user=*",
    "entity": {"user": "*"},
    "producer_byte_rate": 1e6,
    "consumer_byte_rate": 5e6,
    "request_percentage": None,
    "controller_mutation_rate": None,
    "connection_creation_rate": None,
}
EVERYTHING = ["read", "write", "create", "delete", "alter", "describe", "alter-configs"]
RIGHTS = {
    **dict.fromkeys(("cluster", "topic", "group"), EVERYTHING),
    **dict.fromkeys(("create_topics", "write_topics", "sees_all_topics", "sees_all_groups"), True),
}
ACLS: Final = [
    {
        "resource_type": kind,
        "resource": name,
        "pattern": pattern,
        "principal": principal,
        "host": "*",
        "operation": operation,
        "permission": permission,
    }
    for kind, name, pattern, principal, operation, permission in (
        ("topic", "orders.", "prefixed", "User:shop", "write", "allow"),
        ("topic", "orders.placed", "literal", "User:billing", "read", "allow"),
        ("group", "billing", "literal", "User:billing", "read", "allow"),
        ("topic", "customers.", "prefixed", "User:guest", "all", "deny"),
    )
]


@contextmanager
def served(cluster: PretendedCluster) -> Iterator[str]:
    """Serves the console and this cluster in a thread. Yields the address."""
    loop = asyncio.new_event_loop()
    server = StatusServer(RealRuntime(), console_pages(RealRuntime().files), cluster)
    thread = threading.Thread(target=loop.run_forever, name="pretended cluster", daemon=True)
    thread.start()
    try:
        port = asyncio.run_coroutine_threadsafe(server.start("127.0.0.1", 0), loop).result(60)
        yield f"http://127.0.0.1:{port}"
        asyncio.run_coroutine_threadsafe(server.stop(), loop).result(60)
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join(60)
        loop.close()
