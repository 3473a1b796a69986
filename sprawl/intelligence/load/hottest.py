"""Lists the partitions with the highest current or predicted load, on the active controller."""

from __future__ import annotations

from collections.abc import Callable
from math import isnan, nan
from typing import TYPE_CHECKING, Final

from msgspec import UNSET

from sprawl.base.contract.balancer import ClusterForecast, ForeseenPartition, RowLimit
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.load_monitor import LoadMonitor

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.projection import Outlook

_DISABLED: Final = "forecasts are disabled: sprawl.forecast.enable=false"
_NO_DATA: Final = "no load data yet: brokers report their load every minute, once there are topics"


def hottest(outlook: Outlook, image: MetadataImage, maximum: int) -> list[ForeseenPartition]:
    """Returns the partitions ordered by their highest load within half an hour. Batches count as well as bytes."""
    from sprawl.intelligence.balancer.moves import Goal

    now, cpu = outlook.load[Goal.NETWORK].tolist(), outlook.load[Goal.CPU].tolist()
    median, upper = outlook.expected[Goal.NETWORK].median.T, outlook.expected[Goal.NETWORK].upper.T
    traffic = None if outlook.traffic is None else outlook.traffic.T
    lag = [nan] * len(now) if outlook.lag is None else outlook.lag.tolist()
    peak_work = _highest_work(outlook)
    batches = None if outlook.expected_batches is None else outlook.expected_batches.median.T
    rows = []
    for row in sorted(range(len(now)), key=peak_work.__getitem__, reverse=True):
        topic_id, partition = outlook.partitions[row]
        topic = image.topics_by_id.get(topic_id)
        if topic is not None:
            rates = [None] * 4 if traffic is None else [round(rate, 1) for rate in traffic[row].tolist()]
            rows.append(
                ForeseenPartition(
                    topic.name,
                    partition,
                    round(now[row]),
                    bytes_in=rates[0],
                    bytes_out=rates[1],
                    requests_in=rates[2],
                    requests_out=rates[3],
                    lag=None if isnan(lag[row]) else round(lag[row]),
                    cpu=None if isnan(cpu[row]) else round(cpu[row], 4),
                    median=[round(rate) for rate in median[row].tolist()],
                    upper=[round(rate) for rate in upper[row].tolist()],
                    batches=UNSET if batches is None else [round(rate, 1) for rate in batches[row].tolist()],
                )
            )
        if len(rows) == maximum:
            break
    return rows


def _highest_work(outlook: Outlook) -> list[float]:
    from sprawl.intelligence.balancer.moves import Goal
    from sprawl.intelligence.load.present import work_of  # imports NumPy, which is loaded by now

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

    async def forecast(self, requester: Requester, query: RowLimit) -> ClusterForecast:
        """Returns the forecast for the busiest partitions. Raises `ApiError`."""
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        outlook = None if self._load_monitor is None else self._load_monitor.outlook()
        if self._load_monitor is None or outlook is None:
            reason = _DISABLED if self._load_monitor is None else _NO_DATA
            return ClusterForecast(at=None, why=reason, foreseen_by=None, minutes=[], errors={}, partitions=[])
        from sprawl.intelligence.forecast.grid import HORIZON_MINUTES

        return ClusterForecast(
            at=outlook.at_ms,
            why=None,
            foreseen_by=outlook.foreseen_by,
            minutes=list(HORIZON_MINUTES),
            errors={source: round(error, 4) for source, error in self._load_monitor.errors().items()},
            partitions=hottest(outlook, self._image(), query.limit),
        )
