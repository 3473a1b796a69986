"""Shows the load of each node, and the producers that cost most."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.admin.operations.cluster.loads import client_name, costliest_clients, latency_caveat, list_loads
from sprawl.admin.tui.listing import Row, Tone, header
from sprawl.admin.tui.view import ClusterAccess, Note, OneRowView, Turn, View, ViewContent
from sprawl.base.contract.loads import ClientLoadRow, LoadRow
from sprawl.base.reporting.node_load import is_overloaded

LOAD: Final = "/v1/load"


class LoadView(View):
    name = "load"
    command = "broker load"
    every = 5.0
    columns = header(
        "NODE>",
        "LOAD %>",
        "(BUSY %>)",
        "BATCHES/S>",
        "(RECORDS/S>)",
        "(WAIT MS>)",
        "(PACED>)",
        "PRODUCE MS>",
        "P99>",
        "(COMMIT P99>)",
        "COSTLIEST CLIENT",
        "BYTES/BATCH>",
    )

    async def look(self, access: ClusterAccess) -> ViewContent:
        loads = await list_loads(access.session)
        caveats = [Note(f"broker {load.node}", text, Tone.WARNING) for load in loads if (text := latency_caveat(load))]
        return ViewContent(tuple(map(_node_row, loads)), (*_unknown(loads), *caveats))

    def open(self, row: Row) -> View:
        return ClientLoadView(int(row.key))

    def turns(self) -> Sequence[Turn]:
        return (Turn("c", "all clients", lambda row, _: ClientLoadView()),)


class ClientLoadView(View):
    name = "clients"
    command = "broker load --clients"
    every = 5.0
    empty = "no producer has written in the last ten seconds"
    columns = header("NODE>", "CLIENT", "(USER)", "(HOST)", "COST %>", "BATCHES/S>", "BYTES/BATCH>", "RECORDS/BATCH>")

    def __init__(self, node: int | None = None) -> None:
        self._node = node

    async def look(self, access: ClusterAccess) -> ViewContent:
        loads = [load for load in await list_loads(access.session) if self._node in (None, load.node)]
        return ViewContent(tuple(map(_client_row, costliest_clients(loads))), _unknown(loads))

    def open(self, row: Row) -> View:
        return OneRowView("client", self.columns, row, self.command)


def _unknown(loads: Sequence[LoadRow]) -> tuple[Note, ...]:
    return tuple(Note(f"broker {load.node}", load.unknown, Tone.WARNING) for load in loads if load.unknown)


def _node_row(load: LoadRow) -> Row:
    first = load.clients[0] if load.clients else None
    cells = (
        str(load.node),
        _percent(load.full),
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
    return Row(" ".join(names[:3]), (*names, round(client.cost * 100), round(client.batches_per_second), *sizes))


def _percent(part: float | None) -> int | None:
    return None if part is None else round(part * 100)


def _whole(rate: float | None) -> int | None:
    return None if rate is None else round(rate)
