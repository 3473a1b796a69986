"""Topics that get far fewer records than usual."""

from __future__ import annotations

from typing import Annotated, Final

from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.diagnosis import Diagnosis


class TrafficDrop(Diagnosis, frozen=True, kw_only=True):
    topic: str
    records_per_second: float
    usual_per_second: Annotated[
        float,
        "Usual traffic at this time of day. Until a threshold has been learned for the topic, this is its "
        "traffic just before the drop.",
    ]


TRAFFIC_DROPS: Final = NodeCall[NoQuery, list[TrafficDrop]]("traffic-drops")
"""Only the active controller returns any."""
