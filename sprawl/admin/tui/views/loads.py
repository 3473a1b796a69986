"""The load of each broker, and its most expensive producers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.admin.tui.cells import (
    GaugeBar,
    Tone,
)
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import ClusterAccess, Jump, Note, TextView, View, ViewContent
from sprawl.base.contract.loads import ClientLoadRow, LoadRow
from sprawl.base.reporting.node_load import is_overloaded
from sprawl.operations.cluster.loads import (
    client_name,
    costliest_clients,
    latency_caveat,
    list_loads,
    long_wait_note,
)

LOAD: Final = "/v1/load"
_HIGH_LOAD: Final = 0.7


class LoadView(View):
    name = "load"
    command = "broker load"
    has_detail = True
    interval = 5.0
    columns = header(
        "BROKER>",
        "LOAD~",
        "(BUSY %>)",
        "BATCHES/S>",
        "(RECORDS/S>)",
        "(WAIT MS>)",
        "(PACED>)",
        "P50 MS>",
        "P99 MS>",
        "(COMMIT P99>)",
        "TOP CLIENT",
        "(BYTES/BATCH>)",
    )

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        loads = await list_loads(access.session)
        caveats = [
            Note(f"Broker {load.node}", text, Tone.WARNING)
            for load in loads
            for text in (latency_caveat(load), long_wait_note(load))
            if text
        ]
        return ViewContent(tuple(map(_node_row, loads)), (*_unknown(loads), *caveats))

    def open(self, row: Row) -> View:
        return ClientLoadView(int(row.key))

    def jumps(self) -> Sequence[Jump]:
        return (Jump("c", "all clients", lambda row, _: ClientLoadView()),)


class ClientLoadView(View):
    name = "clients"
    command = "broker load --clients"
    interval = 5.0
    empty = "No producer was active in the last 10 seconds."
    columns = header("BROKER>", "CLIENT", "(USER)", "(HOST)", "COST~", "BATCHES/S>", "BYTES/BATCH>", "RECORDS/BATCH>")

    def __init__(self, node: int | None = None) -> None:
        self._node = node
        self.title = "Producers" if node is None else f"Producers on broker {node}"

    @property
    def identity(self) -> str:
        return self.title

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        loads = [load for load in await list_loads(access.session) if self._node in (None, load.node)]
        return ViewContent(tuple(map(_client_row, costliest_clients(loads))), _unknown(loads))

    def open(self, row: Row) -> View:
        return TextView.of_row("client", self.columns, row, self.command)


def load_gauge(load: LoadRow | None) -> GaugeBar | None:
    """Returns a broker's traffic as a fraction of its capacity."""
    if load is None or load.full is None:
        return None
    tone = Tone.BAD if load.full >= 1 else Tone.WARNING if load.full >= _HIGH_LOAD else Tone.GOOD
    return GaugeBar(load.full, f"{load.full:.0%}", tone)


def _unknown(loads: Sequence[LoadRow]) -> tuple[Note, ...]:
    return tuple(Note(f"Broker {load.node}", load.unknown, Tone.WARNING) for load in loads if load.unknown)


def _node_row(load: LoadRow) -> Row:
    first = load.clients[0] if load.clients else None
    cells = (
        str(load.node),
        load_gauge(load),
        _percent(load.busy),
        _whole(load.batches_per_second),
        _whole(load.records_per_second),
        load.wait_ms,
        load.paced_producers,
        load.produce_p50_ms,
        load.produce_p99_ms,
        load.commit_p99_ms,
        None if first is None else client_name(first),
        None if first is None else round(first.batch_bytes),
    )
    return Row(cells[0], cells, Tone.WARNING if load.unknown or is_overloaded(load) else Tone.PLAIN)


def _client_row(client: ClientLoadRow) -> Row:
    names = (str(client.node), client_name(client), client.principal, client.host)
    sizes = (round(client.batch_bytes), client.batch_records)
    return Row(
        " ".join(names[:3]),
        (*names, GaugeBar(client.cost, f"{client.cost:.0%}"), round(client.batches_per_second), *sizes),
    )


def _percent(part: float | None) -> int | None:
    return None if part is None else round(part * 100)


def _whole(rate: float | None) -> int | None:
    return None if rate is None else round(rate)
