"""Compares a morning on three nodes with and without the balancer: overloaded nodes, and the moves of leaders.

    python -m tools.balancer_day --chart docs/inside/balancer-day.svg

Two dozen partitions belong to three regions whose days begin at different hours. At first one node leads all
partitions of a region, as if an operator had placed them so. The balancer, the forecaster and the controller's
decisions on leaders are those of a real node. The traffic is generated: the same days with noise, for half a week. A
move takes effect at the next look. Prints each move with its reason, and the minutes for which nodes were
overloaded.
"""

from __future__ import annotations

import argparse
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from uuid import UUID

import numpy as np

from sprawl.cluster.controller.elections import Election, ElectionType, Reassignment, elect, reassign
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, PartitionImage, TopicImage
from sprawl.intelligence.balancer.balancer import Balancer
from sprawl.intelligence.balancer.cluster import FOLLOWER
from sprawl.intelligence.balancer.move_history import BalancerMove, MoveHistory
from sprawl.intelligence.balancer.moves import Goal, MoveKind
from sprawl.intelligence.balancer.projection import Expected, Outlook
from sprawl.intelligence.balancer.survey import NodeFacts, survey
from sprawl.intelligence.forecast.grid import MAIN_HORIZONS, Array, Grid
from sprawl.intelligence.forecast.online import Online
from tools.chart import Point, line_chart

NODES: Final = 3
NUMBERS: Final = range(1, NODES + 1)
PARTITIONS: Final = 24
GRID: Final = Grid()
DAYS: Final = 5
"""The last one is played."""
FROM_HOUR, TO_HOUR = 6, 14
CAPACITY: Final = 100e6
FULL: Final = 1.1
"""Largest load of a region's partitions, as a part of a node's capacity."""


@dataclass(frozen=True, slots=True)
class Morning:
    load: Array
    """`[partition, step]`"""
    alone: Array
    """`[node, step]`: parts of what a node can carry, with all leaders left where they were."""
    balanced: Array
    moves: tuple[tuple[int, BalancerMove], ...]
    """Each with its step."""

    def minutes_beyond(self, used: Array) -> int:
        return int((used > 1).sum()) * GRID.step_seconds // 60


def play(seed: int) -> Morning:
    load = traffic(seed)
    first = (DAYS - 1) * GRID.day + FROM_HOUR * GRID.hour
    last = first + (TO_HOUR - FROM_HOUR) * GRID.hour
    online, balancer, image = Online(PARTITIONS, GRID), Balancer(GRID.step_seconds, MoveHistory()), _cluster()
    online.warm(load[:, :first], range(first))
    began, balanced, moves = image, [], []
    for step in range(first, last + 1):
        balanced.append(carried(_leaders(image), load[:, step]))
        expected = foreseen(online, step, load[:, step])
        outlook = outlook_of(image, step, load[:, step], expected)
        now_ms = step * GRID.step_seconds * 1000
        for made in balancer.poll(now_ms, survey(image, outlook, {}, _node)).moves:
            if made.what is MoveKind.LEADER:
                image = _moved(image, made)
                balancer.move_history.add(made)
                moves.append((step - first, made))
    alone = [carried(_leaders(began), load[:, step]) for step in range(first, last + 1)]
    return Morning(load[:, first : last + 1], np.stack(alone, axis=1), np.stack(balanced, axis=1), tuple(moves))


def foreseen(online: Online, step: int, load: Array) -> Expected:
    forecast = online.step(load, float(step * GRID.step_seconds), None)
    return Expected(forecast.median[MAIN_HORIZONS], np.maximum(forecast.upper, forecast.median)[MAIN_HORIZONS])


def outlook_of(image: MetadataImage, step: int, load: Array, expected: Expected) -> Outlook:
    """Returns the outlook for the only topic that is not internal."""
    (topic,) = (each for each in image.topics.values() if not each.internal)
    keys = tuple((topic.id, each.index) for each in topic.partitions)
    return Outlook(step, keys, {Goal.NETWORK: load}, {Goal.NETWORK: expected}, "baseline")


def traffic(seed: int, days: int = DAYS) -> Array:
    """`[partition, step]`: bytes a second in and out, from midnight on."""
    rng = np.random.default_rng(seed)
    hours = np.arange(days * GRID.day) / GRID.hour % 24
    regions = np.arange(PARTITIONS) % NODES
    since = (hours[None, :] - 11 - 6 * regions[:, None] + 12) % 24 - 12
    shape = 0.15 + 0.85 * np.exp(-((since / 2.5) ** 2))
    sizes = rng.uniform(0.6, 1.4, PARTITIONS)
    for region in range(NODES):
        sizes[regions == region] /= sizes[regions == region].sum()
    noise = np.exp(rng.normal(0, 0.05, shape.shape))
    return np.asarray(FULL * CAPACITY * sizes[:, None] * shape * noise)


def places(partition: int) -> tuple[int, ...]:
    """All nodes have a replica of everything; each region's partitions are led by a node of its own."""
    return tuple((partition + place) % NODES + 1 for place in range(NODES))


def _cluster() -> MetadataImage:
    brokers = {each: BrokerImage(each, (), None, each, fenced=False, incarnation=UUID(int=each)) for each in NUMBERS}
    partitions = []
    for index in range(PARTITIONS):
        replicas = places(index)
        partitions.append(PartitionImage(index, replicas[0], 0, 0, replicas, replicas))
    topic = TopicImage("orders", UUID(int=7), tuple(partitions), internal=False)
    return MetadataImage("day", 1, 0, topics={topic.name: topic}, topics_by_id={topic.id: topic}, brokers=brokers)


def _node(broker: BrokerImage) -> NodeFacts:
    return NodeFacts(settled=True, label=f"machine {broker.id}", weight=1.0, network=CAPACITY)


def _moved(image: MetadataImage, made: BalancerMove) -> MetadataImage:
    """Returns the image after the controller has carried out a move."""
    for records in (
        lambda now: reassign(now, Reassignment(made.topic, made.partition, made.after), _rules),
        lambda now: elect(now, Election(made.topic, made.partition, ElectionType.PREFERRED), _rules),
    ):
        found = records(image)
        image = apply(image, found, offset=image.offset + len(found))
    return image


def _rules(_: TopicImage) -> LeadershipRules:
    return LeadershipRules(min_insync_replicas=2, unclean_elections=False)


def _leaders(image: MetadataImage) -> list[int]:
    (topic,) = image.topics.values()
    return [each.leader for each in topic.partitions]


def carried(leaders: list[int], load: Array) -> Array:
    """Returns the load of each node as a part of its capacity."""
    led = np.zeros(NODES)
    np.add.at(led, np.array(leaders) - 1, load)
    return np.asarray((led + FOLLOWER * (led.sum() - led)) / CAPACITY)


def chart(morning: Morning) -> str:
    half = GRID.hour // 2

    def line(used: Array) -> list[Point]:
        """Half hours, each with its most."""
        spans = range(0, len(used) - 1, half)
        return [(FROM_HOUR + at / GRID.hour, 100 * float(used[at : at + half].max())) for at in spans]

    lines = {"node 1, its leaders left alone": line(morning.alone[0])}
    lines |= {f"node {each}, with the balancer": line(morning.balanced[each - 1]) for each in NUMBERS}
    lines["what a node can carry"] = [(x, 100.0) for x, _ in lines["node 1, with the balancer"]]
    first = _time(morning.moves[0][0]) if morning.moves else "never"
    title = f"A morning on three nodes; the first leader moves at {first}"
    return line_chart(title, "hour of the day", "% of what a node can carry", lines, log_x=False)


def _time(step: int) -> str:
    minutes = FROM_HOUR * 60 + step * GRID.step_seconds // 60
    return f"{minutes // 60:02}:{minutes % 60:02}"


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tools.balancer_day", description=(__doc__ or "").partition("\n")[0]
    )
    parser.add_argument("--chart", type=Path, help="write an SVG file")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    morning = play(options.seed)
    for step, made in morning.moves:
        print(f"{_time(step)} {made.subject}: {made.reason}")
    for name, used in (("left alone", morning.alone), ("with the balancer", morning.balanced)):
        print(f"{name}: {morning.minutes_beyond(used)} minutes beyond what a node can carry")
    if options.chart is not None:
        options.chart.write_text(chart(morning), "utf-8")


if __name__ == "__main__":
    main()
