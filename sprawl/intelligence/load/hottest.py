"""Lists the partitions with the highest present or expected load, as JSON for operators.

The active controller answers; other nodes forward the request (`handlers/forwarder.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from math import isnan, nan
from typing import TYPE_CHECKING, Any, Final

from sprawl.intelligence.load_monitor import LoadMonitor
from sprawl.quorum.image import MetadataImage
from sprawl.security.access import CLUSTER, Authorizer, Operation, Requester, check_access

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.projection import Outlook

_OFF: Final = "forecasts are disabled: sprawl.forecast.enable=false"
_TOO_EARLY: Final = "no load is known yet: nodes report it every minute, once there are topics"
_TRAFFIC: Final = ("bytes_in", "bytes_out", "requests_in", "requests_out")


@dataclass(frozen=True, slots=True)
class PartitionLoad:
    topic: str
    partition: int
    now: float
    """Bytes per second, in and out."""
    cpu: float | None
    """Used part of a core; None: unknown."""
    traffic: tuple[float, ...] | None
    """Bytes in, bytes out, requests in and requests out per second; None: unknown."""
    lag: int | None
    """Largest lag of any group, in records; None: no group, or unknown."""
    median: tuple[float, ...]
    """Expected median by horizon."""
    upper: tuple[float, ...]
    """Expected upper limit by horizon, exceeded one time in ten."""
    batches: tuple[float, ...] | None = None
    """Expected median of batches in and reads out per second, by horizon; None: unknown."""


def hottest(outlook: Outlook, image: MetadataImage, most: int) -> list[PartitionLoad]:
    """Returns the partitions ordered by their highest load within half an hour. Batches count as well as bytes."""
    from sprawl.intelligence.balancer.moves import Goal

    now, cpu = outlook.load[Goal.NETWORK].tolist(), outlook.load[Goal.CPU].tolist()
    median, upper = outlook.expected[Goal.NETWORK].median.T, outlook.expected[Goal.NETWORK].upper.T
    traffic = None if outlook.traffic is None else outlook.traffic.T
    lag = [nan] * len(now) if outlook.lag is None else outlook.lag.tolist()
    worst = _highest_work(outlook)
    batches = None if outlook.expected_batches is None else outlook.expected_batches.median.T
    rows = []
    for row in sorted(range(len(now)), key=worst.__getitem__, reverse=True):
        topic_id, partition = outlook.partitions[row]
        topic = image.topics_by_id.get(topic_id)
        if topic is not None:
            rows.append(
                PartitionLoad(
                    topic.name,
                    partition,
                    now[row],
                    None if isnan(cpu[row]) else cpu[row],
                    None if traffic is None else tuple(traffic[row].tolist()),
                    None if isnan(lag[row]) else round(lag[row]),
                    tuple(median[row].tolist()),
                    tuple(upper[row].tolist()),
                    None if batches is None else tuple(batches[row].tolist()),
                )
            )
        if len(rows) == most:
            break
    return rows


def _highest_work(outlook: Outlook) -> list[float]:
    from sprawl.intelligence.balancer.moves import Goal
    from sprawl.intelligence.load.present import work_of  # needs NumPy, as an outlook does

    now = outlook.load[Goal.NETWORK]
    ahead = outlook.expected[Goal.NETWORK].upper
    if outlook.traffic is not None and outlook.expected_batches is not None:
        now = work_of(now, outlook.traffic[2] + outlook.traffic[3])
        ahead = work_of(ahead, outlook.expected_batches.upper)
    return [max(works) for works in zip(now.tolist(), *ahead.tolist(), strict=True)]


class ForecastQueries:
    def __init__(
        self, load_monitor: LoadMonitor | None, image: Callable[[], MetadataImage], authorizer: Authorizer
    ) -> None:
        self._load_monitor = load_monitor
        self._image = image
        self._authorizer = authorizer

    async def do(self, requester: Requester, given: Mapping[str, Any]) -> dict[str, Any]:
        """Raises `ApiError`."""
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        outlook = None if self._load_monitor is None else self._load_monitor.outlook()
        if self._load_monitor is None or outlook is None:
            why = _OFF if self._load_monitor is None else _TOO_EARLY
            return {"at": None, "why": why, "foreseen_by": None, "minutes": [], "errors": {}, "partitions": []}
        from sprawl.intelligence.forecast.grid import HORIZON_MINUTES

        rows = hottest(outlook, self._image(), int(given["limit"]))
        return {
            "at": outlook.at_ms,
            "why": None,
            "foreseen_by": outlook.foreseen_by,
            "minutes": list(HORIZON_MINUTES),
            "errors": {whose: round(part, 4) for whose, part in self._load_monitor.errors().items()},
            "partitions": [_as_json(each) for each in rows],
        }


def _as_json(row: PartitionLoad) -> dict[str, Any]:
    traffic = (None,) * len(_TRAFFIC) if row.traffic is None else (round(each, 1) for each in row.traffic)
    return {
        "topic": row.topic,
        "partition": row.partition,
        "now": round(row.now),
        **dict(zip(_TRAFFIC, traffic, strict=True)),
        "lag": row.lag,
        "cpu": None if row.cpu is None else round(row.cpu, 4),
        "median": [round(each) for each in row.median],
        "upper": [round(each) for each in row.upper],
        **({} if row.batches is None else {"batches": [round(rate, 1) for rate in row.batches]}),
    }
