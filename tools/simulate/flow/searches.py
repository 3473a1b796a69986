"""A user who searches a topic over HTTP, which is a long request."""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass
from http import HTTPStatus

from tools.simulate.flow.client import FlowPeriod, LoadClient
from tools.simulate.flow.comparison import ClientMeasurement
from tools.simulate.http_api import send_request
from tools.simulate.workload import run_all


@dataclass
class SearchingUser(LoadClient):
    """A user who searches records. Each has its own host, because the broker limits anonymous users by address."""

    concurrency: int
    pause_seconds: float

    async def run(self, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        host = period.simulation.node(self.name)
        leader = await period.leader_of(self.topic)
        query = {"order": "oldest", "partitions": [0], "contains": "no record has this text"}

        async def search_repeatedly() -> None:
            while not period.is_over:
                wanted_at = period.elapsed
                exchange = await send_request(host.runtime, leader, f"/v1/topics/{self.topic}/search", query)
                status, body = await exchange.response()
                assert status == HTTPStatus.OK, f"a search of {self.topic} got {status}: {body}"

                (position,) = json.loads(body)["positions"]
                measurement.record(wanted_at=wanted_at, now=period.elapsed, volume=position["offset"])
                await asyncio.sleep(self.pause_seconds)

        await host.run(run_all(search_repeatedly() for _ in range(self.concurrency)))
