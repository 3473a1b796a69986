"""Brokers: their partitions, leaders, sizes and shares; drains a broker before it leaves."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.admin.operations.cluster.brokers import check_drain, drain, resume, unregister
from sprawl.admin.operations.cluster.drain_obstacles import is_drained
from sprawl.admin.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.admin.operations.listings import list_brokers
from sprawl.admin.operations.machines import known_machines
from sprawl.admin.tui.listing import Row, Tone, header
from sprawl.admin.tui.view import Change, ClusterAccess, Note, Plan, Turn, View, ViewContent, selected
from sprawl.admin.tui.views.loads import LoadView
from sprawl.admin.tui.views.partitions import PartitionsView
from sprawl.admin.tui.views.topics import ConfigsView
from sprawl.base.contract.brokers import BrokerRow


class BrokersView(View):
    name = "brokers"
    command = "broker list"
    columns = header("ID>", "HOST", "(PORT)", "(RACK)", "STATE", "CONTROLLER", "LEADERS>", "REPLICAS>")

    async def look(self, access: ClusterAccess) -> ViewContent:
        return ViewContent(tuple(map(_row, await list_brokers(access.session, await access.layout()))))

    def open(self, row: Row) -> View:
        return PartitionsView(broker=int(row.key))

    def turns(self) -> Sequence[Turn]:
        return (
            Turn("c", "configs", lambda row, _: ConfigsView("broker", selected(row).key)),
            Turn("l", "load", lambda row, _: LoadView()),
        )

    def changes(self) -> Sequence[Change]:
        return (
            Change("D", "drain", _drain),
            Change("R", "resume", _resume),
            Change("X", "unregister", _unregister),
        )


def _row(broker: BrokerRow) -> Row:
    place = str(broker.id), broker.host, str(broker.port), broker.rack
    duties = "yes" if broker.controller else "", broker.leaders, broker.replicas
    return Row(place[0], (*place, broker.state, *duties), _tone(broker))


def _tone(broker: BrokerRow) -> Tone:
    return Tone.PLAIN if broker.is_active else Tone.BAD


async def _drain(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Raises `ClusterRefusedError` if the others cannot take its replicas."""
    broker = int(row.key)
    await check_drain(access.session, [broker])
    return Plan(
        f"Drain broker {broker}?",
        [
            f"{row.cells[7]} replicas, {row.cells[6]} of them leaders, are moved to other brokers, copies first.",
            "The broker still serves clients during the drain. R cancels it.",
        ],
        f"broker drain {broker} --no-wait",
        lambda access: drain(access.session, [broker], None),
        f"broker {broker}: drain started",
    )


async def _resume(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Raises `ClusterRefusedError` if the broker has its share."""
    broker = int(row.key)
    if not await is_drained(access.session, broker):
        raise ClusterRefusedError(f"broker {broker} is not drained: it has its share of partitions", CONFLICT)
    return Plan(
        f"Give broker {broker} its share of partitions again?",
        ["Ends a drain; partitions come back in steps."],
        f"broker resume {broker}",
        lambda access: resume(access.session, [broker]),
        f"broker {broker} is given its share again",
    )


async def _unregister(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Raises `ClusterRefusedError` if the broker is active."""
    broker = int(row.key)
    left = await unregister(access.session, [broker], execute=False)
    return Plan(
        f"Remove broker {broker} from the cluster?",
        [f"{len(left)} partitions need another replica for it.", "Do this only if it never starts again."],
        f"broker unregister {broker} --yes",
        lambda access: unregister(access.session, [broker], execute=True),
        f"broker {broker} is removed",
    )


_WIDE: Final = 16


class RingView(View):
    """Draws the number of leaders and replicas of each broker, by rack and machine."""

    name = "ring"
    command = "broker list"
    every = 5.0
    columns = header("RACK", "MACHINE", "BROKER>", "LEADERS>", "", "REPLICAS>", "")

    async def look(self, access: ClusterAccess) -> ViewContent:
        listed = await list_brokers(access.session, await access.layout())
        machines = await known_machines(access.session, listed)
        brokers = sorted(listed, key=lambda row: (row.rack or "", machines.get(row.id, ""), row.id))
        active = [broker for broker in brokers if broker.is_active]
        most_led = max((broker.leaders for broker in brokers), default=0)
        most_kept = max((broker.replicas for broker in brokers), default=0)
        rows = []
        for broker in brokers:
            leaders = broker.leaders, bar(broker.leaders, most_led)
            replicas = broker.replicas, bar(broker.replicas, most_kept)
            number = str(broker.id)
            rows.append(Row(number, (broker.rack, machines.get(broker.id), number, *leaders, *replicas), _tone(broker)))
        led, kept = sum(broker.leaders for broker in brokers), sum(broker.replicas for broker in brokers)
        count = max(1, len(active))
        fair = f"{led / count:,.0f} leaders and {kept / count:,.0f} replicas for each of {count} active brokers"
        return ViewContent(tuple(rows), (Note("fair share", fair),))

    def open(self, row: Row) -> View:
        return PartitionsView(broker=int(row.key))


def bar(value: int, most: int) -> str:
    """Returns a bar in proportion to the largest value, in eighths of a column."""
    eighths = round(8 * _WIDE * value / most) if most else 0
    return ("█" * (eighths // 8) + " ▏▎▍▌▋▊▉"[eighths % 8]).rstrip().ljust(_WIDE)
