"""Records an operator's decision that a topic continues with its leaders' logs, although other copies differ."""

from __future__ import annotations

from sprawl.base.config.topics import ACCEPTED_LOSS, accepted_loss_text
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import alter_settings
from sprawl.operations.errors import NOT_FOUND, UNHEALTHY, ClusterRefusedError
from sprawl.operations.layout import layout


async def accept_loss(cluster: ClusterQueries, topic: str, *, execute: bool) -> ActionPlan:
    """Accepts the losses of the current leaders, or only checks that it could. Raises `ClusterRefusedError`."""
    partitions = sorted(await layout(cluster, topic), key=lambda place: place.partition)
    if not partitions:
        raise ClusterRefusedError(f"topic {topic} does not exist", NOT_FOUND)
    if offline := [f"{topic}-{place.partition}" for place in partitions if place.leader < 0]:
        message = f"no leader for {some_names(offline)}: follow the advice of `sprawl-admin cluster doctor` first"
        raise ClusterRefusedError(message, UNHEALTHY)

    decision = accepted_loss_text(partitions[0].topic_id, (place.leader_epoch for place in partitions))
    await alter_settings(cluster, "topic", topic, {ACCEPTED_LOSS: decision}, only_check=not execute)
    effects = [
        f"{topic} continues with the logs of its current leaders. This covers no loss of a later leader.",
        "Followers set aside the committed records that their leader lacks.",
        "The cloud tier drops records that conflict with a leader's log, and closes gaps that no replica can fill.",
        "The topic's table deletes the rows of lost records.",
        "Nothing changes where all copies agree. `sprawl-admin alert list` shows the offsets that are at stake.",
    ]
    return ActionPlan(effects, [])
